import Foundation

@testable import FleetStack

/// nginx on the loopback address, which serves one directory of files. Downloads are tested and measured with it. For any other
/// path and method it answers 200 with "hello" and a line feed. It ends with the process that started it.
package struct PrivateWebServer: Sendable {
    package let port: UInt16
    private let directory: String

    /// Runs `body` with a server, then stops it and removes its files.
    ///
    /// - Throws: ``StackError`` if it does not start.
    package static func with<Value>(_ body: (PrivateWebServer) async throws -> Value) async throws -> Value {
        let nginx = TemporaryServer(executable: "/usr/sbin/nginx", package: "nginx-light", sign: "using the")
        return try await nginx.run { directory, port in
            let configuration = """
                daemon off; master_process off; pid \(directory)/pid; error_log stderr notice;
                events { worker_connections 4096; }
                http {
                    types { text/html html; }
                    access_log off; sendfile on; root \(directory);
                    client_body_temp_path \(directory)/t1; proxy_temp_path \(directory)/t2;
                    fastcgi_temp_path \(directory)/t3; uwsgi_temp_path \(directory)/t4; scgi_temp_path \(directory)/t5;
                    server {
                        listen 127.0.0.1:\(port) backlog=2048;
                        location / { try_files $uri @any; }
                        location @any { default_type text/plain; return 200 "hello\\n"; }
                    }
                }
                """
            try configuration.write(toFile: "\(directory)/nginx.conf", atomically: true, encoding: .utf8)
            return ["-c", "\(directory)/nginx.conf", "-p", directory]
        } during: { directory, port in
            try await body(PrivateWebServer(port: port, directory: directory))
        }
    }

    /// The URL of a file with this number of bytes. The file is created if it does not exist.
    package func url(_ bytes: Int) throws -> String {
        let path = "\(directory)/\(bytes)"
        if !FileManager.default.fileExists(atPath: path) {
            var content = Data(count: bytes)
            for index in stride(from: 0, to: bytes, by: 997) { content[index] = UInt8(truncatingIfNeeded: index) }
            try content.write(to: URL(fileURLWithPath: path), options: .atomic)
        }
        return "http://127.0.0.1:\(port)/\(bytes)"
    }

    /// Adds a page.
    ///
    /// - Parameter name: the file name, which must end with `.html`.
    /// - Returns: its URL.
    package func page(_ name: String, _ text: String) throws -> String {
        try text.write(toFile: "\(directory)/\(name)", atomically: true, encoding: .utf8)
        return "http://127.0.0.1:\(port)/\(name)"
    }

    /// The content of the file of ``url(_:)``.
    package func content(_ bytes: Int) throws -> Data {
        try Data(contentsOf: URL(fileURLWithPath: "\(directory)/\(bytes)"))
    }
}
