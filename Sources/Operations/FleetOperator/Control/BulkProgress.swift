import FleetModel
import PostgresClient

/// A job of a bulk retry's current wave.
struct RetriedJob: Sendable {
    /// As `SUBSYSTEM/KEY`.
    var name: String
    var state: JobState
    /// The database's time when we read the job.
    var now: PostgresTimestamp
    var retriedAt: PostgresTimestamp?
    /// Whether it waits in a step, or for other jobs.
    var isWaiting = false
    /// Nil unless it sleeps in a step.
    var sleepsUntil: PostgresTimestamp?
    /// Whether it is queued in a group that cannot go on without an operator.
    var isGroupBlocked = false

    private static let waitMicrosecondsMax: Int64 = 60_000_000

    /// Whether it still waits a minute after its retry, or will sleep for more than a minute.
    fileprivate var waitsLong: Bool {
        let moment = now.microsecondsSinceUnixEpoch
        if let sleepsUntil, sleepsUntil.microsecondsSinceUnixEpoch > moment + Self.waitMicrosecondsMax { return true }
        guard isWaiting, let retriedAt else { return false }
        return retriedAt.microsecondsSinceUnixEpoch < moment - Self.waitMicrosecondsMax
    }
}

/// How far a running bulk action has come. It decides what the action does next, and `gaia.bulk_advance` carries that out.
///
/// A retry runs its jobs in growing batches (waves), to test whether the cause of their failure is fixed. It starts a wave only when the
/// previous one has ended. The other verbs take full batches and do not wait. gaia.bulk_action explains the fields.
struct BulkProgress: Sendable {
    enum Verdict: Sendable {
        case passed
        case failed
        /// It is too early to tell.
        case busy
        /// The job tells us nothing about the cause.
        case unknown
    }

    struct Step: Sendable, Equatable {
        var state = BulkAction.State.running
        /// The jobs that stay in the wave.
        var busy: [String] = []
        /// The jobs that leave the wave because they have passed, or have failed.
        var passed = 0
        var failed: [String] = []
        /// How many jobs to act on now. Nil if no batch can start.
        var batchSize: Int?
    }

    static let batchMax = 625

    var verb: BulkAction.Verb
    var continues = false
    var jobs: Int
    var changed = 0
    var skipped = 0
    var passed = 0

    func step(after wave: [RetriedJob]) -> Step {
        var step = Step()
        for job in wave {
            switch verdict(on: job) {
            case .passed: step.passed += 1
            case .failed: step.failed.append(job.name)
            case .busy: step.busy.append(job.name)
            case .unknown: break
            }
        }
        if !step.failed.isEmpty && !continues {
            step.state = .failed
        } else if step.busy.isEmpty {
            let size = min(Self.batchMax, jobs - changed - skipped)
            // The waves grow as their jobs pass: 1, 5, 25 and so on. If the retry continues after failures, each retried job counts.
            let tested = continues ? changed : passed + step.passed
            step.batchSize = verb == .retry ? min(size, 1 + 4 * tested) : size
        }
        return step
    }

    func verdict(on job: RetriedJob) -> Verdict {
        switch job.state {
        case .succeeded: return .passed
        case .cancelled: return .unknown
        case .discarded, .indeterminate: return .failed
        case .running: return .busy
        case .retrying:
            // An attempt has failed. If no retried job has passed yet, we conclude that the cause is not fixed. Otherwise it can be bad
            // luck, so we wait for the job's next attempt, unless the action continues after failures anyway.
            return passed == 0 || continues ? .failed : .busy
        case .queued:
            // A job that we retry only in a later wave may be what blocks the group. So this wave must not wait for the group.
            return job.isGroupBlocked ? .unknown : .busy
        case .scheduled:
            // A job can wait for days in a step or for other jobs, and must not hold up the next wave.
            return job.waitsLong ? .passed : .busy
        }
    }
}
