import FleetModel
import FleetStore

/// An attempt that ends, on this worker or on a remote one. Both take the same steps:
///
/// ```
///  outcome ──decide──▶ Completion ──FleetStore.complete──▶ Publication ──confirmed──▶ settle the delivery
/// ```
package protocol EndingAttempt {
    var identity: JobIdentity { get }
    var job: Job { get }
    var owner: WorkerEpoch { get }
    var ownership: Ownership { get }
    var isRepeatable: Bool { get }
    /// The server that has stored the jobs that the attempt has enqueued; nil if it has enqueued none.
    var enqueuedOn: String? { get }
    /// Whether this attempt or an earlier one may have written a step. Then the ledger can defer the job's end.
    var hasSteps: Bool { get }
}

extension EndingAttempt {
    /// Decides what to record: success, a retry, a discarded job.
    ///
    /// - Parameters:
    ///   - number, age: the number of the attempt and the age of the job, as they count for retries.
    ///   - retry: the policy of the job's type. The job's own backoff and `ageMax` are applied to it.
    ///   - mayHaveOpenStep: whether a step that must not be repeated may have begun without a result. Only the ledger can tell, so
    ///     the completion then also has the settlement for the other case.
    ///   - outcome: how the attempt has ended. If its argument is true, all steps count as finished.
    package func decide(
        number: Int, age: Duration, retry: RetryPolicy, ageMax: Duration, mayHaveOpenStep: Bool,
        using random: inout some RandomNumberGenerator, _ outcome: (_ areStepsFinished: Bool) -> Outcome
    ) -> Completion {
        let policy = retry.applied(to: job, ageMax: ageMax)
        func settle(areStepsFinished: Bool) -> Settlement {
            Settlement(
                outcome(areStepsFinished), attempt: number, attemptsMax: ownership.attemptsMax, age: age,
                policy: policy,
                using: &random)
        }
        let settlement = settle(areStepsFinished: false)
        let otherwise = mayHaveOpenStep && settlement.state == .indeterminate ? settle(areStepsFinished: true) : nil
        return completion(settlement, number: number, ifStepsFinished: otherwise)
    }

    func completion(_ settlement: Settlement, number: Int, ifStepsFinished: Settlement? = nil) -> Completion {
        var completion = Completion(
            identity: identity, owner: owner, token: ownership.token, attempt: number, settlement: settlement,
            ifStepsFinished: ifStepsFinished, hasSteps: hasSteps, place: ownership.place)
        completion.requireJobs(
            enqueuedOn: enqueuedOn, isRepeatable: isRepeatable, isUndoing: ownership.undoReason != nil)
        return completion
    }

    /// The settlement that metrics and logs report for a completion that was written.
    ///
    /// If the ledger has deferred an ending, no worker sees the job end. So the attempt that has decided the end reports it, and
    /// an alert about discarded jobs does not miss this one. The replay that runs the undos does not report it again.
    package func reported(_ completion: Completion) -> Settlement {
        guard let deferred = completion.deferred, ownership.undoReason == nil else { return completion.settlement }
        return deferred
    }

    /// The messages to publish when the ledger has stored a settlement.
    ///
    /// - Parameters:
    ///   - number: the number of this attempt.
    ///   - finishedAt: nil if the job has not ended, such as before a retry.
    ///   - attemptsUsed: by the job, for its result.
    ///   - slow: a job with a subject that took longer causes a `SubjectEvent` of the kind `slow`.
    package func publication(
        of settlement: Settlement, number: Int, took: Duration, finishedAt: String?, attemptsUsed: Int,
        _ waiters: [Waiter],
        worker: String, slow: Duration
    ) -> Publication {
        var publication = Publication()
        let job = job
        guard settlement.state.isFinal else {
            publication.bestEffort = settlement.events(job, attempt: number, worker: worker, took: took, slow: slow)
            return publication
        }
        var output: String?
        if case .succeed(let value) = settlement { output = value }
        let result = JobResult(
            identity: identity, type: job.type.name, state: settlement.state, attempt: attemptsUsed,
            finishedAt: finishedAt ?? "", output: output,
            // As in `gaia.result_error`, the traceback stays in the ledger.
            error: settlement.failure?.with(traceback: nil).document(attempt: number, worker: worker)
                ?? settlement.errorDocument(attempt: number, worker: worker))
        publication.bestEffort = settlement.events(
            job, attempt: number, worker: worker, took: took, slow: slow, result: result)
        publication.answer(with: result, replyTo: job.replyTo, correlationID: job.correlationID, waiters: waiters)
        return publication
    }
}

extension Run: EndingAttempt {
    package var job: Job { arrival.job }
    package var isRepeatable: Bool { arrival.run.isRepeatable }
    package var enqueuedOn: String? { handler.enqueuedOn.withLock(\.self) }
    package var hasSteps: Bool { ownership.hasSteps || handler.steps.withLock(\.self)?.hasWritten == true }
}
