import AMQPClient
import FleetBroker
import FleetStatus

/// Checks whether queues are safe: dead-lettering, delivery limits, length limits and replicas. Each property can be an argument
/// of the queue or come from a policy.
enum QueueChecks {
    static func findings(_ deployment: Deployment) -> [Finding] {
        guard let broker = deployment.broker else { return [] }
        return deployment.needs.topology.queues.flatMap { wanted -> [Finding] in
            // TopologyChecks reports a classic queue. It cannot have these properties, so do not report them too.
            guard let traits = broker.queues[wanted.name]?.traits, traits.kind == "quorum" else { return [] }
            let place = "queue \(wanted.name)"
            return deliveryLimit(wanted, traits, place) + deadLetters(wanted, traits, place)
                + length(wanted, traits, place)
                + members(traits, place, broker.server?.nodes ?? [])
        }
    }

    private static let recreate = "wait until workers have emptied the queue, delete it, then \(TopologyChecks.apply)"

    private static func deliveryLimit(_ wanted: AMQPQueue, _ traits: QueueTraits, _ place: String) -> [Finding] {
        guard case .int(let limit)? = wanted.arguments["x-delivery-limit"] else { return [] }
        guard let found = traits.least("delivery-limit"), found >= 0 else {
            return [
                Finding(
                    .deliveryLimitMissing, place, "The queue has no delivery limit.", remedy: recreate,
                    advice: TopologyChecks.replace)
            ]
        }
        guard found < Double(limit) else { return [] }
        return [
            Finding(
                .deliveryLimitLow, place, "The delivery limit is \(Int(found)) instead of \(limit).",
                remedy: "delete the policy that sets delivery-limit; if it is an argument of the queue: \(recreate)",
                advice: TopologyChecks.replace)
        ]
    }

    private static func deadLetters(_ wanted: AMQPQueue, _ traits: QueueTraits, _ place: String) -> [Finding] {
        guard case .string(let exchange)? = wanted.arguments["x-dead-letter-exchange"] else { return [] }
        var findings: [Finding] = []
        let found = traits.value("dead-letter-exchange")?.text
        if found != exchange {
            findings.append(
                Finding(
                    .deadLetterExchange, place,
                    found.map { "The queue dead-letters to \($0) instead of \(exchange)." }
                        ?? "The queue has no dead-letter exchange.",
                    remedy: recreate, advice: TopologyChecks.replace))
        } else if traits.value("dead-letter-strategy")?.text != "at-least-once" {
            findings.append(
                Finding(
                    .deadLetterStrategy, place, "The queue dead-letters at most once, not at least once.",
                    remedy: recreate, advice: TopologyChecks.replace))
        }
        if traits.value("overflow")?.text != "reject-publish" {
            findings.append(
                Finding(
                    .overflowDrops, place,
                    "The overflow behaviour is \(traits.value("overflow")?.text ?? "drop-head") instead of reject-publish.",
                    remedy: recreate, advice: TopologyChecks.replace))
        }
        return findings
    }

    /// Accepts any limit: the operator decides how long a queue can get.
    private static func length(_ wanted: AMQPQueue, _ traits: QueueTraits, _ place: String) -> [Finding] {
        guard traits.least("max-length") == nil, traits.least("max-length-bytes") == nil else { return [] }
        let isIntake = ![FleetBroker.deadQueue, FleetBroker.unroutableQueue].contains(wanted.name)
        return [
            Finding(
                .queueUnlimited, place,
                "The queue has no length limit; the policy \(isIntake ? "gaia-intake" : "gaia-dead-letters") would set one.",
                remedy:
                    "run rabbitmqctl import_definitions configs/rabbitmq/definitions.json, or rabbitmqctl set_policy",
                advice: "import configs/rabbitmq/definitions.json, or set a policy")
        ]
    }

    /// RabbitMQ gives a quorum queue up to five members.
    private static let membersMax = 5

    private static func members(_ traits: QueueTraits, _ place: String, _ nodes: [BrokerState.Node]) -> [Finding] {
        guard let members = traits.members else { return [] }
        let wanted = min(nodes.count, membersMax)
        guard members.count < wanted else { return [] }
        let grow = "run rabbitmq-queues grow NODE all for each node without a member"
        if members.count == 1 {
            return [
                Finding(
                    .queueSingleMember, place,
                    "Only 1 of \(nodes.count) nodes has a replica of the queue: \(members[0]).",
                    remedy: grow)
            ]
        }
        return [
            Finding(
                .queueMembersFew, place,
                "\(members.count) of \(nodes.count) nodes have a replica of the queue; \(wanted) could.",
                remedy: grow)
        ]
    }
}
