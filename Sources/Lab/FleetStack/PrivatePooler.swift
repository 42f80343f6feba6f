import Foundation
import Spawning

/// PgBouncer on the loopback address, with its default settings. It ends with the process that started it.
package enum PrivatePooler {
    package enum Mode: String, Sendable, CaseIterable { case session, transaction }

    /// Runs `body` with the URL of the same database behind the pooler.
    ///
    /// - Throws: ``StackError`` if it does not start.
    package static func with<Value>(
        _ mode: Mode, before url: String, isolation: isolated (any Actor)? = #isolation,
        _ body: (String) async throws -> Value
    ) async throws -> Value {
        guard let server = URLComponents(string: url), let host = server.host, let serverPort = server.port else {
            throw StackError(.startFailed, "The database URL needs a host and a port.")
        }
        // PgBouncer refuses to run as root.
        let user = try Account.forServer("postgres", package: "pgbouncer") == nil ? nil : "postgres"
        let directory = "/tmp/gaia-pgbouncer-\(UUID().uuidString)"
        var attributes: [FileAttributeKey: Any] = [.posixPermissions: 0o700]
        if let user { attributes[.ownerAccountName] = user }
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        try FileManager.default.setAttributes(attributes, ofItemAtPath: directory)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        @Sendable func write(_ text: String, to name: String) throws -> String {
            let path = "\(directory)/\(name)"
            try text.write(toFile: path, atomically: false, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o644], ofItemAtPath: path)
            return path
        }
        let users = try write("\"\(server.user ?? "")\" \"\(server.password ?? "")\"\n", to: "users")
        let (process, port) = try await listening(["pgbouncer"]) { @Sendable port in
            let settings = """
                [databases]
                * = host=\(host) port=\(serverPort)
                [pgbouncer]
                listen_addr = 127.0.0.1
                listen_port = \(port)
                unix_socket_dir =
                auth_file = \(users)
                pool_mode = \(mode.rawValue)

                """
            let file = try write(settings, to: "pgbouncer.ini")
            return Candidate(
                executable: "/usr/sbin/pgbouncer", arguments: [file], sign: "listening on",
                user: user)
        }
        let result: Result<Value, any Error>
        do {
            result = .success(try await body(url.replacing("\(host):\(serverPort)/", with: "127.0.0.1:\(port)/")))
        } catch {
            result = .failure(error)
        }
        _ = try await process.stop()
        return try result.get()
    }
}
