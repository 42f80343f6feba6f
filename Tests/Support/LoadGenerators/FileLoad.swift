import FileSubsystem
import FleetModel
import Foundation
import RootedFiles

/// # FileLoad
///
/// Measures the speed and memory of file jobs, compared with the same system calls in plain C. Handlers run as in a worker, but
/// without a queue.
///
/// The peak is that of the whole process. To measure only the subsystem, run `large` in a new process.
package enum FileLoad {
    /// A file subsystem with one root directory.
    package struct Bench: Sendable {
        package let subsystem: FileSubsystem
        package let directory: String
        private let definitions: [String: JobDefinition]

        package init(_ directory: String, _ settings: FileSettings) throws {
            var settings = settings
            settings.roots = [try FileRoot(name: "bench", directory: directory)]
            self.directory = directory
            subsystem = try FileSubsystem(settings)
            definitions = Dictionary(uniqueKeysWithValues: subsystem.definitions.map { ($0.type.name, $0) })
        }

        /// Reads a job's payload and runs it.
        package func run<Parameters: JobParameters>(_ parameters: Parameters, key: String) async throws {
            guard let definition = definitions[Parameters.type.name] else {
                preconditionFailure("the subsystem has no type \(Parameters.type)")
            }
            let payload = Array(try JSONEncoder().encode(parameters))
            let context = JobContext(
                type: Parameters.type, key: key, attempt: 1, token: 1, subject: nil, traceparent: nil)
            _ = try await definition.prepare(payload)(context)
        }
    }

    /// Runs `body` with a new directory in `parent`, which is removed afterwards.
    package static func withDirectory<Value>(
        in parent: String, _ body: (String) async throws -> Value
    ) async throws -> Value {
        let directory = "\(parent)/gaia-files-\(ProcessInfo.processInfo.processIdentifier)"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        let result: Result<Value, any Error>
        do { result = .success(try await body(directory)) } catch { result = .failure(error) }
        try FileManager.default.removeItem(atPath: directory)
        return try result.get()
    }

    package static func seconds(_ body: () async throws -> Void) async rethrows -> Double {
        let begin = ContinuousClock.now
        try await body()
        return (ContinuousClock.now - begin) / .seconds(1)
    }

    /// Converts the result of a function in C to seconds.
    ///
    /// - Throws: if the function failed.
    package static func seconds(floor nanoseconds: Int64) throws -> Double {
        guard nanoseconds >= 0 else {
            throw FileError(.system, "floor", "the C loop failed: \(String(cString: strerror(errno)))")
        }
        return Double(nanoseconds) / 1e9
    }
}

/// The resident memory of this process.
package enum ResidentMemory {
    /// The peak since the start, or since ``resetPeak()``, in bytes.
    package static func peakBytes() throws -> Int { try read("VmHWM") }
    package static func bytes() throws -> Int { try read("VmRSS") }

    /// Resets the peak to the current value.
    package static func resetPeak() throws {
        try Data("5".utf8).write(to: URL(filePath: "/proc/self/clear_refs"))
    }

    private static func read(_ name: String) throws -> Int {
        let status = try String(contentsOfFile: "/proc/self/status", encoding: .utf8)
        let line = status.split(separator: "\n").first { $0.hasPrefix(name + ":") }
        guard let kibibytes = line?.split(separator: " ").dropFirst().first(where: { !$0.isEmpty }).flatMap({ Int($0) })
        else { throw FileError(.system, "/proc/self/status", "has no \(name)") }
        return kibibytes << 10
    }
}
