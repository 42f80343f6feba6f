import CRabbitMQ
import DequeModule
import Logging
import Synchronization
import SystemThreads

/// The publisher's part of a connection: window, confirms, returned messages. Only the IO thread uses it.
final class PublisherRole: LinkRole {
    private static let channel: UInt16 = 1
    private static let setupChannel: UInt16 = 2
    /// Limit for encoded bytes that wait for the socket. The last message may exceed it.
    private static let maxOutboundBytes = 256 << 10
    /// Messages to encode of one call before the next call gets its turn.
    private static let fairShare = 128

    private struct Ticket {
        let batch: PublishBatch
        let index: Int
        /// The position of its last byte, counted like ``Link/sentBytes``. If that many bytes were sent, the broker may have the
        /// message.
        let end: UInt64
    }

    private let publisher: AMQPPublisher
    private var context: LinkContext { publisher.context }
    private let configuration: AMQPConfiguration
    private var topology: RequiredTopology
    /// How long the broker may confirm nothing before the connection is replaced. Not shorter than the publish timeout.
    private let confirmTimeout: Duration
    private var tracker: ConfirmTracker<Ticket>
    /// Batches with unsent messages, each only once.
    private var queue = Deque<PublishBatch>()
    /// All unfinished batches, ordered by deadline.
    private var batchesByDeadline = Deque<PublishBatch>()
    private var isBlocked = false
    /// When the broker last confirmed something, or when the oldest unconfirmed message was sent.
    private var lastProgress = MonotonicInstant.now
    private var openedAt = MonotonicInstant.now
    /// Whether the broker has refused a message since the channel was opened.
    private var hasRefused = false
    /// Whether a call timed out or was cancelled while some of its messages were unconfirmed.
    private var hasAbandoned = false
    /// Whether the channel will be reopened. Nothing is sent until all sent messages have an answer.
    private var isRenewing = false
    private var closeDeadline = MonotonicInstant.never
    private var isPastCloseDeadline = false
    private(set) var isClosing = false
    let channels = 2

    init(_ publisher: AMQPPublisher) {
        self.publisher = publisher
        configuration = publisher.context.configuration
        topology = RequiredTopology(publisher.context.topology)
        confirmTimeout = max(publisher.context.configuration.stallTimeout, publisher.publishTimeout)
        tracker = ConfirmTracker(window: publisher.maxUnconfirmed)
    }

    var wantsToSend: Bool { !queue.isEmpty && !isBlocked && !isRenewing && tracker.hasRoom }
    /// If no call is waiting, the remaining unconfirmed messages have already timed out or were cancelled.
    var isReadyToEnd: Bool { tracker.open == 0 || batchesByDeadline.isEmpty || isPastCloseDeadline }

    func open(_ link: Link, generation: UInt32) throws(AMQPError) {
        try provideTopology(link)
        try openChannel(link)
        let state = AMQPPublisher.LinkState(isConnected: true, frameMax: link.connection.frameMax)
        publisher.linkState.withLock { $0 = state }
    }

    private func provideTopology(_ link: Link) throws(AMQPError) {
        try topology.provide(link, channel: Self.setupChannel, context)
    }

    private func openChannel(_ link: Link) throws(AMQPError) {
        try link.openChannel(Self.channel)
        try link.call(.selectConfirms(), channel: Self.channel)
        openedAt = .now
        (hasRefused, isRenewing) = (false, false)
    }

    func blocked(_ isBlocked: Bool) {
        self.isBlocked = isBlocked
        publisher.linkState.withLock { $0.isBlocked = isBlocked }
    }

    func didReadInput() {}

    // MARK: Input

    func handle(_ action: ChannelAction, channel: UInt16, _ link: Link) throws(AMQPError) {
        guard channel == Self.channel else { return }
        switch action {
        case .confirm(let tag, let multiple, let positive):
            let outcome: AMQPPublishOutcome = positive ? .confirmed : .refused
            lastProgress = .now
            if !positive { hasRefused = true }
            tracker.settle(tag, multiple: multiple) { $0.batch.settle($0.index, outcome) }
        case .content(let content): returned(content)
        case .channelClosed(let closure): try reopen(link, closure)
        default: break
        }
    }

