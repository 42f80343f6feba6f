import CLinux
import Glibc

/// One run, as the event loop's thread sees it.
final class Run {
    let control: Int32
    let promise: Promise
    let start: ContinuousClock.Instant
    var stages: RunStages
    let output: OutputReader
    let error: OutputReader
    let onMemory: (@Sendable (Int) -> Void)?
    /// Once it is set, all processes of the run have ended.
    var report: gaia_job_report?

    init(_ command: ProcessCommand, _ request: LaunchRequest, _ promise: Promise) {
        control = request.control
        start = .now
        stages = RunStages(
            start: start, timeout: command.timeout, grace: command.grace, cancellationGrace: command.cancellationGrace)
        output = OutputReader(request.output, command.output, command.onOutput)
        error = OutputReader(request.error, command.error, command.onError)
        onMemory = command.onMemory
        self.promise = promise
    }

    func reader(_ pipe: OutputPipe) -> OutputReader { pipe == .output ? output : error }

    /// Sends the action to the supervisor. If the socket is closed, the event loop will notice.
    func carryOut(_ action: RunStages.Action) {
        switch action {
        case .terminate: _ = gaia_control_send(control, GAIA_JOB_TERMINATE)
        case .kill: _ = gaia_control_send(control, GAIA_JOB_KILL)
        case .abandon: break
        }
    }

    /// The result of the run, from the supervisor's report.
    func result(_ report: gaia_job_report, _ end: ContinuousClock.Instant) -> Result<ProcessEnd, ProcessError> {
        guard report.step == Int32(GAIA_SPAWN_STEP_NONE.rawValue) else { return .failure(Self.failure(report)) }
        let cause: ProcessEnd.Cause? =
            switch gaia_job_limit(rawValue: report.limit) {
            case GAIA_JOB_LIMIT_PROCESSES: .processes
            case GAIA_JOB_LIMIT_MEMORY: .memory
            case GAIA_JOB_LIMIT_DEADLINE: .timeout
            default: stages.cause
            }
        // The lower seven bits contain the signal, and the next byte contains the exit code.
        let status = report.status
        return .success(
            ProcessEnd(
                status: status & 0x7F == 0 ? .exited((status >> 8) & 0xFF) : .signalled(status & 0x7F), cause: cause,
                output: output.captured, error: error.captured, duration: end - start,
                userTime: .microseconds(Int64(report.user_microseconds)),
                systemTime: .microseconds(Int64(report.system_microseconds)),
                residentBytesMax: Int(report.resident_kib_max) << 10, strayCount: Int(report.stray_count)))
    }

    private static func failure(_ report: gaia_job_report) -> ProcessError {
        let words =
            switch gaia_spawn_step(rawValue: UInt32(report.step)) {
            case GAIA_SPAWN_STEP_FORK: "fork"
            case GAIA_SPAWN_STEP_USER: "switch to its user"
            case GAIA_SPAWN_STEP_DIRECTORY: "enter its directory"
            case GAIA_SPAWN_STEP_DESCRIPTORS: "set up its descriptors"
            case GAIA_SPAWN_STEP_LIMITS: "set its limits"
            case GAIA_SPAWN_STEP_CONFINE: "confine it with Landlock or seccomp"
            case GAIA_SPAWN_STEP_USER_NAME: "mount its /etc/passwd"
            case GAIA_SPAWN_STEP_EXEC: "execute it"
            default: "prepare it"
            }
        return ProcessError(
            .notStarted(errno: report.error),
            "cannot start the program, failed to \(words): \(errorText(report.error)) (errno \(report.error))")
    }
}
