import AMQPClient
import FleetModel
import FleetStore

/// One attempt of a job. It is a class, because it is passed around a lot and copies would be expensive.
package final class Run: Sendable {
    /// Counts the runs of this worker.
    package let number: UInt64
    package let arrival: Arrival
    package let ownership: Ownership
    package let owner: WorkerEpoch
    /// When the job was claimed, and when its handler is cancelled.
    package let startedAt, expiry: ContinuousClock.Instant
    /// What ends at `expiry`: the time limit of the job's type, or the job's deadline.
    let expiryKind: Interruption
    /// The task in which the handler runs.
    package let handler = HandlerTask()

    fileprivate init(
        _ number: UInt64, _ arrival: Arrival, _ ownership: Ownership, _ owner: WorkerEpoch,
        at now: ContinuousClock.Instant
    ) {
        (self.number, self.arrival, self.ownership, self.owner, startedAt) = (number, arrival, ownership, owner, now)
        let timeout = arrival.definition.timeout
        let isShort = ownership.remaining.map { $0 < timeout } ?? false
        expiry = now + min(timeout, ownership.remaining ?? timeout)
        expiryKind = isShort ? .deadline : .timeout
    }

    package var identity: JobIdentity { arrival.identity }
}

/// The jobs that a worker owns, from the claim until the ledger has stored the outcome.
package struct RunningJobs: Sendable {
    package struct Entry: Sendable {
        package let run: Run
        /// The delivery to acknowledge. It changes if the connection was lost and the broker redelivered the message. Nil if the
        /// message was already returned to the broker, or the ledger has taken its place.
        var tag: DeliveryTag?
        /// Whether the ledger has the only copy of the job: it was picked from the backlog, or its message was acknowledged.
        var isOnlyInLedger = false
        package var interruption: Interruption?
        /// Whether its steps with an undo can still delay the interruption.
        var hasGrace = false
        var interruptedAt: ContinuousClock.Instant?
        /// Whether its handler has ended. Its outcome waits to be written to the ledger.
        package var isSettled = false
    }

    package private(set) var entries: [JobIdentity: Entry] = [:]
    private var lastRun: UInt64 = 0

    package var isEmpty: Bool { entries.isEmpty }
    /// The number of jobs whose outcome is not decided yet.
    package var active: Int { entries.values.count { !$0.isSettled } }
    var activeRuns: [Run] { entries.values.filter { !$0.isSettled }.map(\.run) }

    /// The number of handlers that an earlier epoch has started, and that still run.
    func formerHandlers(_ owner: WorkerEpoch?) -> Int {
        entries.values.count { !$0.isSettled && $0.run.owner != owner }
    }

    /// Adds a claimed job.
    mutating func begin(
        _ arrival: Arrival, _ ownership: Ownership, _ owner: WorkerEpoch, at now: ContinuousClock.Instant
    ) -> Run {
        lastRun += 1
        let run = Run(lastRun, arrival, ownership, owner, at: now)
        let previous = entries.updateValue(
            Entry(run: run, tag: arrival.tag, isOnlyInLedger: arrival.tag.backlog != nil), forKey: arrival.identity)
        precondition(previous == nil, "a job was claimed while it ran here: \(arrival.identity)")
        return run
    }

    package enum LocalMatch: Sendable {
        case none
        /// This is the redelivery of a job that runs here. It has replaced the delivery that was lost with the connection.
        case adopted
        /// This is another message with the key of a job that runs here.
        case duplicate
    }

    /// Checks whether a job with this key already runs here.
    mutating func match(_ arrival: Arrival) -> LocalMatch {
        guard let index = entries.index(forKey: arrival.identity) else { return .none }
        let entry = entries.values[index]
        let first = entry.run.arrival
        if arrival.tag.canReplace(entry.tag), arrival.delivery.redelivered,
            ExactText(first.payload) == ExactText(arrival.payload), first.job.type == arrival.job.type,
            // A repeat that another worker returned is also marked as redelivered. But it expects its own reply.
            first.job.replyTo.map(ExactText.init) == arrival.job.replyTo.map(ExactText.init),
            first.job.correlationID.map(ExactText.init) == arrival.job.correlationID.map(ExactText.init)
        {
            entries.values[index].tag = arrival.tag
            return .adopted
        }
        return .duplicate
    }

    /// Makes sure that a job is settled only once.
    ///
    /// - Returns: nil if the job is already settled.
    mutating func beginSettling(_ run: Run) -> Entry? {
        guard let index = entries.index(forKey: run.identity), entries.values[index].run === run,
            !entries.values[index].isSettled
        else { return nil }
        entries.values[index].isSettled = true
        return entries.values[index]
    }

    /// Removes the delivery of a job, to return the message before the outcome is written. A picked job keeps its delivery: the
    /// leader returns that when the epoch has ended.
    mutating func takeTag(of identity: JobIdentity) -> AMQPDeliveryTag? {
        guard let tag = entries[identity]?.tag?.message else { return nil }
        entries[identity]?.tag = nil
        return tag
    }

    /// Removes the delivery of a job, to acknowledge it while the job runs.
    mutating func handOver(_ identity: JobIdentity) -> AMQPDeliveryTag? {
        guard let tag = takeTag(of: identity) else { return nil }
        entries[identity]?.isOnlyInLedger = true
        return tag
    }

    /// Returns true once for a job that only the ledger has. The caller must then publish its message again.
    mutating func takeBack(_ run: Run) -> Bool {
        guard let entry = entries[run.identity], entry.run === run, entry.isOnlyInLedger else { return false }
        entries[run.identity]?.isOnlyInLedger = false
        return true
    }

    /// The jobs that were claimed before `time`, and whose handlers still run while their messages are unacknowledged.
    func withMessages(claimedBefore time: ContinuousClock.Instant) -> [Run] {
        entries.values.filter { $0.run.startedAt <= time && !$0.isSettled && $0.tag?.message != nil }.map(\.run).inOrder
    }

    /// Removes the deliveries of all jobs whose outcomes are decided but not written yet.
    mutating func takeSettledTags() -> [AMQPDeliveryTag] {
        entries.values.filter(\.isSettled).map(\.run).inOrder.compactMap { takeTag(of: $0.identity) }
    }

    /// Removes a job after the ledger has stored or rejected its outcome.
    ///
    /// - Returns: the delivery to settle. It may have changed since the job was claimed.
    mutating func remove(_ run: Run) -> DeliveryTag? {
        guard let index = entries.index(forKey: run.identity), entries.values[index].run === run else { return nil }
        return entries.remove(at: index).value.tag
    }

    // MARK: Interrupting

    /// The jobs whose time is over.
    func expired(at now: ContinuousClock.Instant) -> [Run] { entries.values.filter { $0.run.expiry <= now }.map(\.run) }

    /// The jobs whose handlers were cancelled at least `Interruption.grace` ago, and still run.
    package func notStopping(at now: ContinuousClock.Instant) -> [Run] {
        let runs: [Run] = entries.values.compactMap { entry in
            guard !entry.isSettled, let since = entry.interruptedAt else { return nil }
            return now - since >= Interruption.grace ? entry.run : nil
        }
        return runs.inOrder
    }

    /// Jobs that are already interrupted keep their reason. But a reason without a grace ends the grace of an earlier one.
    ///
    /// - Returns: the jobs whose handlers must be cancelled now.
    mutating func interrupt(_ runs: [Run], because why: (Run) -> Interruption, at now: ContinuousClock.Instant) -> [Run]
    {
        var interrupted: [Run] = []
        for run in runs {
            guard let entry = entries[run.identity], entry.run === run, !entry.isSettled else { continue }
            let reason = why(run)
            guard entry.interruption == nil || entry.hasGrace && !reason.isGraceful else { continue }
            entries[run.identity]?.interruption = entry.interruption ?? reason
            entries[run.identity]?.interruptedAt = entry.interruptedAt ?? now
            entries[run.identity]?.hasGrace = reason.isGraceful
            interrupted.append(run)
        }
        return interrupted.inOrder
    }
}

extension [Run] {
    /// In the order in which the runs began. A dictionary has none.
    fileprivate var inOrder: [Run] { count < 2 ? self : sorted { $0.number < $1.number } }
}
