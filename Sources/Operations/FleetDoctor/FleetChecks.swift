import FleetBroker
import FleetModel
import FleetStore

/// Checks whether workers and dispatchers run, and whether work piles up.
enum FleetChecks {
    static func findings(_ deployment: Deployment) -> [Finding] {
        atWork(deployment) + deadLetters(deployment) + overdue(deployment) + sharedUsers(deployment)
    }

    private static func atWork(_ deployment: Deployment) -> [Finding] {
        guard let fleet = deployment.database?.fleet else { return [] }
        var findings: [Finding] = []
        if fleet.workers.isEmpty, fleet.pullWorkers == 0 {
            findings.append(
                Finding(.workerAbsent, "fleet", "The ledger has no live worker.", remedy: "start one: gaia worker"))
        }
        if fleet.leader == nil {
            findings.append(
                Finding(
                    .leaderAbsent, "fleet", "There is no leader.", remedy: "start two dispatchers: gaia dispatcher"))
        }
        for worker in fleet.workers {
            guard let seconds = worker.stalledSeconds else { continue }
            findings.append(
                Finding(
                    .claimsStalled, "worker \(worker.name)",
                    "The worker has received jobs but has claimed none for \(seconds) s.",
                    remedy: "look for the reason in its log or its /health/claims, then restart it"))
        }
        if let broker = deployment.broker { findings += consumers(fleet, broker) }
        return findings + pullWorkers(fleet)
    }

    private static func pullWorkers(_ fleet: DatabaseState.Fleet) -> [Finding] {
        let stuck = fleet.stuck.filter { !Pauses(fleet.pauses).isPaused(subsystem: $0.subsystem) }.map {
            Finding(
                .offersStuck, "subsystem \($0.subsystem)",
                "Jobs have waited for up to \($0.oldest), but \($0.reason).",
                remedy: "start \(fleet.webs.isEmpty ? "gaia web and " : "")such a worker; see gaia session list")
        }
        let asking = fleet.asking.map {
            Finding(
                .sessionWaiting, "session \($0)", "The session waits for a person.",
                remedy: "read its question with gaia session show NAME, then run gaia session answer NAME TEXT")
        }
        return stuck + asking
    }

    private static func sharedUsers(_ deployment: Deployment) -> [Finding] {
        let workers = deployment.database?.fleet?.workers ?? []
        return workers.filter { $0.notices.contains(SubsystemNotice.sharedUser) }.map { worker in
            Finding(
                .programUserShared, "worker \(worker.name)",
                "Programs started by jobs run as the user of the worker or of its browsers, and can read their files.",
                remedy:
                    "start the worker as root with process.user = separate, or run process jobs on a separate worker"
            )
        }
    }

    private static func consumers(_ fleet: DatabaseState.Fleet, _ broker: BrokerState) -> [Finding] {
        broker.queues.sorted { $0.key < $1.key }.compactMap { name, queue in
            guard queue.consumers == 0 else { return nil }
            let place = "queue \(name)"
            if name == FleetBroker.enqueueQueue {
                guard let leader = fleet.leader else { return nil }
                return Finding(
                    .consumerMissing, place, "The queue has no consumer, although \(leader) is the leader.",
                    remedy: "check the log of \(leader), then restart it")
            }
            guard name.hasPrefix(FleetBroker.jobsQueue("")) else { return nil }
            let subsystem = FleetBroker.subsystem(ofQueue: name)
            guard !Pauses(fleet.pauses).isPaused(subsystem: subsystem) else { return nil }
            if fleet.pullSubsystems.contains(subsystem) {
                guard queue.messages > 0 else { return nil }
                return Finding(
                    .webAbsent, place, "The queue has \(queue.messages) jobs, but no gaia web consumes from it.",
                    remedy: "start gaia web; if it runs, check its log")
            }
            if let worker = fleet.workers.first(where: { $0.subsystems.contains(subsystem) }) {
                return Finding(
                    .consumerMissing, place,
                    "The queue has no consumer, although the worker \(worker.name) serves \(subsystem).",
                    remedy: "check the log of \(worker.name), then restart it")
            }
            guard queue.messages > 0, !fleet.workers.isEmpty || fleet.pullWorkers > 0 else { return nil }
            return Finding(
                .queueUnserved, place, "The queue has \(queue.messages) jobs, but no worker serves \(subsystem).",
                remedy: "start a worker that serves it; each worker logs at startup what it does not serve, and why")
        }
    }

    private static func deadLetters(_ deployment: Deployment) -> [Finding] {
        let threshold = deployment.needs.thresholds.deadLettersMax
        var findings: [Finding] = []
        if let messages = deployment.broker?.queues[FleetBroker.deadQueue]?.messages, messages > threshold {
            findings.append(
                Finding(
                    .deadMany, "queue \(FleetBroker.deadQueue)", "The queue has \(messages) dead-lettered messages.",
                    remedy: "list them with gaia dead list, then use gaia dead replay or gaia dead drop"))
        }
        if let messages = deployment.broker?.queues[FleetBroker.unroutableQueue]?.messages, messages > threshold {
            findings.append(
                Finding(
                    .unroutableMany, "queue \(FleetBroker.unroutableQueue)", "\(messages) messages matched no queue.",
                    remedy: "start a dispatcher, which handles them; its user needs the permission to read this queue"))
        }
        return findings
    }

    private static func overdue(_ deployment: Deployment) -> [Finding] {
        // Without a leader, that is the finding. Paused jobs stay due until they are resumed.
        guard let fleet = deployment.database?.fleet, fleet.leader != nil, fleet.pauses.isEmpty,
            fleet.overdue > 0, fleet.overdueFor > deployment.needs.thresholds.overdueMax
        else { return [] }
        return [
            Finding(
                .scheduledOverdue, "scheduled jobs",
                "\(fleet.overdue) deliveries are overdue, the first by \(fleet.overdueFor).",
                remedy: "check the leader's log, and whether a queue is full or the broker blocks publishers")
        ]
    }
}
