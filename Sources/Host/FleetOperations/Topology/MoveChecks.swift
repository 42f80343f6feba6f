import AMQPClient
import FleetBroker
import FleetModel
import FleetStatus

/// Finds the queues that cannot be moved safely, before anything is changed.
extension QueueMover {
    /// - Parameter property: the first in which the queue differs.
    /// - Returns: false if the queue is a stream that can stay as it is.
    func check(_ property: String) async throws -> Bool {
        if try await inspector.facts(of: wanted.name).type == "stream" {
            guard wanted.arguments["x-queue-type"] == .string("stream") else {
                throw MoveRefusal("it is a stream, which cannot be emptied; copy its messages elsewhere, and remove it")
            }
            try await session.declare(AMQPTopology(bindings: bindings))
            update.say(
                "kept the stream \(wanted.name), although its \(property) differs: clients have its offsets, and a move "
                    + "would change them. A policy can change its limits")
            return false
        }
        var transient = wanted
        transient.durable = false
        var next: String? = property
        if property == "durable" { next = try await session.difference(from: transient) }
        if next == "auto_delete" {
            throw MoveRefusal(
                "it has auto-delete, so reading it can delete its messages; let workers empty it, and stop them")
        }
        if let alarm = try await AMQPSession.withConnection(update.amqp, { try await $0.alarm() }) {
            throw MoveRefusal("the broker accepts no messages: \(alarm)")
        }
        let status = try await session.queueStatus(wanted.name) ?? AMQPQueueStatus(messages: 0, consumers: 0)
        try await checkWriters()
        try await checkConsumers(status)
        try await checkRoom(status)
        return true
    }

    /// Messages that are sent to a queue by its name pass no gate, so they are lost while it is replaced.
    func checkWriters() async throws {
        guard wanted.name == FleetBroker.longJobsQueue else { return }
        for queue in topology.queues where queue.name.hasPrefix(FleetBroker.jobsQueue("")) {
            guard try await session.queueStatus(queue.name)?.consumers ?? 0 > 0 else { continue }
            throw MoveRefusal("workers write to it directly; stop all workers and gaia web for this step")
        }
    }

    private func checkConsumers(_ status: AMQPQueueStatus) async throws {
        guard status.consumers > 0 else { return }
        // The plugin has the statistics of a new queue after some seconds.
        let end = ContinuousClock.now + min(update.patience, .seconds(30))
        var facts = try await inspector.facts(of: wanted.name)
        while facts.reductions == nil, .now < end {
            try await Task.sleep(for: Self.settleTime)
            facts = try await inspector.facts(of: wanted.name)
        }
        if facts.reductions == nil {
            throw MoveRefusal("it has consumers, and the broker has no statistics of it; stop those processes")
        }
    }

    private func checkRoom(_ status: AMQPQueueStatus) async throws {
        let facts = try await inspector.facts(of: wanted.name)
        for (name, size) in [("max-length", Double(status.messages)), ("max-length-bytes", facts.messageBytes ?? 0)] {
            var limits = [facts.effectivePolicyDefinition?[name]?.double].compactMap(\.self)
            if case .int(let own)? = wanted.arguments["x-\(name)"] { limits.append(Double(own)) }
            guard let limit = limits.min(), size > limit else { continue }
            throw MoveRefusal(
                "its messages exceed the new queue's \(name) of \(Int(limit)); let consumers take some, remove some, "
                    + "or raise the limit if a policy sets it")
        }
    }

    /// A policy for all queues of the broker also applies to `old` and `new`.
    func checkPolicyOfParts() async throws {
        for name in [names.old, names.new] {
            guard let policy = try await inspector.policy(of: name, within: update.patience) else { continue }
            let drops =
                policy["overflow"]?.string == "drop-head" && (policy["max-length"] ?? policy["max-length-bytes"]) != nil
            guard drops || policy["expires"] != nil || policy["message-ttl"] != nil else { continue }
            throw MoveRefusal(
                "a policy would let \(name) drop messages; change its pattern so that it leaves out gaia.*")
        }
    }
}
