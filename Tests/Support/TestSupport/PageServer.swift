import Synchronization
import SystemThreads

/// An HTTP server for tests, with one thread per connection.
package final class PageServer: Sendable {
    package struct Request: Sendable {
        package var method: String
        /// The path with the query.
        package var path: String
        /// The headers, with names in lower case.
        package var headers: [String: String]
    }

    package enum Answer: Sendable {
        case page(String, headers: [String: String] = [:])
        case bytes([UInt8], type: String, headers: [String: String] = [:])
        case redirect(to: String)
        /// Sends nothing until the client disconnects or the server stops.
        case silence
    }

    private struct State {
        var requests: [Request] = []
        var connections: [ObjectIdentifier: LoopbackSocket] = [:]
        var acceptedCount = 0
        var isClosed = false
    }

    /// The address on which it listens.
    package let host: String
    private let listener: LoopbackSocket
    private let answer: @Sendable (Request) -> Answer?
    private let state = Mutex(State())

    package var port: UInt16 { listener.port }
    package var url: String { "http://\(host):\(port)" }
    /// All requests so far.
    package var requests: [Request] { state.withLock { $0.requests } }
    /// The number of connections so far.
    package var acceptedCount: Int { state.withLock { $0.acceptedCount } }

    /// Runs `body` with a server, then stops it.
    ///
    /// - Parameters:
    ///   - host: an address in 127.0.0.0/8.
    ///   - answer: returns the response, or nil for 404.
    package static func with<Value>(
        host: String = "127.0.0.1",
        _ answer: @escaping @Sendable (Request) -> Answer?, isolation: isolated (any Actor)? = #isolation,
        _ body: (PageServer) async throws -> Value
    ) async throws -> Value {
        let server = try PageServer(host, answer)
        defer { server.close() }
        return try await body(server)
    }

    private init(_ host: String, _ answer: @escaping @Sendable (Request) -> Answer?) throws {
        self.host = host
        self.answer = answer
        listener = try LoopbackSocket.listening(on: host)
        try SystemThread.start("page-server") { [self] in
            do { try accept() } catch { preconditionFailure("the server of tests: \(error)") }
        }
    }

    private func close() {
        let connections = state.withLock { state in
            state.isClosed = true
            return state.connections.values
        }
        // Threads that wait for these connections wake up and close them.
        listener.shutdown()
        for connection in connections { connection.shutdown() }
    }

    private func accept() throws {
        while let connection = try listener.accept() {
            let isTaken = state.withLock { state in
                if state.isClosed { return false }
                state.connections[ObjectIdentifier(connection)] = connection
                state.acceptedCount += 1
                return true
            }
            guard isTaken else { continue }
            try SystemThread.start("page-server") { [self] in
                // A client can disconnect at any time.
                try? serve(connection)
                state.withLock { _ = $0.connections.removeValue(forKey: ObjectIdentifier(connection)) }
            }
        }
    }

    private func serve(_ connection: LoopbackSocket) throws {
        var received: [UInt8] = []
        while true {
            guard let end = Self.headEnd(received) else {
                let piece = try connection.receive()
                if piece.isEmpty { return }
                received += piece
                continue
            }
            let request = Self.request(String(decoding: received[..<end], as: UTF8.self))
            received.removeFirst(end + 4)
            state.withLock { $0.requests.append(request) }
            let (status, headers, body): (String, [String: String], [UInt8])
            switch answer(request) {
            case .page(let text, let more):
                let type = ["content-type": "text/html; charset=utf-8"]
                (status, headers, body) = ("200 OK", type.merging(more) { $1 }, Array(text.utf8))
            case .bytes(let bytes, let type, let more):
                (status, headers, body) = ("200 OK", ["content-type": type].merging(more) { $1 }, bytes)
            case .redirect(let target): (status, headers, body) = ("302 Found", ["location": target], [])
            case .silence:
                // Wait until the client disconnects or the server stops.
                while try !connection.receive().isEmpty {}
                return
            case nil: (status, headers, body) = ("404 Not Found", [:], [])
            }
            var text = "HTTP/1.1 \(status)\r\ncontent-length: \(body.count)\r\n"
            for (name, value) in headers { text += "\(name): \(value)\r\n" }
            try connection.send(Array("\(text)\r\n".utf8) + body)
        }
    }

    private static func headEnd(_ bytes: [UInt8]) -> Int? {
        guard bytes.count >= 4 else { return nil }
        return (0...(bytes.count - 4)).first { bytes[$0..<($0 + 4)].elementsEqual([13, 10, 13, 10]) }
    }

    private static func request(_ head: String) -> Request {
        let lines = head.split(separator: "\r\n")
        let words = (lines.first ?? "").split(separator: " ")
        var headers: [String: String] = [:]
        for line in lines.dropFirst() {
            let parts = line.split(separator: ":", maxSplits: 1)
            if parts.count == 2 { headers[parts[0].lowercased()] = String(parts[1].drop { $0 == " " }) }
        }
        return Request(
            method: String(words.first ?? ""), path: String(words.count > 1 ? words[1] : ""), headers: headers)
    }
}

package struct ServerFailure: Error, CustomStringConvertible {
    package let description: String
    package init(_ description: String) { self.description = description }
}
