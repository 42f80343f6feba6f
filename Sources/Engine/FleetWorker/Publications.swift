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

    /// For a run whose outcome is in the ledger: see ``EndingAttempt``.
    package init(
        _ settled: SettledRun, finishedAt: String?, attempt: Int, _ waiters: [Waiter], worker: String, slow: Duration
    ) {
        let run = settled.run
        self = run.publication(
            of: settled.settlement, number: settled.attempt, took: run.ownership.age + (settled.ended - run.startedAt),
            finishedAt: finishedAt, attemptsUsed: attempt, waiters, worker: worker, slow: slow)
        settledRun = settled
    }

    /// Adds the trace context to every message.
    package mutating func setTraceparent(_ traceparent: String?) {
        required.setTraceparent(traceparent)
        bestEffort.setTraceparent(traceparent)
    }
}
