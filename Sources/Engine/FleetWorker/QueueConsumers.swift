import AMQPClient
import FleetBroker
import FleetBrokerHealth
import FleetModel
import Logging
import Synchronization
import SystemThreads

/// A worker's subscriptions, each on a connection of its own.
///
/// Channels would not separate them. If a quorum queue has no majority, RabbitMQ never answers a subscription to it, or closes the
/// whole connection. The other subsystems must start and go on.
final class QueueConsumers: Sendable {
    private struct Member {
        let subsystem: String
        let consumer: AMQPConsumer
        let link: LinkStatus
    }

    /// The subsystems whose first subscription was refused.
    private final class Refusals: Sendable { let subsystems = Mutex<Set<String>>([]) }

    /// How long a connection can be down before that is reported. A reconnect takes less.
    static let patience: Duration = .seconds(10)

    private let members: [Member]

    init(
        _ subsystems: [String], _ amqp: AMQPConfiguration, tag: String, prefetch: (String) -> UInt16, logger: Logger,
        hints: BrokerHints
    ) {
        let refusals = Refusals()
        members = subsystems.map { subsystem in
            var (amqp, logger) = (amqp, logger)
            amqp.connectionName += " \(subsystem)"
            logger[metadataKey: "subsystem"] = "\(subsystem)"
            let link = LinkStatus(role: "consume", part: "worker")
            let subscription = AMQPSubscription(
                queue: FleetBroker.jobsQueue(subsystem), prefetch: prefetch(subsystem), consumerTag: tag,
                arguments: FleetBroker.ownConsumer)
            let consumer = AMQPConsumer(
                configuration: amqp, subscriptions: [subscription],
                topology: FleetBroker.topology(subsystems: [subsystem]), logger: logger,
                onEvent: { event in
                    link.note(event)
                    switch event {
                    case .consumerCancelled, .disconnected: hints.doubt([subsystem])
                    case .declaredAgain(let parts): hints.note(vanished: parts)
                    default: break
                    }
                },
                // A worker that can serve no queue at all is set up wrongly, and should end with that error.
                failsAtStart: {
                    refusals.subsystems.withLock { refused in
                        refused.insert(subsystem)
                        return refused.count == subsystems.count
                    }
                })
            return Member(subsystem: subsystem, consumer: consumer, link: link)
        }
    }

    /// See ``AMQPConsumer/run()``.
    func run() async throws {
        try await withThrowingDiscardingTaskGroup { group in
            for member in members { group.addTask { try await member.consumer.run() } }
        }
    }

    func close() async {
        await withDiscardingTaskGroup { group in
            for member in members { group.addTask { await member.consumer.close() } }
        }
    }

    /// Passes each batch of deliveries to `take`, until all consumers are closed. A slow call holds up only its own queue.
    func receive(on threads: any TaskExecutor, _ take: @escaping @Sendable ([AMQPDelivery]) async -> Void) async {
        await withDiscardingTaskGroup { group in
            for (index, member) in members.enumerated() {
                group.addTask(executorPreference: threads) {
                    for await var batch in member.consumer.deliveries {
                        // Each consumer uses only its first channel. So the number of the channel can name the consumer.
                        for position in batch.indices { batch[position].tag = batch[position].tag.on(index + 1) }
                        await take(batch)
                    }
                }
            }
        }
    }

    func acknowledge(_ tags: [AMQPDeliveryTag]) { settle(tags) { $0.acknowledge($1) } }

    func reject(_ tags: [AMQPDeliveryTag], requeue: Bool) { settle(tags) { $0.reject($1, requeue: requeue) } }

    private func settle(_ tags: [AMQPDeliveryTag], _ send: (AMQPConsumer, [AMQPDeliveryTag]) -> Void) {
        // The tag of a picked job has the channel 0.
        for (channel, own) in Dictionary(grouping: tags, by: \.channel) where channel > 0 {
            send(members[Int(channel) - 1].consumer, own.map { $0.on(1) })
        }
    }

    /// See ``AMQPConsumer/limit(queue:prefetch:)``.
    func limit(_ subsystem: String, prefetch: UInt16) {
        member(subsystem)?.consumer.limit(queue: FleetBroker.jobsQueue(subsystem), prefetch: prefetch)
    }

    // MARK: Health

    var links: [LinkStatus] { members.map(\.link) }

    func link(of subsystem: String) -> LinkStatus? { member(subsystem)?.link }

    /// Why the queue of a subsystem cannot be consumed. Nil if it can, or if its connection has only just broken.
    func fault(of subsystem: String) -> String? { link(of: subsystem)?.fault(lasting: Self.patience) }

    private func member(_ subsystem: String) -> Member? { members.first { $0.subsystem == subsystem } }
}

extension AMQPDeliveryTag {
    fileprivate func on(_ channel: Int) -> AMQPDeliveryTag {
        AMQPDeliveryTag(generation: generation, channel: UInt16(channel), value: value)
    }
}
