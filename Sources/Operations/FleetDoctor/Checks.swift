import FleetStatus

/// The findings for a deployment: the faults that ``Rules`` finds, and those of the configuration, which only the doctor reads.
final class Checks {
    let deployment: Deployment
    private(set) var findings: [Finding] = []

    var needs: Needs { deployment.needs }
    var thresholds: Thresholds { needs.thresholds }

    init(_ deployment: Deployment) {
        self.deployment = deployment
        if let broker = deployment.broker {
            topology(broker)
            queues(broker)
            permissions(broker)
            nodes(broker)
        }
        encryption()
        clocks()
        rules()
        if let state = deployment.database { database(state) }
    }

    /// - Parameter advice: needed if the remedy contains a command.
    func add(_ fault: Fault, _ place: String, _ message: String, remedy: String, advice: String? = nil) {
        findings.append(Finding(fault: fault, place: place, message: message, advice: advice ?? remedy, remedy: remedy))
    }

    private func rules() {
        for alarm in deployment.suspicions where deployment.evidence?.confirms(alarm) ?? true {
            if let fault = alarm.fault {
                // All viewers get the same findings, so these must not have the content of jobs.
                add(fault, alarm.place, alarm.text(hiding: { _ in true }), remedy: alarm.remedy, advice: alarm.advice)
            }
        }
    }
}

extension Deployment {
    /// The alarms of this snapshot, before ``evidence`` is applied.
    var suspicions: [Alarm] {
        let queues = (broker?.queues ?? [:]).sorted { $0.key < $1.key }.map {
            BrokerSnapshot.Queue(name: $0.key, ready: $0.value.messages, consumers: $0.value.consumers)
        }
        var snapshot = BrokerSnapshot(queues: queues, alarm: broker?.alarm)
        snapshot.traits = broker?.traits ?? []
        if let nodes = broker?.server?.nodes.filter(\.isRunning) {
            snapshot.alarms = nodes.flatMap {
                ResourceAlarm.all(of: $0.name, memory: $0.memAlarm, disk: $0.diskFreeAlarm)
            }
        }
        let server = database?.server
        return Rules(
            database?.fleet, snapshot, isStandby: server?.isStandby == true,
            connections: server.map { [$0.connections, $0.ownConnections] } ?? [], thresholds: needs.thresholds
        ).alarms
    }
}
