import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// The rules about queues that lose or refuse messages. Policies and the queues of subscribers are known only from the management plugin.
extension Rules {
    /// Reads the queues, and applies only the rules about their policies.
    ///
    /// - Throws: ``ManagementError``.
    package static func policyAlarms(_ amqp: AMQPConfiguration, _ management: ManagementAddress) async throws -> [Alarm]
    {
        var broker = BrokerSnapshot(queues: [])
        broker.traits = try await ManagementClient.with(management) { try await $0.queues(of: amqp) }
        return Rules(nil, broker).alarms
    }

    /// A policy can change at any time, and one for all queues of a broker also applies to ours.
    func policies() {
        for queue in broker.traits where FleetBroker.isOwn(queue: queue.name) {
            func report(_ fault: Fault, _ property: String, _ effect: String, heading: String) {
                let names = [
                    queue.operatorPolicy?.string.map { ("operator policy", $0) },
                    queue.policy?.string.map { ("policy", $0) },
                ]
                let policies = names.compactMap(\.self).filter { !$1.isEmpty }.map { "the \($0) \($1)" }
                let advice =
                    queue.arguments["x-\(property)"] != nil || policies.isEmpty
                    ? "apply the topology, which moves its messages to a new queue"
                    : "remove \(property) from \(policies.joined(separator: " or ")), or change its pattern so that it leaves out gaia.*"
                add(
                    fault.level == .error ? .bad : .warning, "\(queue.name) has \(property): \(effect).", advice,
                    link: .checks,
                    fault: fault, place: "queue \(queue.name)", summary: .init(heading, queue.name))
            }
            if let time = queue.least("expires") {
                report(
                    .queueExpires, "expires",
                    "after \(Format.span(time / 1_000)) without a consumer, the broker deletes it with its messages",
                    heading:
                        "# queues have expires, so the broker deletes them with their messages while nobody consumes them"
                )
            }
            if let time = queue.least("message-ttl") {
                // `gaia.dead` is the end of the way, and has no dead-letter exchange.
                let isLost =
                    queue.value("dead-letter-exchange")?.string != FleetBroker.deadExchange
                    || queue.name == FleetBroker.deadQueue
                let fate = isLost ? "are deleted" : "are dead-lettered, and do not run"
                report(
                    isLost ? .messagesExpire : .jobsExpire, "message-ttl",
                    "messages that wait for \(Format.span(time / 1_000)) \(fate)",
                    heading: "# queues have message-ttl, so messages that wait for long \(fate)")
            }
            // The doctor has a check of its own for this.
            if let limit = queue.effectivePolicyDefinition?["delivery-limit"]?.double,
                0..<Double(FleetBroker.deliveryLimit) ~= limit
            {
                add(
                    .warning,
                    "\(queue.name) has delivery-limit \(Int(limit)): if workers die, the broker takes healthy messages out of it.",
                    "remove delivery-limit from its policy, or change the policy's pattern so that it leaves out gaia.*",
                    link: .checks, summary: .init("# queues have a low delivery-limit", queue.name))
            }
            if queue.hasLimit, !queue.rejectsWhenFull {
                add(
                    .bad, "\(queue.name) has a length limit, and drops its oldest messages when it is full.",
                    "give it overflow: reject-publish with an ordinary policy, as in docs/how-to/production.md; an operator policy cannot set that",
                    link: .checks, fault: .overflowDrops,
                    place: "queue \(queue.name)",
                    summary: .init("# queues drop their oldest messages when they are full", queue.name))
            }
        }
    }

