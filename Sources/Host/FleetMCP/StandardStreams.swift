import Foundation
import Logging

/// Reads lines from standard input and writes lines to standard output.
///
/// The blocking calls run on dispatch queues, and a cancelled task stops waiting for them. So a client that neither reads nor writes
/// cannot delay a shutdown.
package struct StandardStreams: Sendable {
    enum Line: Sendable {
        case text([UInt8])
        /// It had more than ``lineBytesMax`` bytes, and was skipped.
        case tooLong
    }

    static let lineBytesMax = 1 << 20

    private let reader = DispatchQueue(label: "stdin"), writer = DispatchQueue(label: "stdout")
    private let logger: Logger

    package init(logger: Logger) {
        self.logger = logger
        // The process must outlive its client, to give its task back.
        signal(SIGPIPE, SIG_IGN)
    }

    /// The next line; nil at the end of the input, or if the task is cancelled.
    ///
    /// - Parameter buffer: what the last call has read beyond its line.
    func readLine(buffer: inout ArraySlice<UInt8>) async -> Line? {
        var line: [UInt8] = []
        while !Task.isCancelled {
            let part = buffer.prefix { $0 != UInt8(ascii: "\n") }
            if line.count <= Self.lineBytesMax { line += part }
            buffer = buffer.dropFirst(part.count)
            if buffer.popFirst() != nil { return line.count > Self.lineBytesMax ? .tooLong : .text(line) }
            let bytes: [UInt8]? = await Self.run(on: reader) {
                var bytes = [UInt8](repeating: 0, count: 65_536)
                let count = transfer(STDIN_FILENO, POLLIN) { read($0, &bytes, bytes.count) }
                return Array(bytes.prefix(count))
            }
            guard let bytes, !bytes.isEmpty else { break }
            buffer = bytes[...]
        }
        return nil
    }

    /// Writes a whole line. A failure is only logged: a client that has ended has closed the input too.
    func writeLine(_ line: String) async {
        _ = await Self.run(on: writer) {
            var rest = Array((line + "\n").utf8)[...]
            while !rest.isEmpty {
                let count = rest.withUnsafeBytes { bytes in
                    transfer(STDOUT_FILENO, POLLOUT) { write($0, bytes.baseAddress, bytes.count) }
                }
                if count == 0 { return }
                rest = rest.dropFirst(count)
            }
        }
    }

    /// Repeats a read or write until it moves some bytes. Returns 0 if the stream has ended.
    private func transfer(_ descriptor: Int32, _ event: Int32, _ call: (Int32) -> Int) -> Int {
        while true {
            let (count, code) = (call(descriptor), errno)
            if count >= 0 { return count }
            guard code == EINTR || code == EAGAIN else {
                logger.warning("the connection to the MCP client has failed: \(String(cString: strerror(code)))")
                return 0
            }
            // The client can give us a non-blocking descriptor.
            var ready = pollfd(fd: descriptor, events: Int16(event), revents: 0)
            poll(&ready, 1, -1)
        }
    }

    private static func run<Value: Sendable>(on queue: DispatchQueue, _ body: @escaping @Sendable () -> Value) async
        -> Value?
    {
        let (values, continuation) = AsyncStream.makeStream(of: Value.self)
        queue.async { continuation.yield(body()) }
        return await values.first { _ in true }
    }
}
