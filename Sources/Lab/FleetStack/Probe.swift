import FoundationEssentials
import Glibc

/// Short requests to a server on the loopback address, to see whether it is ready. They return false if the server does not run or
/// is not ready.
enum Probe {
    /// Whether a server accepts connections on this port.
    static func accepts(_ port: UInt16) async throws -> Bool {
        try await exchange(port, [], bytesMax: 0, limit: .seconds(1)) != nil
    }

    /// Whether an AMQP 0-9-1 server answers the protocol header with the method frame Connection.Start.
    static func servesAMQP(_ port: UInt16) async throws -> Bool {
        try await exchange(port, [UInt8]("AMQP".utf8) + [0, 0, 9, 1], bytesMax: 1, limit: .seconds(2)) == [1]
    }

    /// Whether RabbitMQ's management plugin accepts this user.
    static func servesManagement(_ port: UInt16, user: String, password: String) async throws -> Bool {
        let login = Data("\(user):\(password)".utf8).base64EncodedString()
        let request = "GET /api/whoami HTTP/1.0\r\nHost: 127.0.0.1:\(port)\r\nAuthorization: Basic \(login)\r\n\r\n"
        let answer = try await exchange(port, Array(request.utf8), bytesMax: 4_096, limit: .seconds(120))
        return String(decoding: answer ?? [], as: UTF8.self).split(separator: " ").dropFirst().first == "200"
    }

    /// Whether PostgreSQL asks this user for a password. While it starts or recovers, it answers with an error instead.
    static func servesPostgres(_ port: UInt16, user: String, database: String) async throws -> Bool {
        var body: [UInt8] = [0, 3, 0, 0]
        for word in ["user", user, "database", database] { body += [UInt8](word.utf8) + [0] }
        body.append(0)
        let length: [UInt8] = withUnsafeBytes(of: UInt32(body.count + 4).bigEndian) { Array($0) }
        return try await exchange(port, length + body, bytesMax: 1, limit: .seconds(2)) == [UInt8(ascii: "R")]
    }

    /// Sends a request, and reads the response up to `bytesMax` or the end of the connection.
    ///
    /// - Parameter limit: whole seconds for each system call.
    /// - Returns: nil if it could not connect or send.
    static func exchange(_ port: UInt16, _ request: [UInt8], bytesMax: Int, limit: Duration) async throws -> [UInt8]? {
        try await offPool { () -> [UInt8]? in
            let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
            guard descriptor >= 0 else { return nil }
            defer { close(descriptor) }
            var time = timeval(tv_sec: Int(limit.components.seconds), tv_usec: 0)
            let size = socklen_t(MemoryLayout<timeval>.size)
            // The limit for sending also applies to connecting.
            setsockopt(descriptor, SOL_SOCKET, SO_SNDTIMEO, &time, size)
            setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &time, size)
            while withLoopbackAddress(port, { connect(descriptor, $0, $1) }) != 0 {
                guard errno == EINTR else { return nil }
            }
            var rest = request[...]
            while !rest.isEmpty {
                let count = rest.withUnsafeBytes { send(descriptor, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL)) }
                if count > 0 { rest = rest.dropFirst(count) } else if errno != EINTR { return nil }
            }
            var bytes: [UInt8] = []
            var buffer = [UInt8](repeating: 0, count: min(bytesMax, 65536))
            while bytes.count < bytesMax {
                let count = recv(descriptor, &buffer, min(buffer.count, bytesMax - bytes.count), 0)
                if count > 0 { bytes += buffer[..<count] } else if count == 0 || errno != EINTR { break }
            }
            return bytes
        }
    }
}
