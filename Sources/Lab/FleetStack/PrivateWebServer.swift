import Foundation

/// nginx on the loopback address, which serves one directory of files. Downloads are tested and measured with it. For any other
/// path and method it answers 200 with "hello" and a line feed. It ends with the process that started it.
package final class PrivateWebServer: Sendable {
    package let port: UInt16
    private let directory: String
    private let process: ChildProcess

    /// Runs `body` with a server, then stops it and removes its files.
    ///
    /// - Throws: ``StackError`` if it does not start.
    package static func with<Value>(_ body: (PrivateWebServer) async throws -> Value) async throws -> Value {
        let server = try await PrivateWebServer()
        let result: Result<Value, any Error>
        do { result = .success(try await body(server)) } catch { result = .failure(error) }
        _ = try await server.process.stop()
        try FileManager.default.removeItem(atPath: server.directory)
        return try result.get()
    }

    private init() async throws {
        let directory = FileManager.default.temporaryDirectory.appending(path: "gaia-nginx-\(UUID().uuidString)").path
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        self.directory = directory
        let start: Result<(ChildProcess, UInt16), any Error>
        do { start = .success(try await Self.start(directory)) } catch { start = .failure(error) }
        if case .failure = start { try FileManager.default.removeItem(atPath: directory) }
        (process, port) = try start.get()
    }

    private static func start(_ directory: String) async throws -> (ChildProcess, UInt16) {
        try await listening(["nginx-light"]) { port in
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
            return Candidate(
                executable: "/usr/sbin/nginx", arguments: ["-c", "\(directory)/nginx.conf", "-p", directory],
                sign: "using the")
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

/// The command of a server for one port.
struct Candidate {
    let executable: String
    let arguments: [String]
    /// The text that it logs when it listens.
    let sign: String
    var user: String?
}

/// Starts a server on a free port. If another process takes the port first, it tries another port.
func listening(
    _ packages: [String], _ candidate: (UInt16) throws -> Candidate
) async throws -> (ChildProcess, UInt16) {
    var output = ""
    for _ in 0..<20 {
        var ports = try Ports(count: 1)
        let port = ports.numbers[0]
        let candidate = try candidate(port)
        guard FileManager.default.isExecutableFile(atPath: candidate.executable) else {
            throw StackError(
                .missingPackage(apt: packages[0]),
                "\(candidate.executable) is missing. Run `apt-get install \(packages.joined(separator: " "))`.")
        }
        ports.release()
        let process = try ChildProcess.start(
            executable: candidate.executable, arguments: candidate.arguments, output: .capture, user: candidate.user)
        if try await process.awaitOutput(containing: candidate.sign, within: .seconds(20)) { return (process, port) }
        output = process.capturedOutput
        _ = try await process.stop()
    }
    throw StackError(.startFailed, "The server did not start. Its output: \(output)")
}
