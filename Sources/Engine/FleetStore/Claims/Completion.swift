import FleetModel
import PostgresClient

/// The end of one attempt. It is written only if the attempt's epoch and token still own the job.
package struct Completion: Sendable {
    package let identity: JobIdentity
    package let owner: WorkerEpoch
    package let token: Int64
    package let attempt: Int
    package private(set) var settlement: Settlement
    /// What to write instead if the ledger has no unfinished at-most-once step. A worker cannot know that: a write that it has given
    /// up on can still be committed.
    package private(set) var ifStepsFinished: Settlement?
    /// The server that has stored the jobs of this attempt, and the facts that decide what to write if the ledger has moved.
    private(set) var enqueued: (server: String, isRepeatable: Bool, isUndoing: Bool)?
    /// For its error, if the batch has the completions of several workers.
    package var workerName: String?
    /// Whether the worker hands the job back before its handler has begun. Such a job can still expire.
    package var isUnseen = false
    /// The ending that the ledger has taken over: see ``CompletionAnswer/deferred``. The settlement is `suspend` then.
    package private(set) var deferred: Settlement?
    private let hasSteps: Bool
    private let place: PostgresRowAddress?

    /// - Parameters:
    ///   - hasSteps: pass false only if no attempt of the job has written a step. That saves two statements.
    ///   - place: ``Ownership/place``.
    package init(
        identity: JobIdentity, owner: WorkerEpoch, token: Int64, attempt: Int, settlement: Settlement,
        ifStepsFinished: Settlement? = nil, hasSteps: Bool = true, place: PostgresRowAddress? = nil
    ) {
        (self.hasSteps, self.place) = (hasSteps, place)
        self.identity = identity
        self.owner = owner
        self.token = token
        self.attempt = attempt
        self.settlement = settlement
        self.ifStepsFinished = ifStepsFinished
    }

    mutating func assumeStepsFinished() { settlement = ifStepsFinished.take() ?? settlement }

    mutating func markDeferred() { (deferred, settlement) = (settlement, .suspend) }

    /// Whether it ends a job with steps, which may have to wait for its children or run its undos first.
    var canBeDeferred: Bool {
        guard hasSteps else { return false }
        switch settlement {
        case .succeed, .succeedWithoutOutput, .discard, .cancel: return true
        case .retry, .snooze, .suspend, .markIndeterminate, .handBack, .awaitLimit: return false
        }
    }

    var output: String? { if case .succeed(let output) = settlement { output } else { nil } }

    func error(worker: String) -> String? {
        settlement.errorDocument(attempt: attempt, worker: workerName ?? worker)
    }

    /// Makes a success count only if the ledger is still on the server that has stored the attempt's jobs: see `EnqueuedJobs`.
    /// Otherwise the job runs again, or waits for an operator. The same holds for an attempt that has undone a cancelled job.
    ///
    /// - Parameter server: nil if the attempt has enqueued no jobs.
    package mutating func requireJobs(enqueuedOn server: String?, isRepeatable: Bool, isUndoing: Bool) {
        enqueued = server.map { ($0, isRepeatable, isUndoing) }
    }

    /// Whether the ledger can write another settlement than this one.
    package var isConditional: Bool { ifStepsFinished != nil || enqueued != nil || canBeDeferred }

    /// The place of its job, if `SQL.succeed` is likely to store it.
    var placeOfPlainSuccess: PostgresRowAddress? {
        if case .succeed = settlement, !isConditional { place } else { nil }
    }

    /// Replaces the settlement if the attempt's jobs were stored on another server.
    mutating func assume(server: String) {
        guard let (known, isRepeatable, isUndoing) = enqueued, known != server else { return }
        func replacement(_ settlement: Settlement) -> Settlement {
            switch settlement {
            case .succeed, .succeedWithoutOutput: break
            case .cancel where isUndoing: break
            // Its jobs cannot start before a later attempt has enqueued them again.
            default: return settlement
            }
            let reason =
                "the database has restarted or failed over, and may have lost jobs that this attempt has enqueued"
            guard isRepeatable else {
                let advice = "the attempt has otherwise succeeded; enqueue the missing jobs, then resolve it"
                return .markIndeterminate(JobFailure(.unsafe, code: "workflow.lost", message: "\(reason); \(advice)"))
            }
            let failure = JobFailure(.transient, code: "workflow.lost", message: "\(reason); it runs again")
            return .retry(failure, delay: .zero, spendsAttempt: false)
        }
        (settlement, ifStepsFinished, enqueued) = (replacement(settlement), ifStepsFinished.map(replacement), nil)
    }
}

/// The result of a completion.
package enum CompletionAnswer: Sendable, Equatable {
    /// Written. `waiters` are repeats that also get the result; only a final state has any.
    case settled(finishedAt: PostgresTimestamp?, attempt: Int, waiters: [Waiter])
    /// The job must wait for its children or run its undos before it ends. The leader ends it later, and publishes its result.
    case deferred
    /// The token no longer owns the job, so the outcome is ignored.
    case fenced
}
