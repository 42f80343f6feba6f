import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// A message or a picked job that no handler can run, with the reason.
package struct RejectedDelivery: Sendable {
    package let delivery: AMQPDelivery
    package let rejection: Rejection
    package let tag: DeliveryTag
    /// How long a picked job has been in the backlog.
    var age = Duration.zero
    let rejectedAt = ContinuousClock.now

    package init(_ delivery: AMQPDelivery, _ rejection: Rejection, tag: DeliveryTag? = nil) {
        (self.delivery, self.rejection, self.tag) = (delivery, rejection, tag ?? .message(delivery.tag))
    }

    package init(_ taken: TakenJob, _ rejection: Rejection) {
        self.init(AMQPDelivery(describing: taken.job), rejection, tag: .backlog(taken.delivery))
        age = taken.age
    }
}

/// An attempt that has ended, and the settlement to write to the ledger. It is a class, because copies would be expensive.
package final class SettledRun: Sendable {
    package let run: Run
    package let ended: ContinuousClock.Instant
    package let settlement: Settlement
    /// See `Completion.ifStepsFinished`.
    let ifStepsFinished: Settlement?
    /// The number of the attempt. It is 1 if the attempt has ended a step.
    let attempt: Int

    init(run: Run, ended: ContinuousClock.Instant, settlement: Settlement, ifStepsFinished: Settlement? = nil) {
        let steps = run.handler.steps.withLock(\.self)
        attempt = steps?.stepEndedAt == nil ? run.ownership.attempt : 1
        self.ifStepsFinished = ifStepsFinished
        (self.run, self.ended, self.settlement) = (run, ended, settlement)
    }

    package var completion: Completion {
        var completion = Completion(
            identity: run.identity, owner: run.owner, token: run.ownership.token, attempt: attempt,
            settlement: settlement, ifStepsFinished: ifStepsFinished)
        completion.requireJobs(
            enqueuedOn: run.handler.enqueuedOn.withLock(\.self), isRepeatable: run.arrival.run.isRepeatable,
            isUndoing: run.ownership.undoReason != nil)
        return completion
    }
}

/// What to do after the ledger has processed a settlement.
package struct CompletionResult: Sendable {
    package let run: Run
    /// Publish this, then acknowledge the delivery. Nil returns the message to the broker: another worker should run the job, or
    /// already owns it.
    package let publication: Publication?
    /// Whether the ledger has rejected the outcome. Another claim owns the job, or the ledger has lost it.
    package let isFenced: Bool

    package init(_ run: Run, _ publication: Publication?, isFenced: Bool = false) {
        (self.run, self.publication, self.isFenced) = (run, publication, isFenced)
    }
}

/// From the end of a handler to the commit in the ledger.
extension WorkerCore {
    /// Decides what to record for an outcome: success, a retry, a discarded job.
    mutating func settle(_ run: Run, _ outcome: Outcome) {
        guard let entry = running.beginSettling(run) else { return }
        let arrival = run.arrival
        let policy = arrival.definition.retry.applied(to: arrival.job, ageMax: settings.retryAgeMax)
        let timeout = arrival.definition.timeout
        let steps = run.handler.steps.withLock(\.self)
        var (attempt, age) = (run.ownership.attempt, run.ownership.age)
        if let stepEndedAt = steps?.stepEndedAt { (attempt, age) = (1, max(.zero, now - stepEndedAt)) }
        func decide(isFinished: Bool) -> Settlement {
            Settlement(
                steps?.end(
                    outcome, after: entry.interruption, timeout: timeout, isFinished: isFinished,
                    undoReason: run.ownership.undoReason)
                    ?? outcome.after(entry.interruption, timeout: timeout),
                attempt: attempt, attemptsMax: run.ownership.attemptsMax, age: age,
                policy: policy, using: &random)
        }
        let settlement = decide(isFinished: false)
        let otherwise = steps != nil && settlement.state == .indeterminate ? decide(isFinished: true) : nil
        settledRuns.add(SettledRun(run: run, ended: now, settlement: settlement, ifStepsFinished: otherwise))
        // This epoch has ended or is about to. Another worker can run the job as soon as it gets the message.
        if case .handBack = settlement, run.owner != lease.owner, let tag = running.takeTag(of: run.identity) {
            actions.append(.requeue([tag]))
        }
    }

    /// The ledger has stored these outcomes, or rejected them because another claim owns the job.
    ///
    /// Crash table: "during the completion's COMMIT". The delivery is not acknowledged yet. If the worker dies, the next delivery
    /// finds the job finished, or runs it.
    mutating func completed(_ batch: [CompletionResult]) {
        var back: [DeliveryTag] = []
        var publications: [Publication] = []
        publications.reserveCapacity(batch.count)
        for completed in batch {
            if completed.isFenced { returnMessages(of: [completed.run]) }
            let tag = running.remove(completed.run)
            if var publication = completed.publication {
                publication.settle(tag)
                publications.append(publication)
            } else if let tag {
                back.append(tag)
            }
        }
        requeue(back)
        publishing.add(publications)
    }

    /// The ledger cannot store this outcome, so the job is discarded. If that cannot be stored either, the message goes to
    /// `gaia.dead`. Otherwise it would stay here, or be redelivered, forever.
    mutating func unstorable(_ settled: SettledRun, _ reason: String) {
        let run = settled.run
        // A long job has no message to dead-letter, so its failure is first replaced by one that can be stored.
        if case .discard(let failure) = settled.settlement,
            running.entries[run.identity]?.tag != nil || failure.code == "output.unstorable"
        {
            guard let tag = running.remove(run) else { return }
            var delivery = run.arrival.whole
            delivery.tag = tag.message ?? delivery.tag
            let why = "the outcome of this job cannot be stored in the ledger: \(reason)"
            refusals.add(RejectedDelivery(delivery, Rejection(.malformed, why), tag: tag))
        } else {
            let failure = JobFailure(.permanent, code: "output.unstorable", message: reason)
            settledRuns.add(SettledRun(run: run, ended: settled.ended, settlement: .discard(failure)))
        }
    }
}
