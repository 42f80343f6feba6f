import FleetModel
import Foundation
import Metrics
import RootedFiles
import TestSupport

@testable import FileSubsystem

/// A temporary directory with a root, and a file subsystem that uses it. Deleted after the test.
final class FileFixture: Sendable {
    let directory: String
    let subsystem: FileSubsystem
    /// The locks that jobs can take.
    let locks = InMemoryLocks()

    init(
        _ change: (inout FileSettings) throws -> Void = { _ in },
        metrics: any MetricsFactory = NOOPMetricsHandler.instance
    ) throws {
        directory = FileManager.default.temporaryDirectory.appending(path: "files-\(UUID().uuidString)").path
        for name in ["root", "outside"] {
            try FileManager.default.createDirectory(
                atPath: "\(directory)/\(name)", withIntermediateDirectories: true)
        }
        var settings = FileSettings()
        settings.roots = [try FileRoot(name: "data", directory: "\(directory)/root")]
        try change(&settings)
        subsystem = try FileSubsystem(settings, metrics: metrics)
        try write("secret", to: "outside/secret")
    }

    deinit {
        do {
            try FileManager.default.removeItem(atPath: directory)
        } catch {
            print("cannot remove \(directory): \(error)")
        }
    }

    func at(_ place: String) -> String { "\(directory)/\(place)" }

    func write(_ text: String, to place: String) throws { try write(Array(text.utf8), to: place) }

    func write(_ bytes: [UInt8], to place: String) throws {
        let url = URL(filePath: at(place))
        try FileManager.default.createDirectory(at: url.deletingLastPathComponent(), withIntermediateDirectories: true)
        try Data(bytes).write(to: url)
    }

    func text(_ place: String) throws -> String { try String(contentsOfFile: at(place), encoding: .utf8) }

    /// All files and directories in the root, with the fleet's own, but for the directory of its records.
    func names(_ place: String = "root") throws -> [String] {
        try FileManager.default.subpathsOfDirectory(atPath: at(place)).filter { $0 != ".gaia-unfinished" }.sorted()
    }

    func definition(_ type: JobType) -> JobDefinition {
        guard let definition = subsystem.definitions.first(where: { $0.type == type }) else {
            preconditionFailure("no type \(type)")
        }
        return definition
    }

    /// Runs a job as a worker would, and returns its output as JSON text.
    func text<Parameters: JobParameters>(
        _ parameters: Parameters, key: String = "job", token: Int64 = 1,
        confirm: @escaping @Sendable () async throws -> Void = {},
        report: @escaping @Sendable (JobProgress) -> Void = { _ in }
    ) async throws -> String {
        let context = JobContext(
            type: Parameters.type, key: key, attempt: 1, token: token, subject: nil, traceparent: nil, locks: locks,
            confirm: confirm, report: report)
        let definition = definition(Parameters.type)
        return try await definition.checked(definition.prepare(Array(JSONEncoder().encode(parameters)))(context))
    }

    /// Runs a job and returns its decoded output.
    func run<Parameters: JobParameters, Output: Decodable>(
        _ parameters: Parameters, key: String = "job", token: Int64 = 1, as _: Output.Type = Output.self,
        confirm: @escaping @Sendable () async throws -> Void = {}
    ) async throws -> Output {
        let text = try await text(parameters, key: key, token: token, confirm: confirm)
        return try JSONDecoder().decode(Output.self, from: Data(text.utf8))
    }

    /// Runs a job and returns its error code, or nil if it succeeds.
    func failure(
        _ parameters: some JobParameters, key: String = "job", token: Int64 = 1,
        confirm: @escaping @Sendable () async throws -> Void = {}
    ) async throws -> String? {
        do {
            _ = try await text(parameters, key: key, token: token, confirm: confirm)
            return nil
        } catch {
            return JobFailure(error).code
        }
    }
}

/// For `confirm`: the job has lost its claim to another attempt.
@Sendable func lost() async throws { throw ClaimLost("another attempt has it") }
