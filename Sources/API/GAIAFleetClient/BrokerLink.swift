import AMQPClient
import FleetBroker
import FleetModel
import Logging

/// The two connections of a client: one publishes, the other has the reply queue. They reconnect until ``task`` is cancelled.
///
/// After a reconnect it publishes the jobs again whose results are still expected, also those of an earlier link. A worker recognises such
/// a repeat by its key and runs nothing. It replies with the stored result, or when the job ends.
struct BrokerLink: Sendable {
    /// Names this link to the ``PendingReplies``.
    let number: Int
    let producer: JobProducer
    let queue: ReplyQueue
    /// Runs the connections. It gives an error that a retry cannot fix to the ``PendingReplies``, and ends.
    let task: Task<Void, Never>

    init(_ configuration: AMQPConfiguration, pending: PendingReplies, timeout: Duration, logger: Logger) {
        let losses = AsyncSignal()
        let number = pending.begin(losses: losses)
        let producer = JobProducer(configuration, publishTimeout: timeout, logger: logger)
        let queue = ReplyQueue(configuration, logger: logger) { event in
            switch event {
            case .connected, .consumerRestored: pending.queueCreated(by: number)
            default: break
            }
        }
        (self.number, self.producer, self.queue) = (number, producer, queue)
        // The link outlives the call that has opened it. If that is a handler, the link must not inherit its job and its trace.
        task = Task.detached {
            do {
                try await Self.run(producer, queue, pending, losses, logger)
                pending.end(number, FleetClientError.unavailable("the client's connections to the broker were closed"))
            } catch {
                pending.end(number, error)
            }
        }
    }

    private static func run(
        _ producer: JobProducer, _ queue: ReplyQueue, _ pending: PendingReplies, _ losses: AsyncSignal, _ logger: Logger
    )
        async throws
    {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await producer.run() }
            group.addTask { try await queue.consumer.run() }
            group.addTask {
                for await batch in queue.consumer.deliveries {
                    for delivery in batch { pending.arrived(delivery) }
                    queue.consumer.acknowledge(batch.map(\.tag))
                }
            }
            group.addTask { await askForLostReplies(producer, queue, pending, losses, logger) }
            try await group.next()
            // Cancelling closes the connections cleanly.
            group.cancelAll()
            try await group.waitForAll()
        }
    }

    private static func askForLostReplies(
        _ producer: JobProducer, _ queue: ReplyQueue, _ pending: PendingReplies, _ losses: AsyncSignal, _ logger: Logger
    ) async {
        var failures = 0
        while !Task.isCancelled {
            let (lost, generation) = pending.lost(atMost: FleetClient.jobsMax)
            if lost.isEmpty {
                await losses.wait(atMost: .seconds(60))
                continue
            }
            let messages = lost.map { message -> AMQPMessage in
                var message = message
                message.properties.replyTo = queue.name
                return message
            }
            let outcomes = await producer.publisher.publish(messages)
            pending.repeated(zip(messages, outcomes).filter { $1 == .confirmed }.map(\.0), generation: generation)
            guard let outcome = outcomes.first(where: { $0 != .confirmed }), !Task.isCancelled else {
                failures = 0
                continue
            }
            failures += 1
            logger.warning("results may be lost, and asking for them again has failed; this is retried: \(outcome)")
            // Cancellation ends the sleep and then the loop.
            try? await Task.sleep(for: RetryLoop(cap: .seconds(10)).pause(afterFailure: failures))
        }
    }
}
