import AMQPClient
import FleetModel
import FleetStatus

/// Checks whether queues are safe: dead-lettering, delivery limits, length limits and replicas. Each property can be an argument
/// of the queue or come from a policy.
extension Checks {
    func queues(_ broker: BrokerState) {
        for wanted in needs.topology.queues {
            // The check of the topology reports a classic queue. It cannot have these properties, so do not report them too.
            guard let traits = broker.queues[wanted.name]?.traits, traits.kind == "quorum" else { continue }
            let place = "queue \(wanted.name)"
            deliveryLimit(wanted, traits, place)
            deadLetters(wanted, traits, place)
            if traits.effectivePolicyDefinition != nil { length(traits, place) }
            members(traits, place, broker.server?.nodes ?? [])
        }
    }

    private func deliveryLimit(_ wanted: AMQPQueue, _ traits: ManagementDocument.Queue, _ place: String) {
        guard case .int(let limit)? = wanted.arguments["x-delivery-limit"] else { return }
        guard let found = traits.least("delivery-limit"), found >= 0 else {
            return add(
                .deliveryLimitMissing, place, "The queue has no delivery limit.", remedy: moveRemedy,
                advice: moveAdvice)
        }
        guard found < Double(limit) else { return }
        add(
            .deliveryLimitLow, place, "The delivery limit is \(Int(found)) instead of \(limit).",
            remedy: "delete the policy that sets delivery-limit; if it is an argument of the queue: \(moveRemedy)",
            advice: moveAdvice)
    }

    private func deadLetters(_ wanted: AMQPQueue, _ traits: ManagementDocument.Queue, _ place: String) {
        guard case .string(let exchange)? = wanted.arguments["x-dead-letter-exchange"] else { return }
        let found = traits.value("dead-letter-exchange")?.string
        if found != exchange {
            add(
                .deadLetterExchange, place,
                found.map { "The queue dead-letters to \($0) instead of \(exchange)." }
                    ?? "The queue has no dead-letter exchange.",
                remedy: moveRemedy, advice: moveAdvice)
        } else if traits.value("dead-letter-strategy")?.string != "at-least-once" {
            add(
                .deadLetterStrategy, place, "The queue dead-letters at most once, not at least once.",
                remedy: moveRemedy, advice: moveAdvice)
        }
        // With a length limit, `Rules` reports it.
        if traits.value("overflow")?.string != "reject-publish", !traits.hasLimit {
            add(
                .overflowDrops, place,
                "The overflow behaviour is \(traits.value("overflow")?.string ?? "drop-head") instead of reject-publish.",
                remedy: moveRemedy, advice: moveAdvice)
        }
    }

    /// Accepts any limit: the operator decides how long a queue can get.
    private func length(_ traits: ManagementDocument.Queue, _ place: String) {
        if traits.hasLimit { return }
        add(
            .queueUnlimited, place, "The queue has no length limit.",
            remedy: "set the policy of docs/how-to/production.md")
    }

    /// RabbitMQ gives a quorum queue up to five members.
    private static let membersMax = 5

    private func members(_ traits: ManagementDocument.Queue, _ place: String, _ nodes: [ManagementDocument.Node]) {
        guard let members = traits.members else { return }
        let wanted = min(nodes.count, Self.membersMax)
        guard members.count < wanted else { return }
        add(
            members.count == 1 ? .queueSingleMember : .queueMembersFew, place,
            "Of \(nodes.count) nodes, the queue has replicas only on \(members.joined(separator: ", ")).",
            remedy: "run rabbitmq-queues grow NODE all for each node without a member")
    }
}
