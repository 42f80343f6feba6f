import FleetModel
import FleetStatus

/// Checks of the broker's nodes: version, alarms, cluster and consumer timeout.
enum NodeChecks {
    static func findings(_ deployment: Deployment) -> [Finding] {
        guard let broker = deployment.broker else { return [] }
        guard let server = broker.server else { return alarm(broker) }
        return version(server) + server.nodes.flatMap { node($0, deployment.needs.thresholds) }
            + timeouts(deployment, server)
    }

    /// For use without the management plugin: AMQP does not say which node has the alarm.
    private static func alarm(_ broker: BrokerState) -> [Finding] {
        guard let alarm = broker.alarm else { return [] }
        return [("memory", Fault.memoryAlarm), ("disk", .diskAlarm)].filter { alarm.contains($0.0) }.map {
            Finding(
                $1, "broker", "The broker is \(alarm).",
                remedy: "find the node with rabbitmq-diagnostics alarms, and free \($0) there",
                advice: "free \($0) on the node")
        }
    }

    // MARK: Version

    static let oldestVersion = [3, 10]

    private static func version(_ server: BrokerState.Server) -> [Finding] {
        var findings: [Finding] = []
        let parts = server.version.split(separator: ".").prefix(2).map { Int($0.prefix { $0.isNumber }) ?? 0 }
        if parts.lexicographicallyPrecedes(oldestVersion) {
            findings.append(
                Finding(
                    .brokerVersion, "broker", "The broker is RabbitMQ \(server.version).",
                    remedy: "upgrade to RabbitMQ 3.10 or later"))
        }
        if let disabled = server.disabledFlags, !disabled.isEmpty {
            findings.append(
                Finding(
                    .featureFlag, "broker", "These feature flags are disabled: \(disabled.joined(separator: ", ")).",
                    remedy: "when all nodes have the same version, run: rabbitmqctl enable_feature_flag all",
                    advice: "enable them when all nodes have the same version"))
        }
        return findings
    }

    // MARK: Nodes

    private static func node(_ node: BrokerState.Node, _ thresholds: Thresholds) -> [Finding] {
        let place = "node \(node.name)"
        guard node.isRunning else {
            return [
                Finding(
                    .nodeDown, place, "The node belongs to the cluster but is not running.",
                    remedy: "start it; to remove it for good: rabbitmqctl forget_cluster_node \(node.name)",
                    advice: "start it, or remove it from the cluster")
            ]
        }
        var findings: [Finding] = []
        if !node.partitions.isEmpty {
            findings.append(
                Finding(
                    .clusterPartition, place,
                    "The node has lost contact with \(node.partitions.joined(separator: ", ")).",
                    remedy:
                        "fix the network; with cluster_partition_handling = pause_minority the cluster recovers by itself"
                ))
        }
        return findings + memory(node, place, thresholds) + disk(node, place, thresholds)
    }

    private static func memory(_ node: BrokerState.Node, _ place: String, _ thresholds: Thresholds) -> [Finding] {
        let (used, limit) = (node.memoryUsed ?? 0, node.memoryLimit ?? 0)
        let figures = "The node uses \(megabytes(used)) of \(megabytes(limit)) of memory."
        let remedy = "add memory, or raise vm_memory_high_watermark; look for growing queues"
        if node.hasMemoryAlarm { return [Finding(.memoryAlarm, place, figures, remedy: remedy)] }
        guard limit > 0, used > limit * thresholds.memoryShareMax else { return [] }
        return [Finding(.memoryHigh, place, figures, remedy: remedy)]
    }

    private static func disk(_ node: BrokerState.Node, _ place: String, _ thresholds: Thresholds) -> [Finding] {
        guard let free = node.diskFree, let limit = node.diskFreeLimit else {
            return node.hasDiskAlarm
                ? [Finding(.diskAlarm, place, "The disk is full.", remedy: "free disk space, or add more")] : []
        }
        let figures = "The disk has \(megabytes(free)) free; at \(megabytes(limit)) the broker blocks all publishers."
        let remedy = "free disk space, or add more; look for growing queues"
        if node.hasDiskAlarm { return [Finding(.diskAlarm, place, figures, remedy: remedy)] }
        guard free < limit + Double(thresholds.diskHeadroomBytesMin) else { return [] }
        return [Finding(.diskLow, place, figures, remedy: remedy)]
    }

    // MARK: Consumer timeout

    /// Compares the consumer timeout of each subsystem's queue with the longest run of its jobs. The timeout starts when the
    /// delivery arrives in the worker. The job can then wait for a slot until another job has finished,
    /// so it needs up to twice the time.
    private static func timeouts(_ deployment: Deployment, _ server: BrokerState.Server) -> [Finding] {
        var worst: [Fault: (finding: Finding, longest: Duration)] = [:]
        for (subsystem, longest) in deployment.needs.longestRuns where isServed(subsystem, deployment) {
            guard let timeout = timeout(subsystem, deployment, server), case .after(let limit) = timeout,
                limit < longest * 2
            else { continue }
            let fault: Fault = limit < longest ? .consumerTimeoutShort : .consumerTimeoutTight
            guard longest > worst[fault]?.longest ?? .zero else { continue }
            let needed = Int((longest * 2).inSeconds.rounded(.up)) * 1_000
            worst[fault] = (
                Finding(
                    fault, "broker",
                    "The consumer timeout is \(limit), but a job of \(subsystem) can run for \(longest).",
                    remedy: "set consumer_timeout = \(needed) or more in rabbitmq.conf"),
                longest
            )
        }
        return [.consumerTimeoutShort, .consumerTimeoutTight].compactMap { worst[$0]?.finding }
    }

    /// Only subsystems with a worker matter. Without data from the ledger, all subsystems are checked.
    private static func isServed(_ subsystem: String, _ deployment: Deployment) -> Bool {
        // gaia web acknowledges a message at once.
        guard let fleet = deployment.database?.fleet else { return !deployment.needs.webSubsystems.contains(subsystem) }
        if fleet.isRemote(subsystem) { return false }
        let workers = fleet.workers.filter(\.isDirect)
        return workers.isEmpty || workers.contains { $0.subsystems.contains(subsystem) }
    }

    private static func timeout(
        _ subsystem: String, _ deployment: Deployment, _ server: BrokerState.Server
    ) -> ConsumerTimeout? {
        // Since RabbitMQ 3.12, a queue can have its own timeout.
        let own = deployment.broker?.queues["gaia.jobs.\(subsystem)"]?.traits?.least("consumer-timeout")
        return own.map { .after(.milliseconds(Int($0))) } ?? server.consumerTimeout
    }

    private static func megabytes(_ bytes: Double) -> String { "\(Int((bytes / 1e6).rounded())) MB" }
}
