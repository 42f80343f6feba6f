import AMQPClient
import FleetBroker
import FleetModel
import FleetStatus

/// Replaces a queue by one with other arguments, and keeps its messages and bindings. ``QueueMove`` draws the parts.
///
/// 1. *Detour.* The gate takes the queue's bindings. One unbinding then sends all new messages to `new`.
/// 2. *Replace.* The queue's messages go to `old`. When nobody holds one any more, the queue is deleted and declared.
/// 3. *Restore.* The messages of `old` and `new` return. One binding opens the gate, and the queue gets its bindings back.
///
/// Each step can be repeated, and the parts that exist show where to go on. A refusal in the first two steps restores the old queue.
struct QueueMover {
    let wanted: AMQPQueue
    let topology: AMQPTopology
    let names: QueueMove
    let session: AMQPSession
    let inspector: QueueInspector
    let update: TopologyUpdate

    /// A message that the broker has routed has reached its queue after this time. No request can wait for that.
    static let settleTime: Duration = .milliseconds(500)
    static let pause: Duration = .milliseconds(100)
    /// A process of another release can declare the deleted queue before we do, with its own arguments.
    private static let replacementsMax = 3
    private static let resourceLocked = 405

    init(
        _ wanted: AMQPQueue, in topology: AMQPTopology, _ update: TopologyUpdate, _ session: AMQPSession,
        _ management: ManagementAddress
    ) {
        (self.wanted, self.topology, self.update, self.session) = (wanted, topology, update, session)
        names = QueueMove(of: wanted.name)
        inspector = QueueInspector(address: management, amqp: update.amqp)
    }

    var bindings: [AMQPBinding] { topology.bindings.filter { $0.queue == wanted.name } }
    var keepsOrder: Bool { wanted.arguments["x-single-active-consumer"] != nil }
    /// The gate is open while this binding exists.
    var opening: AMQPBinding { AMQPBinding(queue: wanted.name, exchange: names.gate, routingKey: "") }

    func run() async throws {
        try await lock()
        if try await session.hasExchange(names.back) {
            try await restore()
            update.say("finished the move of \(wanted.name)")
        }
        let hasBegun = try await session.hasExchange(names.gate)
        if let property = try await session.difference(from: wanted) {
            if !hasBegun, try await !check(property) { return }
            update.say("moving \(wanted.name), because its \(property) differs")
            do {
                if hasBegun { try await checkWriters() }
                try await detour(isNew: !hasBegun)
                try await replace()
            } catch let error where error is MoveRefusal || (error as? AMQPError)?.isRefusal == true {
                try await giveUp(error)
            }
        } else if !hasBegun {
            // Another command has moved it, while we waited for the lock.
            return try await session.declare(AMQPTopology(bindings: bindings))
        }
        try await restore()
        update.say("moved \(wanted.name)")
    }

    /// The broker releases the lock with our connection, which all other steps use too.
    private func lock() async throws {
        let end = ContinuousClock.now + update.patience
        while true {
            do throws(AMQPError) {
                return try await session.declare(AMQPTopology(queues: [Self.exclusive(names.lock)]))
            } catch {
                if error.kind == .accessRefused {
                    throw MoveRefusal("the user needs all permissions on gaia.move.*, as gaia-admin has: \(error)")
                }
                guard case .channelClosed(code: Self.resourceLocked, _) = error.kind else { throw error }
            }
            guard .now < end else {
                throw UnfinishedMove(
                    "another gaia topology apply moves it. If that one is dead, close the connection that owns \(names.lock)"
                )
            }
            try await Task.sleep(for: Self.settleTime)
        }
    }

    static func exclusive(_ name: String, _ arguments: [String: AMQPValue] = [:]) -> AMQPQueue {
        let classic = arguments.merging(["x-queue-type": .string("classic")]) { $1 }
        return AMQPQueue(name: name, durable: false, exclusive: true, arguments: classic)
    }

    /// Declares `old` and `new`, and then the gate. A message that expires in them is dead-lettered as from the queue itself.
    func declareParts() async throws {
        var arguments = wanted.arguments.filter { $0.key.hasPrefix("x-dead-letter-") }
        arguments["x-queue-type"] = .string("quorum")
        arguments["x-overflow"] = .string("reject-publish")
        arguments["x-delivery-limit"] = .int(FleetBroker.deadLetterDeliveryLimit)
        var parts = AMQPTopology()
        for name in [names.old, names.new] {
            parts.exchanges.append(AMQPExchange(name: name, kind: "fanout"))
            parts.bindings.append(AMQPBinding(queue: name, exchange: name, routingKey: ""))
            // If another release has begun the move, its queues are as good.
            _ = try await session.difference(from: AMQPQueue(name: name, arguments: arguments))
        }
        try await session.declare(parts)
        let gate = AMQPExchange(name: names.gate, kind: "fanout", arguments: ["alternate-exchange": .string(names.new)])
        // This binding carries no messages. It keeps the mark from being deleted.
        let hold = AMQPBinding(queue: "", exchange: QueueMove.mark, routingKey: wanted.name)
        try await session.declare(
            AMQPTopology(
                exchanges: [AMQPExchange(name: QueueMove.mark, kind: "direct"), gate],
                bindings: [hold.leading(toExchange: names.gate)]))
    }

