import FleetModel
import Glibc
import Metrics
import Outbound
import ProcessRunner
import RootedFiles
import SubsystemKit

/// # ProcessSubsystem
///
/// Jobs that run programs. It has their parameters and a handler, built on ``ProcessRunner``, which kills whole process trees,
/// even if this worker is killed. The worker takes care of queues, claims and retries.
///
/// ```
///  process.run.v1 ──▶ RunParameters ──allow-list, limits──▶ ProcessRunner ──▶ program
///                                                               └──▶ ExitPolicy ──▶ RunOutput, or JobFailure `process.…`
/// ```
///
/// Jobs are delivered at least once, so a program can be started again after its worker died. The program gets the job's key,
/// attempt and token (`GAIA_JOB_KEY`, `GAIA_JOB_ATTEMPT`, `GAIA_JOB_TOKEN`), and can use them to be idempotent. For a
/// program that cannot be idempotent, use `process.run-once.v1`: if it is interrupted, its job becomes indeterminate and an
/// operator decides.
package struct ProcessSubsystem: Subsystem {
    private let settings: ProcessSettings
    private let runner = ProcessRunner()
    private let executables: [ExactText: ExecutableFile]
    private let accounts: ProgramAccounts
    private let roots: FileRoots
    private let threads: FileThreads
    private let results: ResultFiles?
    private let secrets: Secrets
    private let metrics: ProcessMetrics

    /// - Parameters:
    ///   - roots: the directories in which programs can run, and to which their output can go.
    ///   - threads: for opening files and directories. The caller closes them, after ``close()``.
    ///   - factory: where the metrics go.
    /// - Throws: `InvalidSetting` if an executable cannot be run or the user does not exist.
    package init(
        _ settings: ProcessSettings, roots: FileRoots, threads: FileThreads, secrets: Secrets = Secrets(),
        metrics factory: any MetricsFactory = MetricsSystem.factory
    ) throws(InvalidSetting) {
        self.settings = settings
        self.roots = roots
        self.threads = threads
        self.secrets = secrets
        do throws(FileError) {
            results =
                roots.roots.contains(where: \.isWritable)
                ? try ResultFiles(roots: roots, threads: threads, bytesMax: Int64(settings.fileBytesMax)) : nil
        } catch {
            throw InvalidSetting("program output cannot be written to files: \(error)")
        }
        metrics = ProcessMetrics(factory)
        var executables: [ExactText: ExecutableFile] = [:]
        for path in settings.executables {
            do throws(ExecutableFile.Problem) { executables[path] = try ExecutableFile(path: path) } catch {
                throw InvalidSetting("\(path) cannot be run: \(error.words)")
            }
        }
        self.executables = executables
        do throws(ProgramUserError) { accounts = try ProgramAccounts(settings.user) } catch {
            throw InvalidSetting("\(error)")
        }
    }

    package var notices: [String] { accounts.areOwn || settings.isUserShared ? [SubsystemNotice.sharedUser] : [] }

    /// The job types of this subsystem.
    package var definitions: [JobDefinition] {
        [
            definition("runs a program with limits; returns its output and exit status", isRepeatable: true),
            definition("runs a program that must not be run again after an interruption", isRepeatable: false)
                .renamed(RunParameters.onceType),
        ]
    }

    private func definition(_ summary: String, isRepeatable: Bool) -> JobDefinition {
        JobDefinition(
            RunParameters.self, summary: summary, timeout: settings.timeoutMax + settings.graceMax + .seconds(30),
            isRepeatable: isRepeatable
        ) { (parameters: RunParameters, context: JobContext) -> RunOutput in
            do {
                return try await run(parameters, context, ExitPolicy(parameters, isRepeatable: isRepeatable))
            } catch let error as FileError {
                // The directory or a file for the output cannot be opened, so the program has not run.
                throw JobFailure(error)
            }
        }
    }

    /// Kills all running programs, and returns when no process is left.
    package func close() async { await runner.close() }

    private func run(
        _ parameters: RunParameters, _ context: JobContext, _ exitPolicy: ExitPolicy
    ) async throws -> RunOutput {
        var command = try await command(parameters, context)
        command.cancellationGrace = settings.cancellationGrace
        let stdout = try await sink(parameters.stdoutFile, context)
        let stderr = try await sink(parameters.stderrFile, context)
        // A program can read the files of secrets that are not its own, so all are masked. The capture is longer than the limit,
        // because a secret that is cut would not be found.
        let (mask, outputBytes) = (secrets.mask, min(parameters.outputBytes ?? .max, settings.outputBytesMax))
        let capture = OutputPlan.capture(bytesMax: outputBytes == 0 ? 0 : outputBytes + mask.bytesMax)
        command.output = stdout.map { .stream($0.write) } ?? capture
        command.error = stderr.map { .stream($0.write) } ?? capture
        // A job keeps secrets out of the ledger with a file, or with `output_bytes` of 0. Its log must not have them either.
        let lines = (output: OutputLines(.stdout, mask, context), error: OutputLines(.stderr, mask, context))
        if case .capture(1...) = command.output { command.onOutput = { lines.output.take($0) } }
        if case .capture(1...) = command.error { command.onError = { lines.error.take($0) } }
        defer { for output in [lines.output, lines.error] { output.finish() } }
        return try await metrics.measuring {
            do {
                command.account = try accounts.next(sharesFiles: true)
                var end = try await metrics.run(command, on: runner)
                end.output.bytes = Array(mask(end.output.bytes).prefix(outputBytes))
                end.error.bytes = Array(mask(end.error.bytes).prefix(outputBytes))
                if end.cause == .cancelled { throw CancellationError() }
                if let failure = exitPolicy.failure(end) { throw failure }
                return RunOutput(
                    end, stdoutFile: try await finished(stdout, context),
                    stderrFile: try await finished(stderr, context))
            } catch let error as ProcessError {
                throw exitPolicy.failure(error)
            } catch let error as FileError {
                throw exitPolicy.failure(error)
            }
        }
    }

    /// Opens the file for an output, if the job asks for one. If it is released before it is finished, no file is left behind.
    private func sink(_ path: String?, _ context: JobContext) async throws -> FileSink? {
        guard let path else { return nil }
        guard let results else {
            throw JobFailure(
                .permanent, code: "file.unknown-root",
                message: "output cannot be written to a file: file.roots has no writable directory")
        }
        // We reserve space, so that a full disk is detected before the program runs.
        let sink = try await results.sink(for: context, at: path, reserving: ResultFiles.reservedBytes)
        return sink.filtered(by: secrets.mask.filter)
    }

    private func finished(_ sink: FileSink?, _ context: JobContext) async throws -> FileReference? {
        try await sink?.finish { try await context.confirmClaim() }
    }

    private func command(_ parameters: RunParameters, _ context: JobContext) async throws -> ProcessCommand {
        guard let executable = executables[parameters.executable] else {
            throw JobFailure(
                .permanent, code: "process.not-allowed",
                message:
                    "'\(parameters.executable.prefix(200))' is not allowed; to allow it, add it to process.executables")
        }
        var environment = [
            "PATH": "/usr/bin:/bin", "LANG": "C.UTF-8", "GAIA_JOB_KEY": context.idempotencyKey,
            "GAIA_JOB_ATTEMPT": "\(context.attempt)", "GAIA_JOB_TOKEN": "\(context.token)",
        ]
        let limits = settings.limits(parameters.limits)
        // Java, Node and Go do not know the limit, and would let garbage exceed it. They need the rest of it for themselves.
        if let bytes = limits.treeMemoryBytes {
            let heapKibibytes = bytes / 1_024 * 7 / 10
            environment["JAVA_TOOL_OPTIONS"] = "-Xmx\(heapKibibytes)k"
            environment["NODE_OPTIONS"] = "--max-old-space-size=\(heapKibibytes / 1_024)"
            environment["GOMEMLIMIT"] = "\(heapKibibytes)KiB"
        }
        let variables = try secrets.adding(parameters.secrets, to: parameters.environment, for: parameters.executable)
        for (name, value) in variables {
            guard settings.variables.contains(name) else {
                throw JobFailure(
                    .permanent, code: "process.variable",
                    message:
                        "the variable '\(name.prefix(100))' is not allowed; to allow it, add it to process.variables")
            }
            environment[name] = value
        }
        return ProcessCommand(
            executable, parameters.arguments ?? [], environment: environment,
            directory: try await directory(parameters.directory), input: parameters.input,
            timeout: min(
                .milliseconds(parameters.timeoutMilliseconds ?? RunParameters.timeoutMillisecondsDefault),
                settings.timeoutMax),
            grace: min(
                .milliseconds(parameters.graceMilliseconds ?? RunParameters.graceMillisecondsDefault),
                settings.graceMax),
            limits: limits, niceness: settings.niceness,
            memoryPressureScore: 500)
    }

    private func directory(_ path: String?) async throws -> OpenDirectory? {
        guard let path else { return nil }
        return try await threads.run { [roots] in
            OpenDirectory(adopting: try roots.directory(try RootedPath(path)).duplicate())
        }
    }
}

extension ExecutableFile.Problem {
    fileprivate var words: String {
        switch self {
        case .missing: "the file does not exist"
        case .notRegular: "it is not a regular file"
        case .notExecutable: "it is not executable (chmod +x)"
        case .writableByOthers: "users other than its owner can write to it; fix this with chmod go-w"
        case .system(let code): "\(String(cString: strerror(code)))"
        }
    }
}
