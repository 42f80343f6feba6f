import FleetDuties
import FleetModel
import FleetStore
import Logging
import PostgresClient

/// Ends the epochs of dead workers, so that others can claim their jobs, and publishes jobs that were parked because a dead
/// worker owned them.
actor RescueDuty {
    private let context: DutyContext
    private var watch: WorkerWatch
    private var term: Int64 = 0

    init(_ context: DutyContext) {
        self.context = context
        watch = WorkerWatch(grace: context.configuration.grace, interval: context.configuration.poll)
    }

    func round(term: Int64) async throws -> Duration {
        let (store, record, logger) = (context.store, context.record, context.logger)
        // This dispatcher has not watched the workers since its last term.
        if exchange(&self.term, with: term) != term { watch.interrupted() }
        watch.grace =
            context.configuration.shared.fleetWide.number("dispatcher.grace_ms").map { .milliseconds($0) }
            ?? watch.grace
        let signs: [WorkerLiveness]
        do {
            signs = try await store.workerLiveness()
        } catch {
            watch.interrupted()
            throw error
        }
        let gone = watch.deadWorkers(signs, at: .now)
        // A worker can die between an outcome and its events. We note that first, because this leader can die too.
        if !gone.isEmpty { await store.noteLostEvents(logger: logger) }
        for (worker, isSilent) in gone {
            do {
                let renewal = isSilent ? worker.renewedAt : nil
                guard try await store.endEpoch(of: worker.owner, since: renewal, term: term) else { continue }
            } catch  where DatabaseFault.isLocal(error) {
                // The jobs of other workers must not wait for this one.
                logger.error("the epoch of worker \(worker.name) cannot be ended: \(error)")
                continue
            }
            context.epochEnded.notify()
            record.count(.workersEnded, 1)
            let reason = isSilent ? "its lease expired" : "its process ended"
            logger.notice("worker \(worker.name) is gone, \(reason): ending its epoch \(worker.owner.epoch)")
        }
        let orphans = try await store.releaseOrphans(term: term)
        record.count(.rescued, orphans)
        if orphans > 0 {
            logger.notice("\(orphans) parked jobs of dead workers will be published")
            context.jobsDue.notify()
        }
        try await store.postponeRechecks(term: term)
        return context.configuration.poll
    }
}

/// Decides which workers are dead. Only the leader's own monotonic clock counts, so setting a clock never takes a job from a
/// living worker.
///
/// A worker whose liveness lock is free has a grace period to take it again. A worker that does not renew its lease is dead when
/// a whole lease has passed since the leader first saw its last renewal. The worker counts from before it sent that renewal, so
/// it has cancelled its jobs by then. If the leader could not watch for a while, for example because the database was down, each
/// worker gets a third of its lease to renew.
package struct WorkerWatch: Sendable {
    private struct Observation {
        let renewedAt: PostgresTimestamp
        /// When the leader first saw this renewal.
        var since: ContinuousClock.Instant
        /// Since when its lock has been free.
        var freeSince: ContinuousClock.Instant?
    }

    var grace: Duration
    private let interval: Duration
    /// A lock that was free in two checks counts as free in between, unless the time between the checks was longer than this.
    private var gapMax: Duration { max(grace, interval) * 2 }
    private var observations: [WorkerEpoch: Observation] = [:]
    private var checkedAt: ContinuousClock.Instant?
    private var isInterrupted = false

    /// - Parameter interval: the time between two checks.
    package init(grace: Duration, interval: Duration) {
        self.grace = grace
        self.interval = interval
    }

    /// A check failed or was missed, so locks do not count as free since the last one.
    package mutating func interrupted() { isInterrupted = true }

    /// - Parameter signs: the signs of life of all workers.
    /// - Returns: the dead workers. `isSilent`: the lease was not renewed, but the lock may still be held.
    package mutating func deadWorkers(
        _ signs: [WorkerLiveness], at now: ContinuousClock.Instant
    ) -> [(worker: WorkerLiveness, isSilent: Bool)] {
        let gap = checkedAt.map { now - $0 } ?? .zero
        let isBroken = isInterrupted || gap > gapMax
        (checkedAt, isInterrupted) = (now, false)
        var seen: [WorkerEpoch: Observation] = [:]
        var gone: [(WorkerLiveness, Bool)] = []
        for sign in signs {
            var observation =
                observations[sign.owner].flatMap { $0.renewedAt == sign.renewedAt ? $0 : nil }
                ?? Observation(renewedAt: sign.renewedAt, since: now, freeSince: observations[sign.owner]?.freeSince)
            // After a long gap, give each worker a third of its lease to renew. After a shorter one it has renewed in time
            // anyway.
            if gap >= sign.lease / 3 { observation.since = max(observation.since, now - sign.lease * 2 / 3) }
            observation.freeSince = sign.isHeld ? nil : isBroken ? now : observation.freeSince ?? now
            seen[sign.owner] = observation
            let isSilent = now - observation.since >= sign.lease
            if isSilent || observation.freeSince.map({ now - $0 >= grace }) ?? false { gone.append((sign, isSilent)) }
        }
        observations = seen
        return gone
    }
}
