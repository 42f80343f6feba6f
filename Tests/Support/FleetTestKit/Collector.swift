import FleetStack
import Foundation
import TestSupport

/// A trace collector that checks requests with OpenTelemetry's own definitions.
package final class Collector: Sendable {
    package struct Entry: Decodable, Sendable {
        package let status: Int
        package let error: String
        package let headers: [String: String]
        package let path: String
        package let spans: [Span]
    }

    package struct Span: Decodable, Sendable {
        package let trace, span, parent, name, message, service: String
        package let kind, status: Int
        package let start, end: UInt64
        package let attributes: [String: String]
        package let events, links: [String]
    }

    package let url: String
    private let log: URL
    private let process: ChildProcess

    /// - Parameter plan: the statuses of its first responses.
    package static func use<Value>(
        plan: [Int] = [], isolation: isolated (any Actor)? = #isolation, _ body: (Collector) async throws -> Value
    ) async throws -> Value {
        let directory = FileManager.default.temporaryDirectory.appendingPathComponent("gaia-collector-\(UUID())")
        try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
        let result: Result<Value, any Error>
        do { result = .success(try await running(in: directory, plan, body)) } catch { result = .failure(error) }
        try FileManager.default.removeItem(at: directory)
        return try result.get()
    }

    private static func running<Value>(
        in directory: URL, _ plan: [Int], isolation: isolated (any Actor)? = #isolation,
        _ body: (Collector) async throws -> Value
    ) async throws -> Value {
        let collector = try await Collector(directory, plan)
        let result: Result<Value, any Error>
        do { result = .success(try await body(collector)) } catch { result = .failure(error) }
        _ = try await collector.process.stop()
        return try result.get()
    }

    private init(_ directory: URL, _ plan: [Int]) async throws {
        guard let python = ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"] else {
            throw WaitTimeout("no Python with opentelemetry-proto. Run ./gaia test, or set GAIA_TEST_PYTHON")
        }
        let script = "\(packageRoot)/Tests/Support/otlp-collector.py"
        let port = directory.appendingPathComponent("port")
        log = directory.appendingPathComponent("log")
        process = try ChildProcess.start(
            executable: python, arguments: [script, port.path, log.path],
            environment: ["PLAN": plan.map { "\($0)" }.joined(separator: ",")], output: .capture)
        let number = try await eventually("the collector to listen") { try? String(contentsOf: port, encoding: .utf8) }
        url = "http://127.0.0.1:\(number)/v1/traces"
    }

    /// The requests so far.
    package var entries: [Entry] {
        get throws {
            guard let text = try? String(contentsOf: log, encoding: .utf8) else { return [] }
            // The last line can be incomplete.
            return try text.split(separator: "\n", omittingEmptySubsequences: false).dropLast().map {
                try JSONDecoder().decode(Entry.self, from: Data($0.utf8))
            }
        }
    }

    package var spans: [Span] { get throws { try entries.filter { $0.status == 200 }.flatMap(\.spans) } }
}