    /// Finds queues that take no messages, parts that are missing, and programs that take the fleet's messages.
    func wiring() {
        for queue in broker.traits {
            guard let refusal = queue.refusal else { continue }
            if FleetBroker.isOwn(queue: queue.name), queue.isFull {
                let isDead = DeadLetters.queues.contains(queue.name)
                add(
                    .bad, "\(queue.name) is full, so it refuses \(isDead ? "further messages" : "new jobs").",
                    "\(isDead ? "retry or drop its messages" : "let more workers empty it"), or raise its length limit",
                    command: isDead ? "see gaia dead list" : "", link: .checks, fault: .queueFull,
                    place: "queue \(queue.name)", summary: .init("# queues are full", queue.name))
            } else if broker.wiring?.eventSubscribers.contains(queue.name) == true {
                add(
                    .warning,
                    "The queue \(queue.name) \(refusal), so it misses events, and other subscribers get some twice.",
                    "empty, repair or unbind it", link: .checks,
                    summary: .init("# subscribers of gaia.events take no messages", queue.name))
            }
        }
        if broker.hasUnfinishedMove {
            add(
                .warning, "The move of a queue is unfinished, so its messages wait elsewhere.",
                "if gaia topology apply has ended, run it again", command: "gaia topology apply", link: .checks)
        }
        guard let wiring = broker.wiring else { return }
        var missing = FleetBroker.topology(subsystems: []).exchanges.map(\.name).filter {
            !wiring.exchanges.contains($0)
        }
        .map { "the exchange \($0)" }
        // ``consumers()`` reports the other queues.
        if !broker.traits.contains(where: { $0.name == FleetBroker.longJobsQueue }) {
            missing.append("the queue \(FleetBroker.longJobsQueue)")
        }
        if !missing.isEmpty {
            add(
                .bad, "The broker lacks \(Format.list(missing)).", "apply the topology", command: "gaia topology apply",
                isFix: true,
                link: .checks)
        }
        if let fault = wiring.consumersFault {
            add(
                .warning,
                "The management plugin does not list the consumers, so another program could take jobs unnoticed: \(fault).",
                "check the broker's log, and the permissions of the user in management.url", link: .checks)
        }
        for (queue, strangers) in Dictionary(grouping: wiring.strangers, by: \.queue).sorted(by: { $0.key < $1.key })
        where FleetBroker.isOwn(queue: queue) && !DeadLetters.queues.contains(queue) {
            let names = Set(strangers.map { "the user \($0.user) on \($0.host)" }).sorted()
            add(
                .bad,
                "\(queue) has a consumer that is no process of the fleet: \(Format.list(names)). The jobs that it takes do not run.",
                "stop that program, and let it subscribe to gaia.results or gaia.events with a queue of its own",
                link: .checks,
                summary: .init("# queues have consumers that are no processes of the fleet", queue))
        }
    }

    func unpublished() {
        let groups = ledger?.overview.unpublished ?? []
        let refusing = broker.traits.filter { !FleetBroker.isOwn(queue: $0.name) && $0.refusal != nil }
        for (queue, own) in Dictionary(grouping: groups, by: \.replyTo).sorted(by: { $0.key ?? "" < $1.key ?? "" }) {
            let (givenUp, all) = (own.reduce(0) { $0 + $1.givenUp }, own.reduce(0) { $0 + $1.repeating + $1.givenUp })
            let destination = queue ?? FleetBroker.resultsExchange
            // A refusal names no queue. For gaia.results, any subscriber's can be the cause.
            let suspects = refusing.filter { queue == nil || $0.name == queue }
            let cause =
                suspects.isEmpty
                ? "\(queue == nil ? "a subscriber's queue" : "that queue") was probably full or had no majority"
                : Format.list(suspects.map { "the queue \($0.name) \($0.refusal ?? "")" })
            let what = "\(Format.capped(all)) \(all == 1 ? "result" : "results") of \(Format.list(own.map(\.type)))"
            let state = givenUp == 0 ? "The leader repeats them." : "No tries are left for \(Format.capped(givenUp))."
            let remedy = suspects.isEmpty ? "find the queue in the management UI, and empty" : "empty"
            add(
                .warning, "The broker has refused \(what) for \(destination): \(cause). \(state)",
                "\(remedy), repair or unbind it\(givenUp == 0 ? "" : "; then retry or drop the results")",
                command: "see gaia results list", link: .checks, fault: .resultsUnpublished, place: destination,
                size: all,
                summary: .init("The broker has refused results for # destinations", destination))
        }
    }
}

extension FleetBroker {
    /// Whether a queue holds jobs or dead letters of the fleet.
    fileprivate static func isOwn(queue: String) -> Bool {
        queue.hasPrefix(jobsQueue("")) || [enqueueQueue, orderedQueue, deadQueue, unroutableQueue].contains(queue)
    }
}
