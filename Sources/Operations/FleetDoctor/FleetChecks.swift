import FleetBroker
import FleetModel
import FleetStatus
import FleetStore

/// Checks whether workers and dispatchers run, and whether work piles up.
enum FleetChecks {
    static func findings(_ deployment: Deployment) -> [Finding] {
        alarms(deployment) + idleLeader(deployment) + deadLetters(deployment) + sharedUsers(deployment)
    }

    private static func alarms(_ deployment: Deployment) -> [Finding] {
        guard let fleet = deployment.database?.fleet else { return [] }
        let queues = (deployment.broker?.queues ?? [:]).sorted { $0.key < $1.key }.map {
            BrokerSnapshot.Queue(name: $0.key, ready: $0.value.messages, consumers: $0.value.consumers)
        }
        return ProcessRules(fleet, queues).alarms.compactMap { alarm in
            alarm.fault.map { Finding($0, alarm.place, alarm.text, remedy: alarm.remedy, advice: alarm.advice) }
        }
    }

    /// An alarm appears only when requests wait. The doctor reports this before the first one does.
    private static func idleLeader(_ deployment: Deployment) -> [Finding] {
        guard let leader = deployment.database?.fleet?.overview.leader?.name,
            deployment.broker?.queues[FleetBroker.enqueueQueue]?.consumers == 0
        else { return [] }
        return [
            Finding(
                .consumerMissing, "queue \(FleetBroker.enqueueQueue)",
                "The queue has no consumer, although \(leader) is the leader.",
                remedy: "check the log of \(leader), then restart it")
        ]
    }

    private static func sharedUsers(_ deployment: Deployment) -> [Finding] {
        let workers = deployment.database?.fleet?.workers.filter(\.isDirect) ?? []
        return workers.filter { $0.load.flatMap(\.notices).contains(SubsystemNotice.sharedUser) }.map { worker in
            Finding(
                .programUserShared, "worker \(worker.name)",
                "Programs started by jobs run as the user of the worker or of its browsers, and can read their files.",
                remedy:
                    "start the worker as root with process.user = separate, or run process jobs on a separate worker"
            )
        }
    }

    private static func deadLetters(_ deployment: Deployment) -> [Finding] {
        let threshold = deployment.needs.thresholds.deadLettersMax
        var findings: [Finding] = []
        if let messages = deployment.broker?.queues[FleetBroker.deadQueue]?.messages, messages > threshold {
            findings.append(
                Finding(
                    .deadMany, "queue \(FleetBroker.deadQueue)", "The queue has \(messages) dead-lettered messages.",
                    remedy: "list them with gaia dead list, then use gaia dead replay or gaia dead drop",
                    advice: "replay or drop them under Failures"))
        }
        if let messages = deployment.broker?.queues[FleetBroker.unroutableQueue]?.messages, messages > threshold {
            findings.append(
                Finding(
                    .unroutableMany, "queue \(FleetBroker.unroutableQueue)", "\(messages) messages matched no queue.",
                    remedy: "start a dispatcher, which handles them; its user needs the permission to read this queue"))
        }
        return findings
    }
}
