import Synchronization
import SystemThreads

/// A server that answers each HTTP request with any bytes and closes the connection. For responses that no real server would
/// send.
package final class RawServer: Sendable {
    private let listener: LoopbackSocket
    private let heads = Mutex<[String]>([])

    package var url: String { "http://127.0.0.1:\(listener.port)/" }
    /// The headers of the requests so far.
    package var requests: [String] { heads.withLock { $0 } }

    private init() throws { listener = try LoopbackSocket.listening() }

    /// - Parameter answer: returns the bytes of the response for the path of a URL.
    package static func with<Value>(
        _ answer: @escaping @Sendable (String) -> [UInt8], _ body: (RawServer) async throws -> Value
    ) async throws -> Value {
        try await with(reading: { path, _ in answer(path) }, body)
    }

    /// - Parameter answer: also gets the body of the request.
    package static func with<Value>(
        reading answer: @escaping @Sendable (String, [UInt8]) -> [UInt8], _ body: (RawServer) async throws -> Value
    ) async throws -> Value {
        let server = try RawServer()
        defer { server.listener.shutdown() }
        try SystemThread.start("raw-server") {
            // Runs until the test ends. A client that disconnects early is not an error.
            while let connection = try? server.listener.accept() { try? server.serve(connection, answer) }
        }
        return try await body(server)
    }

    private func serve(_ connection: LoopbackSocket, _ answer: (String, [UInt8]) -> [UInt8]) throws {
        var request: [UInt8] = []
        var end: Int?
        while end == nil {
            let piece = try connection.receive()
            if piece.isEmpty { return }
            request += piece
            end = (0...max(0, request.count - 4)).first { request[$0...].starts(with: [13, 10, 13, 10]) }
        }
        guard let end else { return }
        let head = String(decoding: request[..<end], as: UTF8.self)
        // If a part of the request were unread, closing would reset the connection, and the client could lose the response.
        let length = head.split(separator: "\r\n").first { $0.lowercased().hasPrefix("content-length:") }
            .flatMap { Int($0.drop { $0 != " " }.dropFirst()) }
        let left = (length ?? 0) - (request.count - end - 4)
        if left > 0 { request += try connection.receive(exactly: left) }
        heads.withLock { $0.append(head) }
        try connection.send(
            answer(String(head.split(separator: " ").dropFirst().first ?? "/"), Array(request[(end + 4)...])))
    }
}

extension [UInt8] {
    /// An HTTP response with exactly these lines.
    package static func answer(_ lines: [String], _ body: [UInt8] = []) -> [UInt8] {
        Array((lines.joined(separator: "\r\n") + "\r\n\r\n").utf8) + body
    }
}
