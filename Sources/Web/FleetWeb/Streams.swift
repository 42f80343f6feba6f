import FleetHTTP
import FleetModel
import HTTPTypes
import Hummingbird
import NIOCore

// Bodies of any size, with constant memory. They move in pieces, and each piece has a time limit. So a slow client can take as long as
// it needs, but one that has stopped loses its connection. Bound the number of such requests with a `Share`.

extension HTTPCall {
    package static let pieceBytes = 256 << 10

    /// Reads the body of a ``Route`` that streams it. If this returns, `consume` has got the whole body.
    ///
    /// - Parameter timeout: for each piece. The time that `consume` takes does not count.
    package func receiveBody(
        atMost limit: BodyLimit, timeout: Duration, _ consume: ([UInt8]) async throws -> Void
    ) async throws {
        guard let stream else { preconditionFailure("this route does not stream its body") }
        try checkLength(atMost: limit)
        channel.acceptBody()
        var (input, total) = (stream.makeAsyncIterator(), 0)
        var isOver = false
        while !isOver {
            var piece: [UInt8] = []
            let end = ContinuousClock.now + timeout
            let timer = channel.close(.input, after: timeout)
            var isBroken = false
            do {
                while !isOver, piece.count < Self.pieceBytes {
                    let buffer = try await input.next()
                    buffer?.withUnsafeReadableBytes { piece.append(contentsOf: $0) }
                    isOver = buffer == nil
                }
            } catch { isBroken = true }
            timer.cancel()
            // Hummingbird ends the body without an error if the connection is closed.
            if isOver, await !channel.hasWholeRequest() { isBroken = true }
            if isBroken {
                throw ContinuousClock.now >= end
                    ? Problem(.requestTimeout, "the body has stalled for \(timeout); send the request again")
                    : Problem.badRequest("the body is malformed or incomplete; send the request again")
            }
            total += piece.count
            guard total <= limit.bytes else { throw limit.refusal }
            if !piece.isEmpty { try await consume(piece) }
        }
    }

    /// Refuses a body that is too large before any of it is read.
    package func checkLength(atMost limit: BodyLimit) throws(Problem) {
        guard let text = headers[.contentLength] else { return }
        guard let length = Int(text), length <= limit.bytes else { throw limit.refusal }
    }

    /// A response body that is produced while it is sent. If `produce` throws, the connection is closed, and the client sees that the
    /// body is incomplete.
    ///
    /// - Parameters:
    ///   - timeout: how long the client can take to read each piece.
    ///   - produce: passes exactly `length` bytes to its argument, and awaits each call.
    package func responseBody(
        length: Int, timeout: Duration,
        produce: @escaping @Sendable (_ send: @Sendable ([UInt8]) async throws -> Void) async throws -> Void
    ) -> ResponseBody {
        // The head must leave together with the end, or the client's next request could come between them.
        if length == 0 { return ResponseBody() }
        return ResponseBody(contentLength: length) { [channel] given in
            // The calls come one after the other, and all end before `finish`.
            nonisolated(unsafe) var writer = given
            try await produce { piece in
                let timer = channel.close(.all, after: timeout)
                defer { timer.cancel() }
                try await writer.write(ByteBuffer(bytes: piece))
                // The writer pushes back only after the event loop has taken a piece. If that thread is busy, the whole body could
                // pile up in memory.
                try await channel.eventLoop.submit {}.get()
            }
            try await given.finish(nil)
        }
    }
}

extension Channel {
    @discardableResult
    package func close(_ mode: CloseMode, after time: Duration) -> Scheduled<Void> {
        eventLoop.scheduleTask(in: .milliseconds(time.milliseconds)) { self.close(mode: mode, promise: nil) }
    }
}
