import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// The messages to publish when a job has ended.
extension Publication {
    /// Adds the result event, the reply to this delivery, and the replies to repeats that wait.
    package mutating func answer(with result: JobResult, replyTo: String?, correlationID: String?, waiters: [Waiter]) {
        job = result.identity
        required.append(result.message(correlationID: correlationID))
        var answered: Set<Waiter> = []
        if let replyTo {
            required.append(result.reply(to: replyTo, correlationID: correlationID))
            answered.insert(
                Waiter(
                    identity: result.identity, replyTo: replyTo, correlationID: correlationID ?? result.identity.key))
        }
        for waiter in waiters where answered.insert(waiter).inserted {
            guard let replyTo = waiter.replyTo else { continue }
            required.append(result.reply(to: replyTo, correlationID: waiter.correlationID))
        }
        self.waiters = waiters
    }

    /// For deliveries of jobs that had already finished: the stored result, with replies to all waiters.
    package static func answers(to finished: [FinishedDelivery], _ waiters: [Waiter]) -> [Publication] {
        var waiters = Dictionary(grouping: waiters, by: \.identity)
        return finished.map { finished in
            var publication = Publication()
            publication.settle(finished.arrival.tag)
            let job = finished.arrival.job
            if finished.isNew { publication.bestEffort = finished.result.events(of: job) }
            publication.answer(
                with: finished.result, replyTo: job.replyTo, correlationID: job.correlationID,
                waiters: waiters.removeValue(forKey: finished.result.identity) ?? [])
            publication.setTraceparent(job.traceparent)
            return publication
        }
    }

    /// For a message that cannot be run: moves it to `gaia.dead` with the reason, and tells the sender.
    package init(_ refusal: RejectedDelivery, worker: String, frameMax: Int) {
        self.init()
        let (delivery, rejection) = (refusal.delivery, refusal.rejection)
        acknowledge = delivery.tag
        bestEffort = rejection.notices(delivery, worker: worker)
        isDeadLetter = true
        // The body was too large to be read into memory, so only the broker can move it.
        isFlawed = delivery.flaws.contains(.oversize)
        if !isFlawed { required = [rejection.deadLetter(delivery, worker: worker, frameMax: frameMax)] }
    }

    /// For an attempt whose outcome is in the ledger.
    ///
    /// - Parameters:
    ///   - finishedAt: nil if the job has not ended, such as before a retry.
    ///   - slow: a job with a subject that took longer causes a `SubjectEvent` of the kind `slow`.
    package init(
        _ settled: SettledRun, finishedAt: String?, attempt: Int, _ waiters: [Waiter], worker: String, slow: Duration
    ) {
        let ownership = settled.run.ownership
        self.init(
            settled.settlement, of: settled.run.arrival.job, ran: settled.attempt,
            took: ownership.age + (settled.ended - settled.run.startedAt),
            finishedAt: finishedAt, attempt: attempt, waiters, worker: worker, slow: slow)
        self.settledRun = settled
    }

    /// The same for any attempt, also that of a remote worker.
    ///
    /// - Parameters:
    ///   - ran: the number of the attempt that has ended.
    ///   - attempt: the attempts that the job has used.
    package init(
        _ settlement: Settlement, of job: Job, ran: Int, took: Duration, finishedAt: String?, attempt: Int,
        _ waiters: [Waiter], worker: String, slow: Duration
    ) {
        self.init()
        guard settlement.state.isFinal else {
            bestEffort = settlement.events(job, attempt: ran, worker: worker, took: took, slow: slow)
            return
        }
        var output: String?
        if case .succeed(let value) = settlement { output = value }
        let result = JobResult(
            identity: job.identity, type: job.type.name, state: settlement.state, attempt: attempt,
            finishedAt: finishedAt ?? "", output: output,
            error: settlement.failure?.document(attempt: ran, worker: worker))
        bestEffort = settlement.events(
            job, attempt: ran, worker: worker, took: took, slow: slow, result: result)
        answer(with: result, replyTo: job.replyTo, correlationID: job.correlationID, waiters: waiters)
    }

    /// Adds the trace context to every message.
    package mutating func setTraceparent(_ traceparent: String?) {
        required.setTraceparent(traceparent)
        bestEffort.setTraceparent(traceparent)
    }
}
