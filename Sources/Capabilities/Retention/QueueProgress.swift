import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import PostgresClient

/// Finds out for retention how far each job queue has been read.
///
/// As in `QueueComparison`, a marker and the workers' reports show that the earlier messages have left a queue. A worker can still
/// hold some of them. Then we wait until it must have stored them, and send a second marker in case it has returned them instead.
actor QueueProgress {
    private struct Reading {
        var readUntil: ContinuousClock.Instant?
        /// When we began to wait for a marker, by our clock and by that of the database.
        var asked: (at: ContinuousClock.Instant, time: PostgresTimestamp)?
        /// The messages from before `until` had left the queue at `seenAt`, but a worker held some.
        var held: (until: ContinuousClock.Instant, seenAt: ContinuousClock.Instant)?

        mutating func notePassed(isHeld: Bool) {
            guard let askedAt = exchange(&asked, with: nil)?.at else { return }
            guard isHeld else { return (readUntil, held) = (askedAt, nil) }
            if let held {
                guard askedAt - held.seenAt >= QueueProgress.holdingMax else { return }
                readUntil = held.until
            }
            held = (askedAt, .now)
        }
    }

    /// A worker moves a message to the backlog after a minute without a slot.
    private static let holdingMax: Duration = .seconds(120)
    /// How long a round waits for the queues. A marker that takes longer counts in a later round.
    private static let patience: Duration = .seconds(5)
    private static let pollPause: Duration = .milliseconds(250)
    /// The time that dispatchers get to pass on the messages that they hold.
    private static let settlingTime: Duration = .seconds(3)

    private let context: DutyContext
    private var readings: [String: Reading] = [:]
    /// The queues that dispatchers read. Jobs collect there during an outage, so we must see each of them empty once after it.
    private var undrained = QueueProgress.ownQueues
    /// The subsystems whose queue was missing. Their jobs can be in `gaia.unroutable` until we have seen that empty.
    private var rerouted: Set<String> = []
    private var term: Int64?
    private static let ownQueues: Set = [
        FleetBroker.enqueueQueue, FleetBroker.orderedQueue, FleetBroker.unroutableQueue,
    ]

    init(_ context: DutyContext) { self.context = context }

    /// - Parameter isNeeded: whether to ask the broker. Otherwise this returns what we know already.
    func lags(term: Int64, isNeeded: Bool) async throws -> QueueLags {
        if exchange(&self.term, with: term) != term { (readings, undrained) = ([:], Self.ownQueues) }
        let subsystems = try await context.store.knownSubsystems()
        readings = Dictionary(uniqueKeysWithValues: subsystems.map { ($0, readings[$0] ?? Reading()) })
        if isNeeded {
            do {
                try await AMQPSession.withConnection(context.configuration.watchedAMQP) { @Sendable in
                    try await self.read($0)
                }
            } catch let error as AMQPError {
                undrained = Self.ownQueues
                context.logger.warning("retention keeps old keys, because it cannot check the queues: \(error)")
            }
        }
        var lags = QueueLags()
        lags.readUntil = readings.compactMapValues(\.readUntil)
        lags.unread = Set(subsystems).subtracting(lags.readUntil.keys)
        return lags
    }

    private func read(_ session: AMQPSession) async throws {
        guard try await drainOwnQueues(session) else { return }
        guard try await followReroutedJobs(session) else { return }
        let now = (at: ContinuousClock.now, time: try await context.store.now())
        var served: Set<String> = []
        for subsystem in readings.keys.sorted() {
            let queue = FleetBroker.jobsQueue(subsystem)
            guard !rerouted.contains(subsystem), let status = try await session.queueStatus(queue),
                status.messages == 0 || status.consumers > 0
            else {
                readings[subsystem] = Reading()
                continue
            }
            // A later time means that the database's clock was set back.
            let earlier = readings[subsystem]?.asked.flatMap { $0.time <= now.time ? $0 : nil }
            readings[subsystem]?.asked = earlier ?? now
            _ = try await context.mark(queue, of: subsystem, session)
            served.insert(subsystem)
        }
        let end = ContinuousClock.now + Self.patience
        while true {
            try await context.store.confirmMarkers()
            let times = readings.compactMapValues(\.asked?.time)
            for (subsystem, isHeld) in try await context.store.checkedQueues(since: times) {
                readings[subsystem]?.notePassed(isHeld: isHeld)
                served.remove(subsystem)
            }
            if served.isEmpty || end <= .now { return }
            try await Task.sleep(for: Self.pollPause)
        }
    }

    /// The jobs of a missing queue wait in `gaia.unroutable`. When the queue is back, they return slowly, and a marker overtakes them.
    ///
    /// - Returns: false if jobs are returning, and they can be of any subsystem.
    private func followReroutedJobs(_ session: AMQPSession) async throws -> Bool {
        var missing: Set<String> = []
        for subsystem in readings.keys.sorted() {
            let status = try await session.queueStatus(FleetBroker.jobsQueue(subsystem))
            if status == nil { missing.insert(subsystem) }
        }
        rerouted.formUnion(missing)
        let waiting = try await session.queueStatus(FleetBroker.unroutableQueue)?.messages ?? 0
        // A queue can have been missing between two rounds, or under an earlier leader.
        if waiting > 0 { return !missing.isEmpty }
        if rerouted != missing { try await Task.sleep(for: Self.settlingTime) }
        rerouted = missing
        return true
    }

    /// - Returns: whether the jobs that had collected in the dispatchers' queues have reached the ledger or their job queues.
    private func drainOwnQueues(_ session: AMQPSession) async throws -> Bool {
        if undrained.isEmpty { return true }
        let end = ContinuousClock.now + Self.patience
        while true {
            let isLast = end <= .now
            for queue in undrained {
                let status = try await session.queueStatus(queue)
                // One missing queue can keep gaia.unroutable full, and must not stop the retention of other subsystems.
                if status?.messages ?? 0 == 0 || isLast && queue == FleetBroker.unroutableQueue {
                    undrained.remove(queue)
                }
            }
            if undrained.isEmpty { break }
            if isLast { return false }
            try await Task.sleep(for: Self.pollPause)
        }
        try await Task.sleep(for: Self.settlingTime)
        return true
    }
}
