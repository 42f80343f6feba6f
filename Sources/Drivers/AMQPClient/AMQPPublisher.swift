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

    /// A command from another thread to the IO thread.
    enum Command: Sendable {
        case publish(PublishBatch)
        case cancel(PublishBatch)
        case close
    }

    private struct State {
        var isClosing = false
        /// Messages of the calls that have not returned yet.
        var pending = 0
        var counts = AMQPPublishCounts()
    }

    /// What the IO thread reports about its connection.
    struct LinkState {
        var isConnected = false
        var isBlocked = false
        /// The size agreed for the latest connection; nil before the first one.
        var frameMax: Int?
    }

    let context: LinkContext
    let directReplies: DirectReplies
    let maxUnconfirmed: Int
    let publishTimeout: Duration
    let refusalTimeout: Duration
    let inbox = Inbox<Command>()
    let linkState = Mutex(LinkState())
    private let maxPending: Int
    private let state = Mutex(State())
    private let ended = OneShot<Void>()
    /// False once it runs, or was closed before that.
    private let canStart = Atomic(true)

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
        context = LinkContext(configuration: configuration, topology: topology, logger: logger, onEvent: onEvent)
        directReplies = DirectReplies(context)
        self.maxUnconfirmed = maxUnconfirmed
        self.publishTimeout = publishTimeout
        self.refusalTimeout = refusalTimeout
        self.maxPending = maxPending
    }

    /// Connects, and reconnects whenever the connection is lost, until ``close()`` is called or the task is cancelled. Both close
    /// the connection cleanly. Call it once.
    ///
    /// - Throws: errors that a retry cannot fix, such as wrong credentials or a topology that conflicts with the broker's. It
    ///   throws only before the first connection is up. If the broker is down, it keeps trying. After the first connection it
    ///   retries after every error.
    package func run() async throws(AMQPError) {
        guard canStart.exchange(false, ordering: .relaxed) else { return }
        defer { end() }
        try await IOThread.run(name: "amqp-publish") { [self] in
            let role = PublisherRole(self)
            defer { role.abandon() }
            return LinkDriver(context, role: role, wakeup: inbox.wakeup).run()
        } onCancel: {
            beginClosing()
        }
    }

    /// Publishes messages in order and waits until the broker has answered for each.
    ///
    /// The whole array needs one hop to the IO thread and one continuation. Concurrent calls are interleaved. Without a
    /// connection, or during a broker alarm, the call waits, at most for the publish timeout. After that, messages that were not
    /// sent are `notSent`, and those that were sent are `unknown`. The same happens when the calling task is cancelled. ``run()``
    /// must be running.
    ///
    /// Direct replies can be sent later than the other messages, because a new address is checked first. One whose address the broker
    /// cannot decode gets the same outcome as a message for a queue that does not exist.
    ///
    /// - Returns: one outcome per message, in the same order. Errors are reported as outcomes; it never throws.
    package func publish(_ messages: [AMQPMessage]) async -> [AMQPPublishOutcome] {
        await publish(messages, within: nil)
    }

    /// The same with a shorter time limit than the publish timeout.
    package func publish(_ messages: [AMQPMessage], within limit: Duration?) async -> [AMQPPublishOutcome] {
        let addresses = Set(messages.lazy.compactMap(DirectReplies.address))
        if addresses.isEmpty { return await send(messages, within: limit) }
        async let ordinary = send(messages.filter { DirectReplies.address(of: $0) == nil }, within: limit)
        let undecodable = await directReplies.undecodable(among: addresses)
        let replies = messages.filter { DirectReplies.address(of: $0).map { !undecodable.contains($0) } ?? false }
        var replied = await send(replies, within: limit)[...]
        var others = await ordinary[...]
        return messages.map { message in
            guard let address = DirectReplies.address(of: message) else { return others.removeFirst() }
            guard undecodable.contains(address) else { return replied.removeFirst() }
            return message.mandatory ? .returned(code: ReplyCode.noRoute, reason: "NO_ROUTE") : .confirmed
        }
    }

    private func send(_ messages: [AMQPMessage], within limit: Duration?) async -> [AMQPPublishOutcome] {
        guard !messages.isEmpty else { return [] }
        let batch = PublishBatch(messages: messages, deadline: .now + publishTimeout)
        let refusal = admit(messages.count)
        if let refusal {
            batch.giveUp(unsent: refusal)
        } else if !inbox.post(.publish(batch)) {
            batch.giveUp(unsent: "the publisher is closed")
        }
        let timer = limit.map { startTimer($0) { self.cancel(batch) } }
        defer { timer?.cancel() }
        let outcomes = await batch.answer.waitUncancelled(onCancel: { cancel(batch) })
        state.withLock { state in
            if refusal == nil { state.pending -= messages.count }
            for outcome in outcomes { state.counts.count(outcome) }
        }
        return outcomes
    }

    /// - Returns: nil if these messages now count as pending, otherwise the reason.
    private func admit(_ count: Int) -> String? {
        state.withLock { state -> String? in
            if state.isClosing { return "the publisher is closed" }
            if state.pending > 0, state.pending + count > maxPending {
                return "\(state.pending) messages are waiting and the limit is \(maxPending); publish more slowly"
            }
            state.pending += count
            return nil
        }
    }

    private func cancel(_ batch: PublishBatch) {
        // A refused batch does not count as pending, so the inbox must not keep its messages.
        guard batch.answer.value == nil else { return }
        let isWithdrawn = inbox.withdraw { if case .publish(let other) = $0 { other === batch } else { false } }
        if isWithdrawn { batch.giveUp(unsent: "cancelled") } else { inbox.post(.cancel(batch)) }
    }

    /// Number of messages by outcome since the start.
    package var counts: AMQPPublishCounts { state.withLock { $0.counts } }

    /// Takes no more messages, waits a few seconds for outstanding confirms, and closes the connection cleanly. Messages that
    /// were not sent become `notSent`.
    package func close() async {
        beginClosing()
        if canStart.exchange(false, ordering: .relaxed) { end() }
        await ended.waitUncancelled()
    }

    /// Whether the publisher is connected.
    package var isConnected: Bool { linkState.withLock { $0.isConnected } }
    /// The largest frame that can be sent, in bytes. The properties of a message must fit into one.
    package var frameMax: Int { linkState.withLock { $0.frameMax } ?? context.configuration.frameMax }
    /// Whether a broker alarm blocks publishing.
    package var isBlocked: Bool { linkState.withLock { $0.isBlocked } }
    /// Whether the publisher is connected and the broker accepts messages.
    package var isOpen: Bool { isConnected && !isBlocked }

    private func beginClosing() {
        state.withLock { $0.isClosing = true }
        inbox.post(.close)
    }

    /// However it ended, nobody must be left waiting.
    private func end() {
        linkState.withLock { $0 = LinkState(frameMax: $0.frameMax) }
        for case .publish(let batch) in inbox.close() { batch.giveUp(unsent: "the publisher is closed") }
        ended.set(())
    }
}
