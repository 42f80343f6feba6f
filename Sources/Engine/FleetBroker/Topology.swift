import AMQPClient
import FleetModel

extension FleetBroker {
    /// All exchanges, queues and bindings of the fleet, with queues for these subsystems. It can be declared repeatedly.
    package static func topology(subsystems: some Sequence<String>) -> AMQPTopology {
        var topology = AMQPTopology(moveMark: QueueMove.mark)
        topology.exchanges = [
            AMQPExchange(
                name: jobsExchange, kind: "topic", arguments: ["alternate-exchange": .string(unroutableExchange)]),
            AMQPExchange(name: resultsExchange, kind: "topic"),
            AMQPExchange(name: eventsExchange, kind: "topic"),
            AMQPExchange(name: enqueueExchange, kind: "fanout"),
            AMQPExchange(name: deadExchange, kind: "fanout"),
            AMQPExchange(name: unroutableExchange, kind: "fanout"),
        ]
        topology.queues = [
            AMQPQueue(name: deadQueue, arguments: quorumWithHighLimit),
            AMQPQueue(
                name: unroutableQueue, arguments: quorumWithHighLimit.merging(quorumWithDeadLetters) { high, _ in high }
            ),
            AMQPQueue(name: enqueueQueue, arguments: quorumWithDeadLetters),
            AMQPQueue(name: orderedQueue, arguments: quorumInOrder),
            AMQPQueue(name: longJobsQueue, arguments: quorumForNotes),
        ]
        topology.bindings = [
            AMQPBinding(queue: enqueueQueue, exchange: enqueueExchange, routingKey: ""),
            AMQPBinding(queue: deadQueue, exchange: deadExchange, routingKey: ""),
            AMQPBinding(queue: orderedQueue, exchange: jobsExchange, routingKey: orderedPrefix + "#"),
            // Last, because producers publish while this is declared on an empty broker. A job with a group that waited here
            // would be overtaken. Before this binding exists, the broker returns the job, and its producer sends it again.
            AMQPBinding(queue: unroutableQueue, exchange: unroutableExchange, routingKey: ""),
        ]
        for subsystem in Set(subsystems).sorted() {
            let queue = jobsQueue(subsystem)
            topology.queues.append(AMQPQueue(name: queue, arguments: quorumWithDeadLetters))
            topology.bindings.append(AMQPBinding(queue: queue, exchange: jobsExchange, routingKey: "\(subsystem).#"))
        }
        return topology
    }

    private static let quorum: [String: AMQPValue] = ["x-queue-type": .string("quorum")]

    /// For dead letters. Reading a message and returning it counts as a delivery, and above the limit the broker drops the
    /// message. Since RabbitMQ 4.0 the default limit is only 20.
    private static let quorumWithHighLimit: [String: AMQPValue] = quorum.merging([
        "x-delivery-limit": .int(deadLetterDeliveryLimit)
    ]) { $1 }

    /// The broker drops the oldest notes, so it never refuses a new one.
    private static let quorumForNotes: [String: AMQPValue] = quorumWithHighLimit.merging([
        "x-max-length": .int(Int64(LongJobNote.keptMax)), "x-message-ttl": .int(LongJobNote.lifetime.milliseconds),
    ]) { $1 }

    /// At-least-once dead-lettering works only with `reject-publish`.
    private static let quorumWithDeadLetters: [String: AMQPValue] = quorum.merging([
        "x-delivery-limit": .int(deliveryLimit),
        "x-dead-letter-exchange": .string(deadExchange),
        "x-dead-letter-strategy": .string("at-least-once"),
        "x-overflow": .string("reject-publish"),
    ]) { $1 }

    /// The broker must never dead-letter a valid job here, because later jobs of its group would overtake it. Without a limit,
    /// RabbitMQ 3 returns messages to the end of the queue.
    private static let quorumInOrder: [String: AMQPValue] = quorumWithDeadLetters.merging([
        "x-delivery-limit": .int(deadLetterDeliveryLimit), "x-single-active-consumer": .bool(true),
    ]) { $1 }
}

extension AMQPTopology {
    package func adding(_ other: AMQPTopology) -> AMQPTopology {
        AMQPTopology(
            exchanges: exchanges + other.exchanges, queues: queues + other.queues, bindings: bindings + other.bindings,
            moveMark: moveMark ?? other.moveMark)
    }
}
