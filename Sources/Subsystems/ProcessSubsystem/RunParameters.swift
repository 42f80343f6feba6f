import FleetModel
import FoundationEssentials
import Outbound
import ProcessRunner
import RootedFiles
import SubsystemKit

/// The parameters of `process.run.v1` and `process.run-once.v1`.
package struct RunParameters: JobParameters {
    package static let type: JobType = "process.run.v1"
    package static let outputSchema = JSONSchema.inferred(from: RunOutput.self)
    /// For programs that must not be run again after an interruption.
    package static let onceType: JobType = "process.run-once.v1"

    /// Limits below those of the worker. Larger values are reduced to the worker's limits.
    package struct Limits: Codable, Sendable, Hashable {
        /// Resident memory of all processes of the job.
        package var memoryBytes: Int?
        /// Processor time of each process.
        package var cpuSeconds: Int?
        package var fileBytes: Int?
        package var openFiles: Int?
        /// The number of processes of the job at the same time.
        package var processes: Int?

        enum CodingKeys: String, CodingKey {
            case processes
            case memoryBytes = "memory_bytes"
            case cpuSeconds = "cpu_seconds"
            case fileBytes = "file_bytes"
            case openFiles = "open_files"
        }

        var all: [Int] { [memoryBytes, cpuSeconds, fileBytes, openFiles, processes].compactMap(\.self) }
    }

    /// An absolute path, as in `process.executables`.
    package var executable: String
    /// Without the program's own name.
    package var arguments: [String]?
    /// Only variables in `process.variables`. `PATH`, `LANG` and the job's key, attempt and token are added.
    package var environment: [String: String]?
    /// More such variables, each with the name of a secret in braces: `{github}`.
    package var secrets: [String: String]?
    /// The working directory, under a root, such as `data:work`; `/` when absent.
    package var directory: String?
    /// Standard input; empty when both are absent.
    package var stdin: String?
    package var stdinBase64: String?
    /// The time until SIGTERM; 60,000 when absent.
    package var timeoutMilliseconds: Int?
    /// The time from SIGTERM to SIGKILL; 5,000 when absent.
    package var graceMilliseconds: Int?
    /// How many bytes of stdout and of stderr to keep; when absent, the worker's limit.
    package var outputBytes: Int?
    /// Files under a root, such as `data:report.csv`, for the whole output. They only appear if the program ends as expected.
    package var stdoutFile: String?
    package var stderrFile: String?
    package var limits: Limits?
    /// Exit statuses that mean success; 0 when absent.
    package var expectedExit: [Int32]?
    /// Exit statuses after which the job is retried; none when absent.
    package var retryExit: [Int32]?

    enum CodingKeys: String, CodingKey {
        case executable, arguments, environment, secrets, directory, stdin, limits
        case stdinBase64 = "stdin_base64"
        case timeoutMilliseconds = "timeout_ms"
        case graceMilliseconds = "grace_ms"
        case outputBytes = "output_bytes"
        case stdoutFile = "stdout_file"
        case stderrFile = "stderr_file"
        case expectedExit = "expected_exit"
        case retryExit = "retry_exit"
    }

    package static let timeoutMillisecondsDefault = 60_000
    package static let graceMillisecondsDefault = 5_000
    static let millisecondsMax = 86_400_000
    static let argumentsMax = 1_000

    package static let schema = JSONSchema.object(
        [
            "executable": .string(description: "an absolute path, as in process.executables"),
            "arguments": .array(of: .string(), description: "without the program's own name; at most \(argumentsMax)"),
            "environment": .map(of: .string(), description: "variables; only those in process.variables"),
            "secrets": Secrets.schema(for: "variables"),
            "directory": .string(description: "working directory, under a root, such as data:work"),
            "stdin": .string(description: "standard input, as text"),
            "stdin_base64": .string(description: "standard input, as bytes in Base64"),
            "timeout_ms": .integer(
                description: "time until SIGTERM; \(timeoutMillisecondsDefault) when absent", min: 1,
                max: millisecondsMax),
            "grace_ms": .integer(
                description: "time from SIGTERM to SIGKILL; \(graceMillisecondsDefault) when absent", min: 0,
                max: millisecondsMax),
            "output_bytes": .integer(
                description: "how many bytes of stdout and of stderr to keep; with 0, the log has none either", min: 0),
            "stdout_file": .string(
                description: "a file under a root for the whole standard output, such as data:report.csv"),
            "stderr_file": .string(description: "the same for standard error"),
            "limits": .object(
                [
                    "memory_bytes": .integer(description: "resident memory of all processes of the job", min: 1),
                    "cpu_seconds": .integer(description: "processor time of each process", min: 1),
                    "file_bytes": .integer(description: "size of each file that it writes", min: 1),
                    "open_files": .integer(description: "open files of each process", min: 1),
                    "processes": .integer(description: "number of processes at the same time", min: 1),
                ], additional: false, description: "limits below those of the worker; larger values are reduced"),
            "expected_exit": .array(
                of: .integer(min: 0, max: 255), description: "exit statuses that mean success; 0 when absent"),
            "retry_exit": .array(
                of: .integer(min: 0, max: 255), description: "exit statuses after which the job is retried"),
        ], required: ["executable"], additional: false)

    package init(_ executable: String, _ arguments: [String] = []) {
        self.executable = executable
        self.arguments = arguments
    }

    package func validate() throws(InvalidParameters) {
        guard executable.hasPrefix("/") else {
            throw InvalidParameters("'executable' must be an absolute path, but is '\(executable.prefix(80))'")
        }
        try Secrets.check(secrets, beside: Array((environment ?? [:]).keys))
        let variables = (environment ?? [:]).merging(secrets ?? [:]) { $1 }
        let texts = (arguments ?? []) + variables.map { "\($0)=\($1)" }
        try ParameterCheck.size(arguments?.count, "members", "arguments", atMost: Self.argumentsMax)
        for text in [executable] + texts {
            if text.utf8.contains(0) {
                throw InvalidParameters("an argument or variable contains U+0000, which cannot be passed to a program")
            }
            if text.utf8.count > ProcessCommand.textBytesMax {
                throw InvalidParameters(
                    "an argument or variable has \(text.utf8.count) bytes; the limit is \(ProcessCommand.textBytesMax). "
                        + "Pass large data in 'stdin'")
            }
        }
        if let name = variables.keys.first(where: { $0.isEmpty || $0.contains("=") }) {
            throw InvalidParameters("'\(name.prefix(80))' is not a valid name for a variable")
        }
        if stdin != nil && stdinBase64 != nil {
            throw InvalidParameters("'stdin' and 'stdin_base64' are both set; give only one of them")
        }
        if let stdinBase64, Data(base64Encoded: stdinBase64) == nil {
            throw InvalidParameters("'stdin_base64' is not valid Base64")
        }
        try ParameterCheck.range(timeoutMilliseconds, "timeout_ms", 1...Self.millisecondsMax)
        try ParameterCheck.range(graceMilliseconds, "grace_ms", 0...Self.millisecondsMax)
        var files: [RootedPath] = []
        for (name, path) in [("stdout_file", stdoutFile), ("stderr_file", stderrFile)] {
            guard let path else { continue }
            do throws(FileError) { files.append(try RootedPath(path)) } catch {
                throw InvalidParameters("'\(name)': \(error)")
            }
        }
        if files.count == 2 && files[0] == files[1] {
            throw InvalidParameters("'stdout_file' and 'stderr_file' are the same file; give two different ones")
        }
        if let outputBytes, outputBytes < 0 { throw InvalidParameters("'output_bytes' must not be negative") }
        if limits?.all.contains(where: { $0 < 1 }) == true { throw InvalidParameters("'limits' must be positive") }
        for (name, statuses) in [("expected_exit", expectedExit), ("retry_exit", retryExit)] {
            if let statuses, statuses.isEmpty || !statuses.allSatisfy({ (0...255).contains($0) }) {
                throw InvalidParameters("'\(name)' must list exit statuses from 0 to 255")
            }
        }
    }

    var input: [UInt8]? {
        if let stdin { return Array(stdin.utf8) }
        return stdinBase64.flatMap { Data(base64Encoded: $0) }.map(Array.init)
    }
}
