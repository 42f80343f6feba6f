import FleetWeb
import HTTPTypes
import NIOCore
import NIOHTTPTypes
import NIOWebSocket

/// Why the server closes a connection.
struct LiveClose: Error {
    /// The close codes of WebSockets (RFC 6455, section 7.4). Ours are 4000 plus the HTTP status with the same meaning.
    enum Code: UInt16, CaseIterable {
        case restart = 1012
        case busy = 1013
        case invalid = 4400
        case unauthorized = 4401
        case forbidden = 4403
        case timeout = 4408
    }

    let code: Code
    let reason: String
    /// After how many milliseconds the client should come back. Nil if it must change something first.
    let retry: Int?

    init(_ code: Code, _ reason: String, retry: Int? = nil) {
        (self.code, self.reason, self.retry) = (code, reason, retry)
    }

    init(_ problem: Problem) {
        switch problem.status {
        case .unauthorized:
            self.init(.unauthorized, problem.detail, retry: problem.code == "grants_changed" ? 1_000 : nil)
        case .forbidden: self.init(.forbidden, problem.detail)
        case .tooManyRequests, .serviceUnavailable: self.init(.busy, problem.detail, retry: .random(in: 5_000...15_000))
        default: self.init(.invalid, problem.detail)
        }
    }
}

/// Writes messages as WebSocket frames or as server-sent events. Use it on the channel's event loop.
struct LiveTransport {
    enum Kind: String {
        case webSocket = "websocket"
        case eventStream = "sse"
    }

    let kind: Kind
    let channel: any Channel

    /// How long a client has to read the last messages.
    private static let closeTimeout: TimeAmount = .seconds(5)

    /// - Parameters:
    ///   - name: the name of a server-sent event that is not one of the stream's.
    ///   - position: the offset after which the client can resume all its subscriptions.
    func write(_ json: ByteBuffer, name: String? = nil, position: Int64? = nil) {
        guard kind == .eventStream else { return write(.text, json) }
        let fields = (name.map { "event: \($0)\n" } ?? "") + (position.map { "id: \($0)\n" } ?? "")
        var text = ByteBuffer(string: fields + "data: ")
        text.writeImmutableBuffer(json)
        text.writeStaticString("\n\n")
        channel.write(HTTPResponsePart.body(text), promise: nil)
    }

    func write(_ opcode: WebSocketOpcode, _ data: ByteBuffer) {
        channel.write(WebSocketFrame(fin: true, opcode: opcode, data: data), promise: nil)
    }

    func close(_ close: LiveClose) {
        if kind == .eventStream, let retry = close.retry {
            channel.write(HTTPResponsePart.body(ByteBuffer(string: "retry: \(retry)\n")), promise: nil)
        }
        let message = ByteBuffer.message("close") { json in
            json.member("code", close.code.rawValue)
            json.member("message", close.reason)
            if let retry = close.retry { json.member("retry_ms", retry) }
        }
        write(message, name: "close")
        // A close frame has room for 123 bytes, which must be valid UTF-8.
        var status = ByteBuffer(integer: close.code.rawValue)
        status.writeBytes(close.reason.utf8.filter { $0 < 0x80 }.prefix(123))
        end(with: status)
    }

    /// - Parameter status: the content of a WebSocket's close frame.
    func end(with status: ByteBuffer) {
        channel.discardInput()
        let written =
            kind == .eventStream
            ? channel.writeAndFlush(HTTPResponsePart.end(nil))
            : channel.writeAndFlush(WebSocketFrame(fin: true, opcode: .connectionClose, data: status))
        // Closing a socket with unread input resets the connection, and the client could lose the reason.
        written.whenComplete { [channel] _ in channel.close(mode: .output, promise: nil) }
        channel.eventLoop.scheduleTask(in: Self.closeTimeout) { [weak channel] in channel?.close(promise: nil) }
    }
}
