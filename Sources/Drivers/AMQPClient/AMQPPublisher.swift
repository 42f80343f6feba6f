import Logging
import Synchronization
import SystemThreads

/// Publishes with confirms over its own connection, and reconnects automatically.
///
/// ```swift
/// let publisher = AMQPPublisher(configuration: configuration, logger: logger)
/// async let running: Void = publisher.run()
/// let outcomes = await publisher.publish(messages)
/// ```
package final class AMQPPublisher: Sendable {
    /// Default limit for the number of waiting messages.
    package static let defaultMaxPending = 200_000

    private let configuration: AMQPConfiguration
    private let topology: AMQPTopology
    private let maxUnconfirmed: Int
    private let publishTimeout: Duration
    private let refusalTimeout: Duration
    private let logger: Logger
    private let onEvent: (@Sendable (AMQPLinkEvent) -> Void)?
    private let inbox: PublisherInbox
    private let lifecycle = LinkLifecycle()
    private let counted = Mutex(AMQPPublishCounts())

    /// - Parameters:
    ///   - topology: declared after every connect. If the user may not declare it, it is only checked.
    ///   - maxUnconfirmed: maximum number of messages that are sent but not yet confirmed.
    ///   - publishTimeout: time limit for one call of ``publish(_:)``.
    ///   - maxPending: maximum number of waiting messages of all calls together. A call that would exceed it gets `notSent`,
    ///     unless it is the only one.
    ///   - refusalTimeout: how long to keep using a channel after the broker refused messages on it. Then it is reopened.
    ///   - onEvent: called on the IO thread, so it must return at once.
    package init(
        configuration: AMQPConfiguration, topology: AMQPTopology = AMQPTopology(), maxUnconfirmed: Int = 2000,
        publishTimeout: Duration = .seconds(30), maxPending: Int = AMQPPublisher.defaultMaxPending,
        refusalTimeout: Duration = .seconds(5), logger: Logger, onEvent: (@Sendable (AMQPLinkEvent) -> Void)? = nil
    ) {
        self.configuration = configuration
        self.topology = topology
        self.maxUnconfirmed = maxUnconfirmed
        self.publishTimeout = publishTimeout
        self.refusalTimeout = refusalTimeout
        self.logger = logger
        self.onEvent = onEvent
        inbox = PublisherInbox(maxPending: maxPending, frameMax: configuration.frameMax)
    }

    /// Connects, and reconnects whenever the connection is lost, until ``close()`` is called or the task is cancelled. Both close
    /// the connection cleanly. Call it once.
    ///
    /// - Throws: errors that a retry cannot fix, such as wrong credentials or a topology that conflicts with the broker's. It
    ///   throws only before the first connection is up. If the broker is down, it keeps trying. After the first connection it
    ///   retries after every error.
    package func run() async throws(AMQPError) {
        guard lifecycle.begin() else { return }
        defer {
            abandon()
            lifecycle.end()
        }
        inbox.markRunning()
        try await withTaskCancellation(onCancel: { [inbox] in inbox.close() }) { () async throws(AMQPError) in
            try await LinkLifecycle.onThread(named: "amqp-publish") { [self] in
                let role = PublisherRole(
                    configuration, topology, inbox: inbox, maxUnconfirmed: maxUnconfirmed,
                    publishTimeout: publishTimeout, refusalTimeout: refusalTimeout, logger: logger, onEvent: onEvent)
                defer { role.abandon() }
                return LinkDriver(configuration, role: role, wakeup: inbox.wakeup, logger: logger, onEvent: onEvent)
                    .run()
            }
        }
    }

    /// Publishes messages in order and waits until the broker has answered for each.
    ///
    /// The whole array needs one hop to the IO thread and one continuation. Concurrent calls are interleaved. Without a
    /// connection, or during a broker alarm, the call waits, at most for the publish timeout. After that, messages that were not
    /// sent are `notSent`, and those that were sent are `unknown`. The same happens when the calling task is cancelled. ``run()``
    /// must be running.
    ///
    /// - Returns: one outcome per message, in the same order. Errors are reported as outcomes; it never throws.
    package func publish(_ messages: [AMQPMessage]) async -> [AMQPPublishOutcome] {
        guard !messages.isEmpty else { return [] }
        let id = inbox.nextID()
        let deadline = MonotonicInstant.now + publishTimeout
        let outcomes = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let batch = PublishBatch(id: id, messages: messages, deadline: deadline, continuation: continuation)
                if let refusal = inbox.post(batch) {
                    batch.giveUp(unsent: .notSent(reason: refusal), sent: .notSent(reason: refusal))
                } else if Task.isCancelled {
                    // The cancellation handler may have run before the batch was posted.
                    inbox.cancel(id)
                }
            }
        } onCancel: {
            inbox.cancel(id)
        }
        counted.withLock { counts in
            for outcome in outcomes { counts.count(outcome) }
        }
        return outcomes
    }

    /// Number of messages by outcome since the start.
    package var counts: AMQPPublishCounts { counted.withLock { $0 } }

    /// Takes no more messages, waits a few seconds for outstanding confirms, and closes the connection cleanly. Messages that
    /// were not sent become `notSent`.
    package func close() async {
        inbox.close()
        if lifecycle.endIfNotStarted() { abandon() }
        await lifecycle.waitUntilEnded()
    }

    /// Whether the publisher is connected.
    package var isConnected: Bool { inbox.isConnected.load(ordering: .acquiring) }
    /// The largest frame that can be sent, in bytes. The properties of a message must fit into one.
    package var frameMax: Int { inbox.frameMax.load(ordering: .acquiring) }
    /// Whether a broker alarm blocks publishing.
    package var isBlocked: Bool { inbox.isBlocked.load(ordering: .acquiring) }
    /// Whether the publisher is connected and the broker accepts messages.
    package var isOpen: Bool { isConnected && !isBlocked }

    private func abandon() {
        for batch in inbox.end() {
            batch.giveUp(
                unsent: .notSent(reason: "the publisher is closed"), sent: .notSent(reason: "the publisher is closed"))
        }
    }
}
