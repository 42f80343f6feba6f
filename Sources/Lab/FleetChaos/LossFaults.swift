import AMQPClient
import FleetBroker
import FleetModel
import FleetStack
import PostgresClient

/// The faults that replace a server. Each records exactly what was lost, so that the checker excuses only that.
extension Injector {
    /// Enough probe jobs that some run and some are queued.
    private static let backlog = 3 * ProbeJobs.slots

    func loseBrokerDisk(_ probes: ProbeJobs) async throws -> FaultOutcome {
        try await probes.hold(Self.backlog)
        let answered = try await awaitResults()
        let deadLetters = try await observer.drain(FleetBroker.deadQueue)
        saved.withLock { $0.deadLetters += deadLetters }
        let events = try await fleet.live.settle(within: ChaosOptions.patience)
        try await stack.broker.killAndWipeDisk()
        try await stack.broker.startAgain()
        let ended = clock.now
        var outcome = FaultOutcome("the broker was killed and started with an empty disk", ended: ended)
        // The fleet must declare its own queues.
        try await chaosEventually("the queue of results to exist again") {
            (try? await AMQPSession.withConnection(observer.amqp) { try await $0.declare(Observer.ownTopology) }) != nil
        }
        outcome.lostMessages = .all
        // These results can have been in a queue when its messages were lost.
        let lost = try await observer.endedJobs().subtracting(answered).filter { isResultDue($0) }
        saved.withLock { $0.lostResults.formUnion(lost) }
        outcome.lostResults = lost
        probes.openGate()
        try await awaitRecovery(&outcome)
        try await fleet.live.excuseLoss(after: events, within: ChaosOptions.patience)
        return outcome
    }

    /// Follows the steps in docs/how-to/production.md.
    func restoreBackup(_ probes: ProbeJobs, purging: Bool, for length: Duration) async throws -> FaultOutcome {
        try await probes.hold(Self.backlog)
        let dump = try await stack.database.dump()
        let lostSince = try await observer.epoch()
        probes.openGate()
        try await probes.finish()
        try await Task.sleep(for: length)
        try await withThrowingTaskGroup(of: Void.self) { group in
            for supervisor in fleet.all { group.addTask { try await supervisor.suspend() } }
            try await group.waitForAll()
        }
        defer { for supervisor in fleet.all { supervisor.resume() } }
        // From here on the producers' enqueues fail, so the records are complete.
        _ = try await stack.database.psql("alter table chaos.transition add check (false) not valid")
        let history = try await saveRecords()
        try await stack.database.restore(dump)
        if purging {
            try await AMQPSession.withConnection(observer.amqp) { session in
                for queue in Observer.jobQueues { try await session.purge(queue) }
            }
        }
        var outcome = FaultOutcome(
            "restored from a dump, queues \(purging ? "purged" : "kept")", ended: clock.now)
        try await findLostChanges(of: history, &outcome)
        outcome.lostSince = lostSince
        if purging { outcome.lostMessages = .all }
        for supervisor in fleet.dispatchers { supervisor.resume() }
        _ = try await leader()
        for supervisor in fleet.all { supervisor.resume() }
        try await awaitRecovery(&outcome)
        try await readAlarm(&outcome, after: history)
        return outcome
    }

    /// The probe jobs finish only on the old primary. So the new one has them as `queued` and `running`, and their messages are gone.
    func failOver(_ probes: ProbeJobs, for length: Duration) async throws -> FaultOutcome {
        let (history, lostSince, ended) = try await stack.database.withStandby(.asynchronous) { standby in
            try await probes.hold(Self.backlog)
            try await standby.stopReplication()
            let lostSince = try await observer.epoch()
            probes.openGate()
            try await probes.finish()
            try await Task.sleep(for: length)
            let history = try await withApplication { session in
                // No job changes between the reading of the records and the crash.
                try await session.script("begin; lock table chaos.transition in exclusive mode")
                let history = try await saveRecords()
                // Otherwise this session could end, and free the lock, while another one can still commit.
                try await stack.database.pause()
                try stack.database.kill()
                return history
            }
            try await standby.promote()
            return (history, lostSince, clock.now)
        }
        var outcome = FaultOutcome("the primary was killed and an asynchronous standby promoted", ended: ended)
        outcome.lostSince = lostSince
        try await findLostChanges(of: history, &outcome)
        try await awaitRecovery(&outcome)
        try await readAlarm(&outcome, after: history)
        return outcome
    }