    /// Returned messages have no number, but they come in publishing order. So this one belongs to the first open mandatory
    /// message after the last returned one that has the same properties.
    private func returned(_ content: AssembledContent) {
        guard case .returned(let code, let reason) = content.start.origin else { return }
        let ticket = tracker.returned { ticket in
            let message = ticket.batch.messages[ticket.index]
            return message.mandatory && Self.areSame(message.routingKey, content.start.routingKey)
                && Self.areSame(message.exchange, content.start.exchange)
                && UInt64(message.body.count) == content.header.bodyBytes
                && Self.areSame(message.properties.messageID, content.header.properties.messageID)
                && Self.areSame(message.properties.correlationID, content.header.properties.correlationID)
        }
        ticket?.batch.noteReturn(ticket?.index ?? 0, code: code, reason: reason)
    }

    /// Compares bytes. `String` treats é as one code point and é as two as equal.
    private static func areSame(_ left: String?, _ right: String?) -> Bool {
        left.map { Array($0.utf8) } == right.map { Array($0.utf8) }
    }

    /// The broker closed the channel, most likely because of one message (missing exchange, no permission). Its error names the
    /// exchange. Messages for that exchange did not arrive; other unconfirmed messages may have.
    private func reopen(_ link: Link, _ closure: ChannelClosure) throws(AMQPError) {
        let error = closure.error(link.connection.endpoint)
        context.logger.warning("the broker closed the publishing channel", metadata: ["error": "\(error)"])
        let parts = closure.reason.split(separator: "'", omittingEmptySubsequences: false)
        let isRefusal = closure.code == ReplyCode.notFound || closure.code == ReplyCode.accessRefused
        var culprit =
            isRefusal && closure.method == AMQP_BASIC_PUBLISH_METHOD && parts.count > 2 ? String(parts[1]) : nil
        // In permission errors the broker calls the default exchange "amq.default".
        if culprit == "amq.default" { culprit = "" }
        tracker.reset { ticket in
            let isCulprit = ticket.batch.messages[ticket.index].exchange == culprit
            ticket.batch.settle(
                ticket.index,
                isCulprit
                    ? .returned(code: closure.code, reason: error.message) : .unknown(reason: error.message))
        }
        MethodEncoder.channelCloseOk(channel: Self.channel, into: link.outbound)
        // The exchange may have been deleted, so declare it again if the user may.
        if culprit != nil { try provideTopology(link) }
        try openChannel(link)
    }

    private func giveUp(_ batch: PublishBatch, unsent: String, sent: String) {
        guard !batch.isFinished else { return }
        hasAbandoned = true
        batch.giveUp(unsent: unsent, sent: sent)
    }

    // MARK: Output

    func work(_ link: Link, _ now: MonotonicInstant) throws(AMQPError) -> MonotonicInstant {
        let deadline = take(now)
        if tracker.open == 0 || isBlocked || !link.outbound.isEmpty { lastProgress = now }
        try renewIfRefused(link, now)
        // A queue without a majority never confirms. Its messages must not fill the window and block other queues. If no queue
        // confirms anything, confirmDeadline replaces the connection instead.
        if hasAbandoned, !tracker.hasRoom, now < lastProgress + confirmTimeout / 2 {
            hasAbandoned = false
            tracker.forget { $0.batch.isFinished }
        }
        encode(link)
        return min(deadline, try confirmDeadline(link, now))
    }

    /// A broker can keep the connection alive and still confirm nothing, for example when a queue has no leader after a crash. By
    /// then the callers have timed out. After a reconnect the broker may confirm again.
    private func confirmDeadline(_ link: Link, _ now: MonotonicInstant) throws(AMQPError) -> MonotonicInstant {
        guard tracker.open > 0 else { return .never }
        let deadline = lastProgress + confirmTimeout
        if now >= deadline {
            throw AMQPError(
                .timeout,
                "\(link.connection.endpoint) confirmed none of \(tracker.open) messages for \(confirmTimeout). "
                    + "A queue may have no leader or no majority.")
        }
        return deadline
    }

    /// When a channel first publishes to a quorum queue, RabbitMQ 3.10 remembers which node leads it. If the leader is lost at
    /// that moment, the channel refuses all messages for the queue until that node returns. A new leader does not help. A new
    /// channel fixes that. If the queue is simply full, this costs two extra calls from time to time.
    private func renewIfRefused(_ link: Link, _ now: MonotonicInstant) throws(AMQPError) {
        guard hasRefused, !isBlocked, !isClosing, now >= openedAt + publisher.refusalTimeout else { return }
        isRenewing = true
        guard tracker.open == 0 else { return }
        context.logger.notice("the broker refused messages; reopening the publishing channel")
        try link.closeChannel(Self.channel)
        tracker.reset { _ in }
        try openChannel(link)
        context.onEvent?(.channelRenewed)
    }

