import CurlClient
import FleetStack
import Foundation
import Glibc
import Synchronization
import TestSupport
import Testing

/// The tests run one after another, because most have their own server process and measure times.
@Suite("CurlClient against real servers", .serialized)
enum ServerTests {}

/// A server process that runs Resources/server.py. It ends with this object or with the test process.
final class TestServer: Sendable {
    struct Stats: Decodable {
        var accepted, requests, running, maxRunning, open, maxOpen, abandoned: Int
        var flowed: Int
        var isBlocked: Bool
        var byPath: [String: Int]
        var targets: [String]
    }

    let port: Int
    private let controlPort: Int
    private let process: ChildProcess
    private let control = CurlMulti(maxConnections: 2, maxConnectionsPerHost: 2, maxInFlight: 2)

    /// Unused servers without arguments. They are reused, because starting one takes longer than most tests.
    private static let idle = Mutex<[TestServer]>([])

    /// Provides a server to one test at a time, so its counts are for that test only. It is not reused if the test failed, killed
    /// it or left connections open.
    static func with<R>(_ arguments: [String] = [], _ body: (TestServer) async throws -> R) async throws -> R {
        let pooled = arguments.isEmpty ? idle.withLock { $0.popLast() } : nil
        let server = if let pooled { pooled } else { try await TestServer(arguments) }
        do {
            let result = try await body(server)
            if arguments.isEmpty, await server.isFresh() {
                idle.withLock { $0.append(server) }
            } else {
                try await server.stop()
            }
            return result
        } catch {
            try await server.stop()
            throw error
        }
    }

    private func isFresh() async -> Bool {
        do {
            // Connections are accepted in order. So after this one, none of the test's is still uncounted.
            let barrier = CurlRequest(url: url("/echo"))
            _ = try await withClient { client async throws in try await client.perform(barrier) }
            try await eventually("all connections are closed") { $0.open == 0 && $0.running == 0 }
            return try await control.perform(CurlRequest(url: "http://127.0.0.1:\(controlPort)/reset")).status == 200
        } catch {
            return false
        }
    }

    private init(_ arguments: [String]) async throws {
        let script = URL(fileURLWithPath: #filePath).deletingLastPathComponent().appendingPathComponent(
            "Resources/server.py"
        ).path
        process = try ChildProcess.start(executable: "python3", arguments: [script] + arguments, output: .capture)
        _ = try await process.awaitOutput(containing: "\n", within: testTimeout)
        let ports = process.standardOutput.split(whereSeparator: \.isWhitespace).compactMap { Int($0) }
        guard ports.count == 2 else {
            try await process.stop()
            throw Failure("the test server did not print its port: \(process.capturedOutput)")
        }
        (port, controlPort) = (ports[0], ports[1])
    }

    private func stop() async throws {
        await control.close()
        try process.signal(SIGKILL)
        _ = await process.exitStatus()
    }

    func url(_ path: String, scheme: String = "http", host: String = "127.0.0.1") -> String {
        "\(scheme)://\(host):\(port)\(path)"
    }

    func stats() async throws -> Stats {
        let response = try await control.perform(CurlRequest(url: "http://127.0.0.1:\(controlPort)/stats"))
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        return try decoder.decode(Stats.self, from: Data(response.body))
    }

    /// Waits until the server's counts meet the condition.
    func eventually(_ what: String, _ condition: (Stats) -> Bool) async throws {
        try await TestSupport.eventually(what) { condition(try await self.stats()) }
    }
}

struct Failure: Error, CustomStringConvertible {
    let description: String
    init(_ description: String) { self.description = description }
}

/// Runs `body` with a client and always closes it.
func withClient<R>(_ configuration: CurlConfiguration = CurlConfiguration(), _ body: (CurlMulti) async throws -> R)
    async throws -> R
{
    let client = CurlMulti(configuration)
    do {
        let result = try await body(client)
        await client.close()
        return result
    } catch {
        await client.close()
        throw error
    }
}

/// The error of a request that must fail.
func failure(_ client: CurlMulti, _ request: CurlRequest) async throws -> CurlError {
    let status: Int
    do throws(CurlError) { status = try await client.perform(request).status } catch { return error }
    throw Failure("answered \(status) where an error was due")
}

/// A log that any task can append to.
final class SharedLog<Element: Sendable>: Sendable {
    private let notes = Mutex<[Element]>([])
    func add(_ note: Element) { notes.withLock { $0.append(note) } }
    var all: [Element] { notes.withLock { $0 } }
}

/// The request as seen by the route /echo.
struct Echo: Decodable {
    var method: String
    var target: String
    var headers: [[String]]
    var body: String
    var served: Int

    init(_ response: CurlResponse) throws { self = try JSONDecoder().decode(Echo.self, from: Data(response.body)) }

    func values(_ name: String) -> [String] { headers.filter { $0[0].lowercased() == name.lowercased() }.map { $0[1] } }
}

extension CurlRequest {
    /// Takes precedence over the initializer with default values, so a request of a test has no time limit unless it names one.
    init(url: String) { self.init(url: url, timeout: noTimeLimit, connectTimeout: noTimeLimit) }

    /// The same with TLS, whose handshake counts towards the connect timeout.
    init(url: String, caFile: String?) {
        self.init(url: url, timeout: noTimeLimit, connectTimeout: noTimeLimit, caFile: caFile)
    }

    /// The same with redirects.
    init(url: String, followRedirects: Int) {
        self.init(url: url, timeout: noTimeLimit, connectTimeout: noTimeLimit, followRedirects: followRedirects)
    }
}

extension CurlResponse {
    /// All values of a header, in order.
    func headers(_ name: String) -> [String] { headers.filter { $0.0.lowercased() == name.lowercased() }.map { $0.1 } }

    var text: String { String(decoding: body, as: UTF8.self) }
}
