import CRabbitMQ
import SystemThreads

/// A request to move messages from a queue to an exchange, in their order, with their routing keys and their encoded properties.
///
/// A message is acknowledged after the broker has confirmed its copy. So an interruption loses none, and can double one batch.
package struct AMQPRelay: Sendable {
    package struct Outcome: Sendable {
        package var moved = 0
        /// The target is full or missing. The refused messages stay in their queue.
        package var isRefused = false
        /// Messages that stay because their headers exceed a frame. Only the broker can make such a message, by adding `x-death`.
        package var unsendable = 0
    }

    package static let batchMax = 100
    /// The header that gets the property `user_id`, if the broker does not let us name that user.
    package static let userHeader = "x-original-user-id"

    let queue, exchange: String
    let idle: Duration
    let messagesMax: Int
    let mayImpersonate: Bool

    /// - Parameters:
    ///   - idle: it ends when no message has arrived for this long.
    ///   - messagesMax: it also ends after this many messages.
    ///   - mayImpersonate: see ``AMQPSession/mayImpersonate(at:)``.
    package init(from queue: String, to exchange: String, idle: Duration, messagesMax: Int, mayImpersonate: Bool) {
        (self.queue, self.exchange, self.idle) = (queue, exchange, idle)
        (self.messagesMax, self.mayImpersonate) = (messagesMax, mayImpersonate)
    }
}

/// Carries out an ``AMQPRelay``. It passes each frame on as it arrives, so no body is too large for it.
struct RelayRun {
    /// A batch ends when no further message follows within this time.
    private static let batchGap: Duration = .milliseconds(2)
    /// The broker adds these to a delivery. They are no part of the stored message.
    private static let deliveryHeaders = ["x-delivery-count", "x-acquired-count"]

    private let relay: AMQPRelay
    private let link: Link
    private let configuration: AMQPConfiguration
    private let source, target: UInt16
    private var outcome = AMQPRelay.Outcome()

    /// The message whose frames are arriving. It has no place in `batch` if it cannot be sent.
    private var incoming: (tag: UInt64, routingKey: [UInt8], missing: UInt64, isSent: Bool)?
    /// The messages that are copied and not acknowledged, each with the broker's answer.
    private var batch: [(tag: UInt64, isConfirmed: Bool?)] = []
    /// The number of messages that were published before `batch`.
    private var published: UInt64 = 0
    private var hasReturn = false
    /// The deliveries that count towards the limit.
    private var taken = 0

    init(_ relay: AMQPRelay, _ link: Link, _ configuration: AMQPConfiguration, source: UInt16, target: UInt16) {
        (self.relay, self.link, self.configuration) = (relay, link, configuration)
        (self.source, self.target) = (source, target)
    }

    mutating func run() throws(AMQPError) -> AMQPRelay.Outcome {
        do throws(AMQPError) {
            try link.call(.selectConfirms(), onOpen: target)
            try link.call(.limitPrefetch(UInt16(AMQPRelay.batchMax)), onOpen: source)
            // With the highest priority, we get the messages that other consumers return.
            let priority: [String: AMQPValue] = ["x-priority": .int(Int64(Int32.max))]
            try link.call(
                .consume(AMQPSubscription(queue: relay.queue, prefetch: 1, arguments: priority)), channel: source)
            while !outcome.isRefused, try copyBatch() { try settleBatch() }
        } catch {
            if case .channelClosed = error.kind { try close() }
            throw error
        }
        try close()
        return outcome
    }

    /// Returns the deliveries that we have not acknowledged, and drops their frames.
    private func close() throws(AMQPError) {
        for channel in [source, target] where link.isOpen(channel) { try link.closeChannel(channel) }
        while try link.withNextFrame(within: nil, { _ in }) {}
    }

    /// Reads until some messages are copied, and the broker has answered for all of them.
    ///
    /// - Returns: false if there are none.
    private mutating func copyBatch() throws(AMQPError) -> Bool {
        let link = self.link
        while true {
            let isWaiting = incoming != nil || batch.contains { $0.isConfirmed == nil }
            if !isWaiting, taken >= relay.messagesMax || batch.count >= AMQPRelay.batchMax { return !batch.isEmpty }
            try link.flushAll(within: configuration.stallTimeout)
            let limit = isWaiting ? configuration.stallTimeout : batch.isEmpty ? relay.idle : Self.batchGap
            if try link.withNextFrame(within: limit, { (frame) throws(AMQPError) in try take(frame) }) { continue }
            guard isWaiting else { return !batch.isEmpty }
            throw AMQPError(.timeout, "\(link.connection.endpoint) did not answer within \(limit). Check the broker.")
        }
    }

    private mutating func settleBatch() throws(AMQPError) {
        // A returned message is confirmed too, and the return does not name it.
        let confirmed = hasReturn ? [] : batch.filter { $0.isConfirmed == true }.map(\.tag)
        outcome.isRefused = confirmed.count < batch.count
        let isGapless = !outcome.isRefused && outcome.unsendable == 0
        for tag in isGapless ? confirmed.suffix(1) : confirmed[...] {
            MethodEncoder.acknowledge(tag, multiple: isGapless, channel: source, into: link.outbound)
        }
        outcome.moved += confirmed.count
        published += UInt64(batch.count)
        batch = []
        try link.flushAll(within: configuration.stallTimeout)
    }