    func workOffline(_ now: MonotonicInstant) -> MonotonicInstant { take(now) }

    private func take(_ now: MonotonicInstant) -> MonotonicInstant {
        for command in publisher.inbox.takeAll() {
            switch command {
            case .publish(let batch) where isClosing: batch.giveUp(unsent: "the publisher is closed")
            case .publish(let batch):
                batchesByDeadline.append(batch)
                queue.append(batch)
            case .cancel(let batch): giveUp(batch, unsent: "cancelled", sent: "cancelled before its confirm")
            case .close: beginClosing(now)
            }
        }
        let cause = isBlocked ? ", because a broker alarm blocks publishing" : ""
        while let batch = batchesByDeadline.first, batch.isFinished || batch.deadline <= now {
            giveUp(
                batch, unsent: "not sent within the publish timeout\(cause)",
                sent: "no confirm within the publish timeout\(cause)")
            batchesByDeadline.removeFirst()
        }
        while let batch = queue.first, !batch.hasUnsent { queue.removeFirst() }
        isPastCloseDeadline = now >= closeDeadline
        return min(batchesByDeadline.first?.deadline ?? .never, closeDeadline)
    }

    private func beginClosing(_ now: MonotonicInstant) {
        guard !isClosing else { return }
        isClosing = true
        closeDeadline = now + configuration.closeTimeout
        while let batch = queue.popFirst() {
            for index in batch.nextUnsent..<max(batch.messages.count, batch.nextUnsent) {
                if !batch.isSettled(index) { batch.settle(index, .notSent(reason: "the publisher is closed")) }
            }
            batch.nextUnsent = batch.messages.count
        }
    }

    private func encode(_ link: Link) {
        guard !isBlocked, !isRenewing else { return }
        while let batch = queue.popFirst() {
            var share = Self.fairShare
            while batch.hasUnsent, share > 0 {
                guard tracker.hasRoom, link.outbound.count < Self.maxOutboundBytes else {
                    // Continue with this batch next time.
                    queue.prepend(batch)
                    return
                }
                encodeNext(of: batch, link)
                share -= 1
            }
            if batch.hasUnsent { queue.append(batch) }
        }
    }

    private func encodeNext(of batch: PublishBatch, _ link: Link) {
        let index = batch.nextUnsent
        batch.nextUnsent += 1
        // After a lost connection the batch is encoded again. Messages that cannot be encoded already have an outcome.
        guard !batch.isSettled(index) else { return }
        let message = batch.messages[index]
        guard message.body.count <= configuration.maxBodyBytes else {
            return batch.settle(
                index,
                .unsendable(
                    reason: "its body of \(message.body.count) bytes is larger than \(configuration.maxBodyBytes)")
            )
        }
        let mark = link.outbound.count
        do throws(EncodingFailure) {
            try MethodEncoder.publish(
                message, channel: Self.channel, frameMax: link.connection.frameMax, into: link.outbound)
            tracker.sent(Ticket(batch: batch, index: index, end: link.outboundPosition))
        } catch {
            link.outbound.truncate(toCount: mark)
            batch.settle(index, .unsendable(reason: error.reason))
        }
    }

    // MARK: Disconnecting

    func lost(_ link: Link?, _ error: AMQPError) {
        publisher.linkState.withLock { $0.isConnected = false }
        publisher.directReplies.forget()
        blocked(false)
        let sentBytes = link?.sentBytes ?? 0
        var rewound: [PublishBatch] = []
        tracker.reset { ticket in
            if ticket.end <= sentBytes {
                ticket.batch.settle(ticket.index, .unknown(reason: error.message))
            } else if !ticket.batch.isFinished {
                // It was not sent completely, so send it again over the next connection. Tickets come in order, so the first one
                // counts.
                if rewound.last !== ticket.batch, !rewound.contains(where: { $0 === ticket.batch }) {
                    ticket.batch.nextUnsent = ticket.index
                    rewound.append(ticket.batch)
                }
            }
        }
        for batch in rewound.reversed() where !queue.contains(where: { $0 === batch }) { queue.prepend(batch) }
        _ = take(.now)
    }

    /// Called when the thread ends. Answers all waiting calls.
    func abandon() {
        _ = take(.now)
        tracker.reset { ticket in
            ticket.batch.settle(ticket.index, .unknown(reason: "the publisher closed before its confirm"))
        }
        while let batch = batchesByDeadline.popFirst() {
            giveUp(batch, unsent: "the publisher is closed", sent: "the publisher closed before its confirm")
        }
    }
}
