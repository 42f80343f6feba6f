import AddressPolicy
import CurlClient
import FleetModel
import FleetStack
import Foundation
import Glibc
import Metrics
import MetricsTestKit
import RootedFiles
import Roots
import Synchronization
import TestSupport
import Testing

@testable import NetworkSubsystem

struct Failure: Error, CustomStringConvertible {
    let description: String
    init(_ description: String) { self.description = description }
}

/// A network subsystem with a temporary root.
final class NetworkFixture: Sendable {
    let directory: String
    let subsystem: NetworkSubsystem
    let metrics = TestMetrics()
    private let threads = FileThreads(named: "test-files", count: 2)

    init(in parent: String, _ change: (inout NetworkSettings) throws -> Void) throws {
        var template = Array("\(parent)/gaia-network-XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw Failure("mkdtemp: \(errno)") }
        directory = String(decoding: template.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        var settings = NetworkSettings()
        settings.addresses = try AddressPolicy(allowing: ["127.0.0.1", "::1"])
        (settings.idleTimeout, settings.limitWait) = (testTimeout, testTimeout)
        try change(&settings)
        subsystem = try NetworkSubsystem(
            settings, roots: try Roots([try FileRoot(name: "data", directory: directory)], threads: threads),
            metrics: metrics)
    }

    /// Runs `body` with a fixture, and always closes it and deletes its files.
    static func with<Value>(
        in parent: String = "/tmp", _ change: (inout NetworkSettings) throws -> Void = { _ in },
        _ body: (NetworkFixture) async throws -> Value
    ) async throws -> Value {
        let fixture = try NetworkFixture(in: parent, change)
        let result: Result<Value, any Error>
        do { result = .success(try await body(fixture)) } catch { result = .failure(error) }
        await fixture.close()
        return try result.get()
    }

    private func close() async {
        await subsystem.close()
        await threads.close()
        do { try FileManager.default.removeItem(atPath: directory) } catch { Issue.record(error) }
    }

    func definition(_ type: JobType) throws -> JobDefinition {
        try #require(subsystem.definitions.first { $0.type == type })
    }

    /// Runs a job as a worker would.
    func run<Parameters: JobParameters, Output: Decodable>(
        _ parameters: Parameters, _: Output.Type, key: String = "job", token: Int64 = 1,
        limits: any JobLimits = InMemoryLimits(), confirm: @escaping @Sendable () async throws -> Void = {},
        report: @escaping @Sendable (JobProgress) -> Void = { _ in }
    ) async throws -> Output {
        let context = JobContext(
            type: Parameters.type, key: key, attempt: Int(token), token: token, subject: nil, traceparent: nil,
            limits: limits, confirm: confirm, report: report)
        let payload = Array(try JSONEncoder().encode(parameters))
        // There is no backlog here, so jobs wait for limits where they are.
        let output = try await LimitBound.$waitDefault.withValue(subsystem.settings.limitWait) {
            try await definition(Parameters.type).prepare(payload)(context)
        }
        return try JSONDecoder().decode(Output.self, from: Data(definition(Parameters.type).checked(output).utf8))
    }

    func download(
        _ parameters: DownloadParameters, key: String = "job", token: Int64 = 1,
        limits: any JobLimits = InMemoryLimits(), confirm: @escaping @Sendable () async throws -> Void = {},
        report: @escaping @Sendable (JobProgress) -> Void = { _ in }
    ) async throws -> DownloadOutput {
        try await run(
            parameters, DownloadOutput.self, key: key, token: token, limits: limits, confirm: confirm, report: report)
    }

    /// Returns the failure of a download.
    func failure(_ parameters: DownloadParameters, token: Int64 = 1, limits: any JobLimits = InMemoryLimits())
        async throws -> JobFailure
    {
        do {
            let output = try await download(parameters, token: token, limits: limits)
            throw Failure("the download succeeded: \(output)")
        } catch let failure as Failure {
            throw failure
        } catch {
            return JobFailure(error)
        }
    }

    func count(_ name: String, _ dimensions: [(String, String)] = []) throws -> Int64 {
        try metrics.expectCounter("gaia_network_\(name)_total", dimensions).totalValue
    }

    func content(_ name: String) throws -> Data { try Data(contentsOf: URL(fileURLWithPath: "\(directory)/\(name)")) }

    /// All entries at the top of the root, with temporary files and the records of unfinished writes.
    func files() throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: directory).flatMap { name -> [String] in
            name == ".gaia-unfinished"
                ? try FileManager.default.contentsOfDirectory(atPath: "\(directory)/\(name)") : [name]
        }.sorted()
    }
}

/// Runs Resources/files.py. Tests share it; the `id` in a URL tells their requests apart.
final class FileServer: Sendable {
    struct ReceivedRequest: Decodable {
        var id: String?
        var range: String?
        var ifRange: String?
        var cookie: String?
    }
    struct Stats: Decodable {
        var log: [ReceivedRequest]
        var most: Int
        var open: Int
    }

    let host: String
    let port: Int
    private let process: ChildProcess

    static let shared = Task { try await FileServer() }

    /// - Parameter host: one of the loopback addresses.
    init(host: String = "127.0.0.1") async throws {
        self.host = host
        process = try ChildProcess.start(
            executable: "python3", arguments: [Self.resource("files.py"), host], output: .capture)
        _ = try await process.awaitOutput(containing: "\n", within: testTimeout)
        guard let port = Int(process.standardOutput.filter { !$0.isWhitespace }) else {
            throw Failure("the server did not print its port: \(process.capturedOutput)")
        }
        self.port = port
    }

    static func resource(_ name: String) -> String {
        URL(fileURLWithPath: #filePath).deletingLastPathComponent().appendingPathComponent("Resources/\(name)").path
    }

    func stop() async throws { try await process.stop() }

    /// A URL with a unique `id`.
    func url(_ size: Int, _ options: String = "", id: String = UUID().uuidString) -> (url: String, id: String) {
        ("http://\(host):\(port)/f/\(size)?id=\(id)&\(options)", id)
    }

    func stats() async throws -> Stats {
        let client = CurlMulti(maxConnections: 1, maxConnectionsPerHost: 1, maxInFlight: 1)
        let answer: Result<CurlResponse, CurlError>
        do throws(CurlError) {
            answer = .success(try await client.perform(CurlRequest(url: "http://\(host):\(port)/stats")))
        } catch {
            answer = .failure(error)
        }
        await client.close()
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        return try decoder.decode(Stats.self, from: Data(try answer.get().body))
    }

    func asked(_ id: String) async throws -> [ReceivedRequest] { try await stats().log.filter { $0.id == id } }
}
