import AMQPClient
import FleetBroker
import FleetStore

/// Lets the ledger take over messages that would stay unacknowledged for long.
///
/// A quorum queue cannot truncate its log beyond its oldest unacknowledged message. So beside one job that runs for an hour, the
/// broker's disk would keep all messages of that hour.
///
/// | the message | after | the ledger gets |
/// |---|---|---|
/// | of a claimed job | ``WorkerCore/Settings/handOver`` | a recheck, as for a repeat. If this worker dies, the leader publishes the job |
/// | that waits here for a slot | six times as long | the job, in the backlog. Any worker can pick it |
///
/// A restore can then lose the only copy of a running job. So the worker publishes the message again if the ledger does not take the
/// job's outcome. In case the worker dies too, it also leaves a ``LongJobNote`` in the broker.
struct HandOver: Sendable {
    /// Whether a request waits for its answer.
    var isAsking = false
    /// When to look for such messages again.
    var dueAt: ContinuousClock.Instant
    /// The pause after the last request, which doubles with each failure in a row, and when it ends. Nil after a success.
    var backoff: (pause: Duration, until: ContinuousClock.Instant)?
    /// When each message that waits for a slot was first seen waiting.
    var waitingSince: [DeliveryTag: ContinuousClock.Instant] = [:]
    /// The messages of suspects that were acknowledged before their jobs began to run.
    var acknowledged: Set<DeliveryTag> = []
}

extension WorkerCore {
    mutating func handOverMessages() {
        guard now >= handOver.dueAt, let owner = lease.owner, !database.isUnreachable else { return }
        handOver.dueAt = now + settings.handOver / 10
        if canClaim { storeWaitingMessages() }
        if handOver.isAsking { return }
        if let backoff = handOver.backoff, now < backoff.until { return }
        let longAgo = now - settings.handOver
        let suspects = claiming.suspects.items.filter { $0.claimedAt <= longAgo }.map(\.arrival)
            .filter { $0.tag.message != nil && !handOver.acknowledged.contains($0.tag) }
        let arrivals = running.withMessages(claimedBefore: longAgo).map(\.arrival) + suspects
        guard !arrivals.isEmpty else {
            handOver.backoff = nil
            return
        }
        handOver.isAsking = true
        ask(.handOver(Array(arrivals.prefix(BatchLimit.claim)), owner))
    }

    private mutating func storeWaitingMessages() {
        let before = handOver.waitingSince
        let since = Dictionary(intake.all.map { [now] in ($0.tag, before[$0.tag] ?? now) }) { first, _ in first }
        let longAgo = now - settings.handOver * 6
        handOver.waitingSince = since
        claiming.stores.add(contentsOf: intake.removeMessages { since[$0.tag].map { $0 <= longAgo } ?? false })
    }

    /// Acknowledges the messages for which the ledger has a recheck now. If a job has ended meanwhile, its message is settled as usual.
    mutating func handedOver(_ arrivals: [Arrival], _ answers: [ClaimAnswer]) {
        var tags: [AMQPDeliveryTag] = []
        for case (let arrival, .parked) in zip(arrivals, answers) {
            if let entry = running.entries[arrival.identity], entry.run.arrival === arrival {
                if !entry.isSettled, let tag = running.handOver(arrival.identity) { tags.append(tag) }
            } else if claiming.suspects.items.contains(where: { $0.arrival === arrival }), let tag = arrival.tag.message
            {
                handOver.acknowledged.insert(arrival.tag)
                tags.append(tag)
            }
        }
        if tags.isEmpty { return handOverFailed() }
        handOver.isAsking = false
        handOver.backoff = nil
        actions.append(.acknowledge(tags))
    }

    /// A later look finds the same messages again. An application can lock a job's row for hours, so the pause until then grows.
    mutating func handOverFailed() {
        let pause = min(handOver.backoff.map { $0.pause * 2 } ?? settings.handOver / 10, settings.handOver)
        handOver.isAsking = false
        handOver.backoff = (pause, now + pause)
    }

    /// Publishes the messages of those long jobs again that only the ledger has. If the ledger still has a job, its message is only a repeat.
    mutating func returnMessages(of runs: [Run]) {
        for run in runs where now - run.startedAt >= settings.handOver && running.takeBack(run) {
            guard let message = run.arrival.repeated else { continue }
            var publication = Publication()
            publication.required = [message]
            publishing.add([publication])
        }
    }

    /// Adds a claimed job to the running ones, without its message if that was acknowledged.
    mutating func addRun(_ arrival: Arrival, _ ownership: Ownership, _ owner: WorkerEpoch) -> Run {
        let run = running.begin(arrival, ownership, owner, at: now)
        if ownership.isSuspect, handOver.acknowledged.remove(arrival.tag) != nil {
            _ = running.handOver(arrival.identity)
        }
        return run
    }
}