    private mutating func take(_ frame: amqp_frame_t) throws(AMQPError) {
        switch Int32(frame.frame_type) {
        case AMQP_FRAME_METHOD: return try take(frame.payload.method, channel: frame.channel)
        case AMQP_FRAME_HEADER where frame.channel == source:
            guard let message = incoming, let decoded = frame.payload.properties.decoded else { return }
            let size = frame.payload.properties.body_size
            let isSent = publish(
                decoded.assumingMemoryBound(to: amqp_basic_properties_t.self).pointee,
                encodedBytes: frame.payload.properties.raw.len, routingKey: message.routingKey, bodyBytes: size)
            if isSent { batch.append((message.tag, nil)) } else { outcome.unsendable += 1 }
            incoming = (message.tag, [], size, isSent)
        case AMQP_FRAME_BODY where frame.channel == source:
            let part = frame.payload.body_fragment.raw
            if incoming?.isSent == true { MethodEncoder.body(part, channel: target, into: link.outbound) }
            incoming?.missing -= UInt64(part.count)
        default: return
        }
        if incoming?.missing == 0 { incoming = nil }
    }

    private mutating func take(_ method: amqp_method_t, channel: UInt16) throws(AMQPError) {
        let endpoint = link.connection.endpoint
        switch FrameReader.read(method: method) {
        case .content(let start) where channel == source:
            // A message beyond the limit returns to its queue when the channel closes.
            guard taken < relay.messagesMax, case .delivery(let tag, _) = start.origin,
                let deliver = method.decoded?.assumingMemoryBound(to: amqp_basic_deliver_t.self)
            else { return }
            taken += 1
            incoming = (tag, Array(deliver.pointee.routing_key.raw), .max, false)
        case .content: hasReturn = true
        case .method(.confirm(let number, let multiple, let positive)):
            for index in batch.indices where batch[index].isConfirmed == nil {
                let own = published + UInt64(index) + 1
                if own == number || multiple && own < number { batch[index].isConfirmed = positive }
            }
        case .method(.channelClosed(let closure)):
            link.acceptClosing(of: channel)
            throw closure.error(endpoint)
        case .method(.connectionClosed(let code, let reason)): throw link.connection.closed(code, reason)
        case .method(.blocked(let reason)):
            link.isBlocked = true
            throw AMQPError(.timeout, "\(endpoint) accepts no messages: \(reason).")
        default: break
        }
    }

    /// - Returns: false if the properties do not fit into a frame.
    private func publish(
        _ original: amqp_basic_properties_t, encodedBytes: Int, routingKey: [UInt8], bodyBytes: UInt64
    ) -> Bool {
        var properties = original
        var pool = FieldPool()
        func has(_ flag: Int32) -> Bool { original._flags & amqp_flags_t(flag) != 0 }
        let count = has(AMQP_BASIC_HEADERS_FLAG) ? Int(original.headers.num_entries) : 0
        var entries = UnsafeBufferPointer(start: original.headers.entries, count: count).filter { entry in
            !Self.deliveryHeaders.contains { entry.key.raw.elementsEqual($0.utf8) }
        }
        if has(AMQP_BASIC_USER_ID_FLAG), !relay.mayImpersonate, original.user_id.repairedText != configuration.user {
            properties._flags &= ~amqp_flags_t(AMQP_BASIC_USER_ID_FLAG)
            let table = pool.table([AMQPRelay.userHeader: .string(original.user_id.repairedText)])
            entries.removeAll { $0.key.raw.elementsEqual(AMQPRelay.userHeader.utf8) }
            entries += UnsafeBufferPointer(start: table.entries, count: 1)
        }
        if entries.count != count { properties._flags &= ~amqp_flags_t(AMQP_BASIC_HEADERS_FLAG) }
        if !entries.isEmpty { properties._flags |= amqp_flags_t(AMQP_BASIC_HEADERS_FLAG) }
        var (method, key) = (amqp_basic_publish_t(), routingKey)
        method.exchange = pool.shortString(relay.exchange, "the exchange's name")
        method.mandatory = 1
        let bytesMax = encodedBytes + pool.bytes + key.count
        let isSent = entries.withUnsafeMutableBufferPointer { entries in
            properties.headers = amqp_table_t(num_entries: Int32(entries.count), entries: entries.baseAddress)
            return key.withUnsafeMutableBytes { key in
                method.routing_key = amqp_bytes_t(key[...])
                return MethodEncoder.begin(
                    method, properties, bodyBytes: bodyBytes, fieldBytesMax: bytesMax, channel: target,
                    frameMax: link.connection.frameMax, into: link.outbound)
            }
        }
        // The fields point into the pool until here.
        pool.recycle()
        return isSent
    }
}
