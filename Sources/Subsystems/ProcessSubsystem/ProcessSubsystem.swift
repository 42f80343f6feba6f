import FleetModel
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
///  process.commands ──▶ CommandDefinition ──┬──▶ ArgumentList ────────┬──▶ ProcessRunner ──▶ program
///  process.run.v1 ────▶ RunParameters ──────┴──▶ RunFiles, Landlock ──┘         └──▶ ExitPolicy ──▶ RunOutput, or `process.…`
/// ```
///
/// Jobs are delivered at least once, so a program can be started again after its worker died. The program gets the job's key,
/// attempt and token (`GAIA_JOB_KEY`, `GAIA_JOB_ATTEMPT`, `GAIA_JOB_TOKEN`), and can use them to be idempotent. For a
/// program that cannot be idempotent, use `process.run-once.v1`: if it is interrupted, its job becomes indeterminate and an
/// operator decides.
package struct ProcessSubsystem: Subsystem {
    private let settings: ProcessSettings
    private let runner = ProcessRunner()
    private let commands: [String: OpenCommand]
    private let accounts: ProgramAccounts
    private let roots: FileRoots
    private let threads: FileThreads
    private let results: ResultFiles?
    private let credentials: CredentialStore
    private let metrics: ProcessMetrics

    /// - Parameters:
    ///   - roots: the directories in which programs can run, and to which their output can go.
    ///   - threads: for opening files and directories. The caller closes them, after ``close()``.
    ///   - workerFiles: the worker's settings and passwords. The files of `credentials` need not be among them.
    ///   - factory: where the metrics go.
    /// - Throws: `InvalidSetting` if a command cannot be run, or could read the worker's files, or if the user does not exist.
    package init(
        _ settings: ProcessSettings, roots: FileRoots, threads: FileThreads,
        credentials: CredentialStore = CredentialStore(),
        workerFiles: [WorkerFile] = [], metrics factory: any MetricsFactory = MetricsSystem.factory
    ) throws(InvalidSetting) {
        self.settings = settings
        self.roots = roots
        self.threads = threads
        self.credentials = credentials
        do throws(FileError) {
            results =
                roots.roots.contains(where: \.isWritable)
                ? try ResultFiles(roots: roots, threads: threads, bytesMax: Int64(settings.fileBytesMax)) : nil
        } catch {
            throw InvalidSetting("program output cannot be written to files: \(error)")
        }
        metrics = ProcessMetrics(factory)
        var commands: [String: OpenCommand] = [:]
        for command in settings.commands { commands[command.name] = try OpenCommand(command) }
        self.commands = commands
        do throws(ProgramUserError) { accounts = try ProgramAccounts(settings.user) } catch {
            throw InvalidSetting("process.user: \(error)")
        }
        try check(workerFiles)
    }

    private func check(_ workerFiles: [WorkerFile]) throws(InvalidSetting) {
        if settings.isolation == .none, settings.requiresLandlock {
            throw InvalidSetting(
                "process.commands needs Landlock to keep programs from the worker's files, but this kernel or container does not "
                    + "offer it. Use Linux 5.19 or later with Landlock on. To go on without it, set process.require_landlock to false"
            )
        }
        var files = workerFiles
        for credential in credentials.credentials {
            if case .file(let path) = credential.source {
                files.append(WorkerFile(path, setting: "worker.credentials.\(credential.name)"))
            }
            for name in credential.commands where commands[name]?.definition.takesCredentials == false {
                throw InvalidSetting(
                    "process.commands.\(name) has free arguments or a free directory, so a job could make it print the "
                        + "credential '\(credential.name)'. "
                        + "Remove that option. If you trust all who can send such jobs, set its 'reveals_credentials'"
                )
            }
        }
        try Confinement.check(settings, roots: roots.roots, workerFiles: files)
    }

    package var notices: [String] {
        let free = settings.commands.filter { $0.hasFreeArguments || $0.takesDirectory }.map(\.name)
        return (accounts.areOwn || settings.isUserShared ? [SubsystemNotice.sharedUser] : [])
            + (settings.isolation == .none ? [SubsystemNotice.unconfined] : [])
            + (free.isEmpty ? [] : ["\(SubsystemNotice.freeArguments) \(free.joined(separator: ", "))"])
    }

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
            let exitPolicy = ExitPolicy(parameters, isRepeatable: isRepeatable)
            do {
                return try await credentials.withCredentials { try await run(parameters, $0, context, exitPolicy) }
            } catch let error as FileError {
                // A file that the job names cannot be opened, so the program has not run.
                throw JobFailure(error)
            } catch let error as ProcessError {
                throw exitPolicy.failure(error)
            }
        }
    }

    /// Removes the temporary files that killed workers have left.
    package func run() async {
        // `try?`: it fails only if the worker is stopping. Then the next one does this.
        try? await threads.run { [parent = settings.temporaryDirectory] in RunDirectory.sweep(parent) }
    }

    /// Kills all running programs, and returns when no process is left.
    package func close() async { await runner.close() }

    /// Checks a job against its command, and gives it its files for the time of the run.
    private func run(
        _ job: RunParameters, _ credentials: JobCredentials, _ context: JobContext, _ exitPolicy: ExitPolicy
    ) async throws -> RunOutput {
        guard let command = commands[job.command] else {
            let hint = commands.keys.closest(to: job.command).map { "did you mean '\($0)'?" }
            throw JobFailure(
                .permanent, code: "process.not-allowed",
                message: "this worker has no command '\(job.command)'; \(hint ?? "add it to process.commands")")
        }
        let arguments = try ArgumentList(command.definition, job)
        try RunFiles.checkRoots(of: job, command.definition)
        let variables = try await variables(of: job, command.definition, credentials)
        let account = try accounts.next(sharesFiles: true)
        let files = try await threads.run { [roots, settings] in
            try RunFiles(job, command, account: account, roots: roots, settings: settings)
        }
        let result: Result<RunOutput, any Error>
        do {
            var process = process(command.executable, try arguments.arguments(with: files.paths), job, files, context)
            process.environment.merge(variables) { $1 }
            process.account = account
            result = .success(try await run(process, job, files, without: credentials.used, context, exitPolicy))
        } catch {
            result = .failure(error)
        }
        // `try?`: a cancelled task cannot queue work for the threads, so it removes the files itself.
        if !((try? await threads.run { files.remove() }) ?? files.remove()) {
            context.withLog { $0.append("some temporary files of the program could not be removed", level: .warning) }
        }
        return try result.get()
    }

    private func run(
        _ process: ProcessCommand, _ job: RunParameters, _ files: RunFiles, without secrets: UsedSecrets,
        _ context: JobContext, _ exitPolicy: ExitPolicy
    ) async throws -> RunOutput {
        var process = process
        let (stdout, stderr) = (
            try await sink(job.stdoutFile, process, context), try await sink(job.stderrFile, process, context)
        )
        var outputs: [String: FileSink] = [:]
        for (name, path) in job.outputs ?? [:] { outputs[name] = try await sink(path, process, context) }
        // The capture is longer than the limit, because a secret that is cut would not be found.
        let outputBytes = min(job.outputBytes ?? .max, settings.outputBytesMax)
        let capture = OutputPlan.capture(bytesMax: outputBytes == 0 ? 0 : outputBytes + secrets.bytesMax)
        process.output = stdout.map { .stream($0.write) } ?? capture
        process.error = stderr.map { .stream($0.write) } ?? capture
        // A job keeps secrets out of the ledger with a file, or with `output_bytes` of 0. Its log must not have them either.
        let lines = (
            output: OutputLines(.stdout, without: secrets, context),
            error: OutputLines(.stderr, without: secrets, context)
        )
        if case .capture(1...) = process.output { process.onOutput = { lines.output.take($0) } }
        if case .capture(1...) = process.error { process.onError = { lines.error.take($0) } }
        defer { for output in [lines.output, lines.error] { output.finish() } }
        return try await metrics.measuring {
            do {
                let end = try await metrics.run(process, on: runner)
                if end.cause == .cancelled { throw CancellationError() }
                var quoted = end
                quoted.output.bytes = secrets.redacting(end.output.bytes, keeping: outputBytes)
                quoted.error.bytes = secrets.redacting(end.error.bytes, keeping: outputBytes)
                if let failure = exitPolicy.failure(quoted) { throw failure }
                // No file appears until we know that the program has left all of them.
                for (name, sink) in outputs { try await copy(name, of: files, to: sink, exitPolicy) }
                var saved: [String: FileReference] = [:]
                for (name, sink) in outputs { saved[name] = try await finished(sink, context) }
                return RunOutput(
                    end, keeping: outputBytes, without: secrets, stdoutFile: try await finished(stdout, context),
                    stderrFile: try await finished(stderr, context), outputs: saved)
            } catch let error as FileError {
                throw exitPolicy.failure(error)
            }
        }
    }

    /// Opens the file for an output, if the job asks for one. If it is released before it is finished, no file is left behind.
    private func sink(_ path: String?, _ process: ProcessCommand, _ context: JobContext) async throws -> FileSink? {
        guard let path else { return nil }
        // We reserve space, so that a full disk is detected before the program runs. A command can write only to a root that is
        // writable, so `results` exists.
        var results = results
        if let bytes = process.limits.fileBytes { results?.bytesMax = Int64(bytes) }
        return try await results?.sink(for: context, at: path, reserving: ResultFiles.reservedBytes)
    }

    private func copy(_ name: String, of files: RunFiles, to sink: FileSink, _ exitPolicy: ExitPolicy) async throws {
        var offset: Int64 = 0
        while true {
            let piece = try await threads.run { [offset] () throws -> [UInt8] in
                do throws(FileError) {
                    return try files.output(name, at: sink.path).read(at: offset, count: RootedFiles.pieceBytes)
                } catch {
                    throw exitPolicy.failure(lacking: error)
                }
            }
            try await sink.write(piece)
            offset += Int64(piece.count)
            if piece.count < RootedFiles.pieceBytes { return }
        }
    }

    private func finished(_ sink: FileSink?, _ context: JobContext) async throws -> FileReference? {
        try await sink?.finish { try await context.confirmClaim() }
    }

    /// The variables of the command, the job and its credentials.
    private func variables(
        of job: RunParameters, _ command: CommandDefinition, _ credentials: JobCredentials
    ) async throws -> [String: String] {
        if let name = job.environment?.keys.filter({ !command.variables.contains($0) }).min() {
            throw JobFailure(
                .permanent, code: "process.variable",
                message:
                    "the variable '\(name.prefix(100))' is not allowed; to allow it, add it to the 'variables' of the command"
            )
        }
        let plain = command.environment.merging(job.environment ?? [:]) { $1 }
        return plain.merging(
            try await credentials.variables(job.credentials, for: command.name, beside: Array(plain.keys))
        ) { $1 }
    }

    private func process(
        _ executable: ExecutableFile, _ arguments: [String], _ job: RunParameters, _ files: RunFiles,
        _ context: JobContext
    ) -> ProcessCommand {
        var environment = [
            "PATH": "/usr/bin:/bin", "LANG": "C.UTF-8", "HOME": files.home, "TMPDIR": files.home,
            "GAIA_JOB_KEY": context.idempotencyKey, "GAIA_JOB_ATTEMPT": "\(context.attempt)",
            "GAIA_JOB_TOKEN": "\(context.token)",
        ]
        let limits = settings.limits(job.limits)
        // Java, Node and Go do not know the limit, and would let garbage exceed it. They need the rest of it for themselves.
        if let bytes = limits.treeMemoryBytes {
            let heapKibibytes = bytes / 1_024 * 7 / 10
            environment["JAVA_TOOL_OPTIONS"] = "-Xmx\(heapKibibytes)k -Djava.io.tmpdir=\(files.home)"
            environment["NODE_OPTIONS"] = "--max-old-space-size=\(heapKibibytes / 1_024)"
            environment["GOMEMLIMIT"] = "\(heapKibibytes)KiB"
        }
        var process = ProcessCommand(
            executable, arguments, environment: environment, directory: files.workingDirectory, input: job.input,
            timeout: min(
                .milliseconds(job.timeoutMilliseconds ?? RunParameters.timeoutMillisecondsDefault), settings.timeoutMax),
            grace: min(
                .milliseconds(job.graceMilliseconds ?? RunParameters.graceMillisecondsDefault), settings.graceMax),
            limits: limits, niceness: settings.niceness, memoryPressureScore: 500)
        (process.files, process.cancellationGrace) = (files.rules, settings.cancellationGrace)
        return process
    }
}