    /// A message that reaches the queue both directly and through the gate arrives once. So nothing changes until the last step.
    private func detour(isNew: Bool) async throws {
        let foreign = try await inspector.bindings(to: wanted.name).filter { !bindings.contains($0) }
        try await declareParts()
        try await checkPolicyOfParts()
        if !foreign.isEmpty {
            try await session.declare(AMQPTopology(exchanges: [AMQPExchange(name: names.foreign, kind: "fanout")]))
        }
        // If the gate was closed, new messages must not overtake those in `new`.
        if isNew { try await session.declare(AMQPTopology(bindings: [opening])) }
        let all = bindings + foreign
        try await session.declare(AMQPTopology(bindings: all.map { $0.leading(toExchange: names.gate) }))
        for binding in all + [opening] { try await session.unbind(binding) }
    }

    private func replace() async throws {
        for _ in 0..<Self.replacementsMax {
            try await drain()
            try await session.deleteQueue(wanted.name)
            if try await session.difference(from: wanted) == nil { return }
        }
        throw MoveRefusal("a process declares it again and again with other arguments; stop that process")
    }

    /// Returns when the queue has no message, and nobody holds one of its messages.
    private func drain() async throws {
        let mayImpersonate = try await session.mayImpersonate(at: QueueMove.mark)
        var end = ContinuousClock.now + update.patience
        var (hadConsumers, watch) = (true, UnsettledWatch())
        try await Task.sleep(for: Self.settleTime)
        while true {
            // A process that looked for a move just before ours began can bind the queue again.
            for binding in bindings { try await session.unbind(binding) }
            if let status = try await count(wanted.name) {
                // A dispatcher must get all ordered jobs or none. It has no subscription for a moment each minute.
                let isServed = status.consumers > 0 || hadConsumers
                let hasTaken = try await count(names.old)?.messages ?? 0 > 0
                hadConsumers = status.consumers > 0
                if status.messages > 0 || status.consumers > 0, !keepsOrder || !isServed || hasTaken {
                    let backlog = try await take(status, mayImpersonate: mayImpersonate)
                    if backlog >= AMQPRelay.batchMax { end = .now + update.patience }
                }
                if status.messages > 0 {
                    watch = UnsettledWatch()
                } else if try await isSettled(status, &watch) {
                    return
                }
            }
            guard .now < end else {
                throw MoveRefusal(
                    "after \(update.patience.components.seconds) s, consumers still held messages of it, or messages still "
                        + "arrived by its name. Stop those programs, or raise --wait")
            }
            try await Task.sleep(for: hadConsumers ? Self.pause : Self.settleTime)
        }
    }

    /// - Returns: how many messages it has moved to `old`.
    private func take(_ status: AMQPQueueStatus, mayImpersonate: Bool) async throws -> Int {
        if keepsOrder {
            let mark = AMQPExchange(name: QueueMove.orderedMark, kind: "fanout")
            try await session.declare(AMQPTopology(exchanges: [mark]))
        }
        // Other consumers can return a message at any time, so we listen for longer.
        let outcome = try await session.relay(
            AMQPRelay(
                from: wanted.name, to: names.old, idle: status.consumers > 0 ? .seconds(1) : Self.pause,
                messagesMax: status.messages + AMQPRelay.batchMax / 2, mayImpersonate: mayImpersonate))
        if outcome.unsendable > 0 {
            throw MoveRefusal(
                "it has a message whose headers are too large to be published again; remove that message, "
                    + "for example with gaia dead drop")
        }
        if outcome.isRefused { throw MoveRefusal("the broker refuses messages for \(names.old); check its policy") }
        return outcome.moved
    }

    /// For a queue without ready messages. A quorum queue counts everybody who holds a message as a consumer.
    private func isSettled(_ status: AMQPQueueStatus, _ watch: inout UnsettledWatch) async throws -> Bool {
        let facts = try await inspector.facts(of: wanted.name)
        let isKnown = status.consumers == 0 && facts.type == "quorum" && facts.messagesDlx ?? 0 == 0
        guard isKnown || watch.showsNone(facts) else { return false }
        let last = try await count(wanted.name)
        return last?.messages == 0 && (status.consumers > 0 || last?.consumers == 0)
    }

    /// Nil if the answer proves nothing: RabbitMQ reports an empty queue if the queue does not answer within 250 ms.
    func count(_ queue: String) async throws -> AMQPQueueStatus? {
        let asked = ContinuousClock.now
        let status = try await session.queueStatus(queue) ?? AMQPQueueStatus(messages: 0, consumers: 0)
        return status.messages > 0 || status.consumers > 0 || .now - asked < .milliseconds(250) ? status : nil
    }

    private func giveUp(_ reason: any Error) async throws -> Never {
        // The first jobs would return behind the others.
        if keepsOrder, try await count(names.old)?.messages != 0, try await count(wanted.name)?.messages != 0 {
            throw UnfinishedMove("\(reason)")
        }
        try await restore()
        throw MoveRefusal("\(reason)")
    }
}

extension AMQPError {
    /// Whether the broker has refused one request, and the connection still works.
    fileprivate var isRefusal: Bool {
        if case .channelClosed = kind { true } else { kind == .accessRefused }
    }
}
