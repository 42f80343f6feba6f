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
        let pgbouncer = TemporaryServer(
            executable: "/usr/sbin/pgbouncer", package: "pgbouncer", sign: "listening on",
            account: try Account.forServer("postgres", package: "pgbouncer"))
        return try await pgbouncer.run { directory, port in
            let (users, file) = ("\(directory)/users", "\(directory)/pgbouncer.ini")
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
            try writeFile(users, "\"\(server.user ?? "")\" \"\(server.password ?? "")\"\n", mode: 0o644)
            try writeFile(file, settings, mode: 0o644)
            return [file]
        } during: { _, port in
            try await body(url.replacing("\(host):\(serverPort)/", with: "127.0.0.1:\(port)/"))
        }
    }
}
