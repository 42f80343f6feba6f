import AddressPolicy
import BrowserPool
import FleetModel
import Foundation
import Metrics
import MetricsTestKit
import RootedFiles
import Roots
import TestSupport
import Testing

@testable import BrowserSubsystem

/// These tests share browsers, because starting them is slow.
@Suite("Browser jobs in a real browser", .sharedBrowsers, .timeLimit(.minutes(30)))
enum BrowserTests {}

/// Creates one fixture for a whole suite, and deletes it at the end.
struct SharedBrowsers: SuiteTrait, TestScoping {
    func provideScope(
        for test: Test, testCase: Test.Case?, performing function: @Sendable () async throws -> Void
    ) async throws {
        try await BrowserFixture.with { fixture in
            try await BrowserFixture.$current.withValue(fixture) { try await function() }
        }
    }
}

extension Trait where Self == SharedBrowsers {
    static var sharedBrowsers: SharedBrowsers { SharedBrowsers() }
}

/// A browser subsystem with a temporary root.
final class BrowserFixture: Sendable {
    let directory: String
    let subsystem: BrowserSubsystem
    let metrics: TestMetrics
    private let threads: FileThreads

    /// The fixture of the suite.
    @TaskLocal static var current: BrowserFixture?
    static var shared: BrowserFixture { get throws { try #require(current) } }

    /// - Parameters:
    ///   - hasRoot: whether the root is writable.
    ///   - files: the directory of the root; a temporary one by default.
    ///   - roots: in place of that directory.
    init(
        hasRoot: Bool = true, files: String? = nil, roots: Roots? = nil,
        _ change: (inout BrowserSettings) throws -> Void = { _ in }
    ) throws {
        var template = Array("/tmp/gaia-fixture-XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw Failure("mkdtemp: \(errno)") }
        directory = String(decoding: template.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        var settings = BrowserSettings()
        settings.pool.instancesMax = 1
        settings.pool.tabsMax = 6
        // Tests wait for tabs like jobs do, and can wait long.
        settings.leaseWait = testTimeout * 4
        (settings.pool.startTimeout, settings.pool.commandTimeout, settings.pool.checkTimeout) = (
            testTimeout, testTimeout, testTimeout
        )
        settings.pool.egress.connectTimeout = testTimeout
        settings.pool.addresses = try AddressPolicy(allowing: ["127.0.0.1"])
        try change(&settings)
        threads = FileThreads(named: "test-files", count: 2)
        metrics = TestMetrics()
        let roots =
            try roots
            ?? Roots(
                [
                    try FileRoot(name: "data", directory: files ?? directory, isWritable: hasRoot)
                ], threads: threads)
        subsystem = try BrowserSubsystem(
            settings, roots: roots,
            results: hasRoot
                ? try ResultFiles(roots: roots, bytesMax: Int64(settings.fileBytesMax)) : nil,
            signIns: SignInsInMemory(), metrics: metrics)
    }

    /// Runs `body` with a separate fixture, and always closes it and deletes its files.
    static func with<Value>(
        hasRoot: Bool = true, files: String? = nil, roots: Roots? = nil,
        _ change: (inout BrowserSettings) throws -> Void = { _ in },
        _ body: (BrowserFixture) async throws -> Value
    ) async throws -> Value {
        let fixture = try BrowserFixture(hasRoot: hasRoot, files: files, roots: roots, change)
        let result: Result<Value, any Error>
        do { result = .success(try await body(fixture)) } catch { result = .failure(error) }
        await fixture.close()
        return try result.get()
    }

    func close() async {
        await subsystem.close()
        await threads.close()
        do { try FileManager.default.removeItem(atPath: directory) } catch { Issue.record(error) }
    }

    /// Runs a job as a worker would.
    ///
    /// - Returns: its output.
    func run(
        _ type: JobType, _ payload: [UInt8], key: String = UUID().uuidString, token: Int64 = 1,
        confirm: @escaping @Sendable () async throws -> Void = {},
        report: @escaping @Sendable (JobProgress) -> Void = { _ in }
    ) async throws -> Output {
        let context = JobContext(
            type: type, key: key, attempt: Int(token), token: token, subject: nil, traceparent: nil, confirm: confirm,
            report: report)
        let definition = try #require(subsystem.definitions.first { $0.type == type })
        let prepared = try definition.prepare(payload)
        do { return try Output(definition.checked(await prepared(context))) } catch {
            throw prepared.failure(of: error)
        }
    }

    /// Without a time limit of the test, a visit gets the longest one.
    func visit(_ parameters: VisitParameters, key: String = UUID().uuidString) async throws -> Output {
        var parameters = parameters
        parameters.timeoutMilliseconds = parameters.timeoutMilliseconds ?? VisitParameters.timeoutMillisecondsMax
        return try await run(VisitParameters.type, Array(try JSONEncoder().encode(parameters)), key: key)
    }

    func script(
        _ parameters: ScriptParameters, key: String = UUID().uuidString,
        confirm: @escaping @Sendable () async throws -> Void = {},
        report: @escaping @Sendable (JobProgress) -> Void = { _ in }
    ) async throws -> Output {
        var parameters = parameters
        parameters.timeoutMilliseconds = parameters.timeoutMilliseconds ?? ScriptParameters.timeoutMillisecondsMax
        parameters.stepTimeoutMilliseconds =
            parameters.stepTimeoutMilliseconds ?? VisitParameters.timeoutMillisecondsMax
        return try await run(
            ScriptParameters.type, Array(try JSONEncoder().encode(parameters)), key: key, confirm: confirm,
            report: report)
    }

    /// Runs a script that opens a page and then runs the steps.
    func script(
        _ url: String, _ steps: ScriptStep.Action..., retry: ScriptParameters.Retry? = nil
    ) async throws -> Output {
        try await script(Self.parameters(url, steps, retry: retry))
    }

    static func parameters(
        _ url: String, _ steps: [ScriptStep.Action], retry: ScriptParameters.Retry? = nil
    ) -> ScriptParameters {
        ScriptParameters(
            steps: ([.goto(url: url, until: .load, selector: nil)] + steps).map { ScriptStep(action: $0) }, retry: retry
        )
    }

    /// Returns the failure of a job.
    func failure(_ body: () async throws -> Output) async throws -> JobFailure {
        let output: Output
        do { output = try await body() } catch let failure as JobFailure { return failure }
        throw Failure("it succeeded: \(output.json)")
    }

    func failure(_ parameters: VisitParameters) async throws -> JobFailure {
        try await failure { try await visit(parameters) }
    }

    func failure(_ parameters: ScriptParameters) async throws -> JobFailure {
        try await failure { try await script(parameters) }
    }

    /// The absolute path of a file in an output.
    func file(_ path: String) throws -> String {
        guard path.hasPrefix("data:") else { throw Failure("\(path) is in no root of this test") }
        return "\(directory)/\(path.dropFirst(5))"
    }

    func content(_ path: String) throws -> Data { try Data(contentsOf: URL(fileURLWithPath: try file(path))) }
}

/// Gives access to a job's output: `output.report.dialogs[0].message.string`.
///
/// Unchecked, because the objects from JSONSerialization are never changed.
@dynamicMemberLookup
struct Output: CustomStringConvertible, @unchecked Sendable {
    let json: String
    private let value: Any

    init(_ json: String) throws {
        self.json = json
        value = try JSONSerialization.jsonObject(with: Data(json.utf8), options: .fragmentsAllowed)
    }

    private init(_ value: Any) { (json, self.value) = ("\(value)", value) }

    var description: String { json }
    subscript(dynamicMember name: String) -> Output { self[name] }
    subscript(_ name: String) -> Output { Output((value as? [String: Any])?[name] ?? NSNull()) }
    subscript(_ index: Int) -> Output {
        let list = value as? [Any] ?? []
        return Output(list.indices.contains(index) ? list[index] : NSNull())
    }

    var string: String? { value as? String }
    var int: Int? { (value as? NSNumber)?.intValue }
    var double: Double? { (value as? NSNumber)?.doubleValue }
    var bool: Bool? { value as? Bool }
    var count: Int { (value as? [Any])?.count ?? 0 }
    var strings: [String] { value as? [String] ?? [] }
    var isAbsent: Bool { value is NSNull }
}