    /// Only probe jobs must survive the switch. On a slow machine it takes longer than the short lease of the other workers.
    func switchOver(_ probes: ProbeJobs) async throws -> FaultOutcome {
        let (running, ended) = try await stack.database.withStandby(.synchronous) { standby in
            try await probes.hold(ProbeJobs.slots / 2)
            let running = try await probes.tokens("running")
            try await standby.promote()
            return (running, clock.now)
        }
        var outcome = FaultOutcome(
            "switched to a synchronous standby while \(running.count) probe jobs ran", ended: ended)
        try await probes.enqueue("next")
        outcome.stuck = try await probes.awaitEnd("next")
        if outcome.stuck.isEmpty { outcome.recovery = clock.now - ended }
        // With its next renewal at the latest, the worker learns of the switch and decides about its jobs.
        let renewal = "select max(renewed_at)::text from gaia.worker where '\(ProbeJobs.subsystem)' = any (subsystems)"
        let last: String = try await observer.insist(renewal).single().get(0)
        try await chaosEventually("the worker of the probe jobs to renew its lease") {
            try await observer.insist(renewal).single().get(0, as: String.self) != last
        }
        probes.openGate()
        outcome.stuck += try await probes.awaitEnd("held")
        let succeeded = try await probes.tokens("succeeded")
        outcome.interrupted = running.filter { succeeded[$0.key] != $0.value }.map(\.key)
        return outcome
    }

    // MARK: What was lost

    /// The records of a database that is about to be replaced.
    private struct History: Sendable {
        let transitions: [Observer.Transition]
        /// The alarms about earlier faults.
        let alarms: [Double]
    }

    private func saveRecords() async throws -> History {
        await observer.dropCutConnections()
        let (writes, deadlocks) = (try await observer.staleWrites(), try await observer.deadlocks())
        saved.withLock {
            $0.staleWrites += writes
            $0.deadlocks += deadlocks
        }
        return History(
            transitions: try await observer.transitions(), alarms: try await observer.alarms().map(\.noticed))
    }

    private func findLostChanges(of history: History, _ outcome: inout FaultOutcome) async throws {
        let kept = Set(try await observer.transitions().map(\.identity))
        outcome.lostChanges = history.transitions.filter { !kept.contains($0.identity) }
        guard !outcome.lostChanges.isEmpty else { throw ChaosError("no commit was lost") }
        outcome.evidence +=
            "; \(outcome.lostChanges.count) changes of \(Set(outcome.lostChanges.map(\.key)).count) jobs were lost"
    }

    private func readAlarm(_ outcome: inout FaultOutcome, after history: History) async throws {
        outcome.alarmSince = try await polling(within: ChaosOptions.patience, every: .milliseconds(200)) {
            () -> Double? in
            try await observer.alarms().first { !history.alarms.contains($0.noticed) }?.lostSince
        }
    }

    /// Waits until the results of all jobs that have ended are here, so that no later loss can excuse them.
    ///
    /// - Returns: the keys of these jobs.
    private func awaitResults() async throws -> Set<String> {
        let ended = try await observer.endedJobs()
        // The checker reports results that never arrive.
        _ = try await awaitNone { ended.filter { isResultDue($0) } }
        return ended
    }

    private func isResultDue(_ key: String) -> Bool {
        !ProbeJobs.isProbe(key) && !Pipeline.has(key) && !observer.results.has(key)
            && !saved.withLock { $0.lostResults.contains(key) }
    }

    /// The fleet has recovered when each job that is `queued` or `running` now has been claimed again, or has changed its state.
    private func awaitRecovery(_ outcome: inout FaultOutcome) async throws {
        let before = try await observer.activeJobs()
        outcome.stuck = try await awaitNone {
            try await observer.activeJobs().filter { before[$0.key] == $0.value }.map(\.key)
        }
        if outcome.stuck.isEmpty { outcome.recovery = clock.now - (outcome.ended ?? clock.now) }
    }
}
