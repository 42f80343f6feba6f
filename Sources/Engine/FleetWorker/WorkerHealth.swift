import FleetBroker
import FleetBrokerHealth
import FleetModel
import FleetObservability
import FleetStore

extension Worker {
    /// The worker's health checks: broker, database and claims, without which it cannot work, and each subsystem.
    package var health: [HealthCheck] {
        let servers = [
            HealthCheck("broker", isNeeded: true) { await self.brokerHealth() },
            HealthCheck("database", isNeeded: true) { await self.databaseHealth() },
            HealthCheck("claims", isNeeded: true) { self.claimHealth },
        ]
        return servers
            + subsystems.map { subsystem in
                HealthCheck(subsystem, isNeeded: false) { self.health(of: subsystem) }
            }
    }

    /// Whether an intake receives jobs and stores them.
    package func intakeHealth() async -> ComponentHealth { claimStall == nil ? await brokerHealth() : claimHealth }

    private func brokerHealth() async -> ComponentHealth {
        var health = ComponentHealth(.pass, lastSuccess: lastConfirmed.withLock(\.self))
        publishing.describe(in: &health)
        // The worker is ready while it serves one subsystem. The others fail their own checks.
        let served = subsystems.filter { consumer.link(of: $0)?.fault(lasting: .zero) == nil }
        let links = served.compactMap(consumer.link).sorted { $0.connectedSince ?? .now < $1.connectedSince ?? .now }
        guard let newest = links.last ?? consumer.links.first else { return health }
        newest.describe(in: &health)
        let others = subsystems.filter { !served.contains($0) }.map(FleetBroker.jobsQueue)
        if !served.isEmpty, !others.isEmpty {
            health.worsen(.warn, "cannot consume from \(others.joined(separator: ", "))")
        }
        let queues = expectedQueues.filter { !others.contains($0.key) }
        health.facts["queues"] = .number(Double(queues.count))
        await consumerCheck.describe(newest, queues: queues, part: "worker", in: &health)
        return health
    }

    private func databaseHealth() async -> ComponentHealth {
        var health = await databaseRecord.health(pool)
        let epoch = owner
        health.facts["epoch"] = .number(Double(epoch?.epoch ?? 0))
        if epoch == nil {
            health.worsen(.fail, "the lease is lost; jobs are claimed again when the database has granted a new one")
        }
        return health
    }

    private var claimHealth: ComponentHealth {
        guard let stall = claimStall else { return ComponentHealth(.pass) }
        let error = databaseErrors.withLock(\.claimError).map { ": \($0)" } ?? ""
        let seconds = Int(stall / .seconds(1))
        return ComponentHealth(
            .fail,
            "jobs wait, but none has been claimed for \(seconds) s\(error); see the log, and restart this worker "
                + "if the database answers",
            facts: ["stalled_s": .number(Double(seconds))])
    }

    private func health(of subsystem: String) -> ComponentHealth {
        var health = ComponentHealth(.pass, lastSuccess: jobMetrics.lastSuccess(of: subsystem))
        if let load = load.subsystems.first(where: { $0.name == subsystem }) {
            health.facts["slots"] = .number(Double(load.slots))
            health.facts["busy"] = .number(Double(load.busy))
            health.facts["waiting"] = .number(Double(load.waiting))
            // Free arguments are the operator's choice, and say nothing about the worker's health.
            for notice in load.notices where notice.kind != .freeArguments {
                let isStopped = notice.kind == .noQueue || notice.kind == .stuckDecoding
                health.worsen(isStopped ? .fail : .warn, notice.text)
            }
        }
        for problem in roots?.problems(of: subsystem) ?? [] { health.worsen(.warn, problem) }
        health.facts["paused"] = .flag(isPaused(subsystem))
        return health
    }

    func isPaused(_ subsystem: String) -> Bool {
        state.withLock { $0.core?.pauses.isPaused(subsystem: subsystem) ?? false }
    }

    /// The queues from which this worker should consume now.
    ///
    /// - Returns: for each queue, whether the worker has room for more jobs.
    private var expectedQueues: [String: Bool] {
        let isConsuming = state.withLock { $0.core?.isAcceptingJobs ?? false }
        let loads = Dictionary(uniqueKeysWithValues: load.subsystems.map { ($0.name, $0) })
        var queues: [String: Bool] = [:]
        for subsystem in subsystems where isConsuming && !isPaused(subsystem) {
            guard let load = loads[subsystem], load.slots > 0 else { continue }
            // A worker that still has as many messages as it may prefetch does not subscribe again yet.
            if load.busy + load.waiting >= configuration.prefetch(of: subsystem, slots: load.slots) { continue }
            queues[FleetBroker.jobsQueue(subsystem)] = load.busy < load.slots && load.waiting == 0
        }
        return queues
    }
}
