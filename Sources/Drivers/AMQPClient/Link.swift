import CRabbitMQ
import PortableC
import SystemThreads

/// A connection with its input and output buffers. Only its IO thread uses it.
final class Link {
    /// After this many frames the loop does its other work.
    private static let maxFramesPerRead = 4096
    /// Number of heartbeat intervals without any data after which the connection counts as lost.
    private static let silentHeartbeats = 2

    let connection: RabbitConnection
    let outbound = WireBuffer()
    private let configuration: AMQPConfiguration
    /// Indexed by channel number. 0 is the connection itself.
    private var machines: [ChannelMachine]
    private var openChannels: Set<UInt16> = []
    private var frame = amqp_frame_t()
    /// Set after an error. The library must not be called any more, because it would crash after a frame that it cannot decode.
    private var failure: AMQPError?

    /// Whether a broker alarm blocks the connection. The broker does not read then, so a stalled send is not an error.
    var isBlocked = false {
        didSet {
            // After the alarm, waiting data gets the full time limit again.
            if sendingSince != nil { sendingSince = .now }
        }
    }
    /// Bytes written to the socket so far.
    private(set) var sentBytes: UInt64 = 0
    /// The position of the next encoded byte, counted like `sentBytes`.
    var outboundPosition: UInt64 { sentBytes + UInt64(outbound.count) }
    /// Whether there may be unread input that a poll of the socket does not report.
    private(set) var hasMoreInput = true

    private var lastReceived = MonotonicInstant.now
    private var lastSent = MonotonicInstant.now
    private var sendingSince: MonotonicInstant?

    init(_ connection: consuming RabbitConnection, _ configuration: AMQPConfiguration, channels: Int) {
        self.connection = connection
        self.configuration = configuration
        machines = Array(repeating: .idle, count: channels + 1)
    }

    func openChannel(_ channel: UInt16) throws(AMQPError) {
        try call(.openChannel(), channel: channel)
        machines[Int(channel)] = .idle
        openChannels.insert(channel)
    }

    func closeChannel(_ channel: UInt16) throws(AMQPError) {
        openChannels.remove(channel)
        try call(.closeChannel(), channel: channel)
    }

    func isOpen(_ channel: UInt16) -> Bool { openChannels.contains(channel) }

    /// Answers the broker, which has closed a channel.
    func acceptClosing(of channel: UInt16) {
        openChannels.remove(channel)
        MethodEncoder.channelCloseOk(channel: channel, into: outbound)
    }

    // MARK: Input

    func noteReadable() {
        lastReceived = .now
        hasMoreInput = true
    }

    /// Makes the next turn try to read, although the socket has not reported input.
    func noteMayRead() { hasMoreInput = true }

    /// Reads the available frames, up to a limit, and passes each action to `handle`.
    func readFrames(_ handle: (ChannelAction, UInt16) throws(AMQPError) -> Void) throws(AMQPError) {
        guard hasMoreInput || connection.hasBufferedInput else { return }
        hasMoreInput = false
        for _ in 0..<Self.maxFramesPerRead {
            guard try nextFrame() else { return }
            let channel = frame.channel
            guard Int(channel) < machines.count else {
                connection.releaseBuffers(channel: channel)
                continue
            }
            let action = machines[Int(channel)].receive(
                try FrameReader.read(frame), maxBodyBytes: configuration.maxBodyBytes)
            if case .none = action {
                // Everything has been copied. The two small frames before a body are released together with it, to save calls.
                if frame.frame_type == AMQP_FRAME_BODY { connection.releaseBuffers(channel: channel) }
                continue
            }
            connection.releaseBuffers(channel: channel)
            try handle(action, channel)
        }
        hasMoreInput = true
    }

    /// Passes the next frame to `body`, as librabbitmq has decoded it. Its memory is freed afterwards.
    ///
    /// - Returns: false if none has arrived within `limit`.
    func withNextFrame(
        within limit: Duration?, _ body: (amqp_frame_t) throws(AMQPError) -> Void
    ) throws(AMQPError) -> Bool {
        guard try nextFrame(within: limit) else { return false }
        let current = frame
        defer { connection.releaseBuffers(channel: current.channel) }
        try body(current)
        return true
    }

    /// Reads the next frame. Waits at most `limit`; without a limit it does not wait.
    private func nextFrame(within limit: Duration? = nil) throws(AMQPError) -> Bool {
        if let failure { throw failure }
        do throws(AMQPError) {
            return try connection.nextFrame(&frame, within: limit)
        } catch {
            failure = error
            if error.kind == .undecodable { try rejectUndecodable(error) }
            throw error
        }
    }

    /// Rejects a message that cannot be decoded, since it would otherwise be delivered on every new connection. The broker
    /// dead-letters or drops it. A message that was fetched with `get` stays in its queue.
    private func rejectUndecodable(_ error: AMQPError) throws(AMQPError) {
        // The broker sends the frames of a message without interruption, so no other message has started.
        for (channel, machine) in machines.enumerated() {
            guard case .header(let start) = machine, case .delivery(let tag, _) = start.origin else { continue }
            MethodEncoder.reject(tag, requeue: false, channel: UInt16(channel), into: outbound)
            MethodEncoder.send(try .closeConnection(), channel: 0, into: outbound)
            try flushAll(within: configuration.stallTimeout)
            connection.awaitClose(within: configuration.stallTimeout)
            throw AMQPError(
                .undecodable,
                "\(error) The message (exchange '\(start.exchange)', routing key '\(start.routingKey)') was "
                    + "rejected; the broker dead-letters it if the queue has a dead-letter exchange.")
        }
    }

    // MARK: Output

    /// Sends as much as the socket accepts without blocking.
    func flush() throws(AMQPError) {
        guard !outbound.isEmpty else { return }
        let sent = try connection.send(outbound)
        sentBytes += UInt64(sent)
        if sent > 0 { lastSent = .now }
        if outbound.isEmpty {
            sendingSince = nil
        } else if sent > 0 || sendingSince == nil {
            sendingSince = .now
        }
    }

    /// Sends everything, waiting for the socket. Do this before each call of the library, which writes to the same socket.
    func flushAll(within limit: Duration) throws(AMQPError) {
        try flush()
        let deadline = MonotonicInstant.now + limit
        while !outbound.isEmpty {
            let left = deadline.millisecondsLeft
            var descriptor = pollfd(fd: connection.descriptor, events: Int16(POLLOUT), revents: 0)
            guard left > 0, poll(&descriptor, 1, left) >= 0 || errno == EINTR else {
                throw stalled(limit)
            }
            try flush()
        }
    }

    /// Calls the broker while the connection is in use. If the broker refuses the call, it closes the channel.
    func call<Answer>(
        _ call: Call, channel: UInt16, _ read: (amqp_method_t) -> Answer
    ) throws(AMQPError) -> Answer {
        if let failure { throw failure }
        try flushAll(within: configuration.stallTimeout)
        let answer: Answer
        do throws(AMQPError) { answer = try connection.call(call, channel: channel, read) } catch {
            if case .channelClosed = error.kind { openChannels.remove(channel) } else { failure = error }
            throw error
        }
        lastSent = .now
        noteReadable()
        return answer
    }

    func call(_ call: Call, channel: UInt16) throws(AMQPError) { try self.call(call, channel: channel) { _ in } }

    // MARK: Calls that return something

    func queueStatus(_ call: Call, channel: UInt16) throws(AMQPError) -> AMQPQueueStatus? {
        try self.call(call, channel: channel) { answer in
            answer.decoded.map { decoded in
                let ok = decoded.assumingMemoryBound(to: amqp_queue_declare_ok_t.self).pointee
                return AMQPQueueStatus(messages: Int(ok.message_count), consumers: Int(ok.consumer_count))
            }
        }
    }

    /// - Returns: nil if the queue is empty.
    func get(_ call: Call, channel: UInt16) throws(AMQPError) -> AssembledContent? {
        var inbound = try self.call(call, channel: channel) { FrameReader.read(method: $0) }
        guard case .content = inbound else { return nil }
        while true {
            switch machines[Int(channel)].receive(inbound, maxBodyBytes: configuration.maxBodyBytes) {
            case .content(let content):
                connection.releaseBuffers(channel: channel)
                return content
            case .none: break
            default: throw AMQPError(.protocolViolation, "\(connection.endpoint) sent an incomplete message.")
            }
            repeat {
                guard try nextFrame(within: configuration.stallTimeout) else {
                    throw stalled(configuration.stallTimeout)
                }
            } while frame.channel != channel
            inbound = try FrameReader.read(frame)
        }
    }

    /// Starts a message and then opens another channel. A broker with an alarm reports it and stops reading. Without an alarm it
    /// answers the second request.
    func alarm(channel: UInt16, probe: UInt16) throws(AMQPError) -> String? {
        MethodEncoder.beginMessage(channel: channel, into: outbound)
        MethodEncoder.send(try .openChannel(), channel: probe, into: outbound)
        try flushAll(within: configuration.stallTimeout)
        while try nextFrame(within: configuration.stallTimeout) {
            switch (try FrameReader.read(frame), frame.channel) {
            case (.method(.blocked(let reason)), _):
                isBlocked = true
                return reason
            case (.method(.connectionClosed(let code, let reason)), _): throw connection.closed(code, reason)
            case (_, probe): return nil
            default: continue
            }
        }
        throw stalled(configuration.stallTimeout)
    }

    // MARK: Keeping alive

    /// Sends a heartbeat if one is due.
    /// - Returns: when to call it again.
    /// - Throws: kind `timeout` if the broker sent nothing, or accepted nothing, for too long.
    func keepAlive(_ now: MonotonicInstant) throws(AMQPError) -> MonotonicInstant {
        var deadline = MonotonicInstant.never
        if connection.heartbeat > .zero {
            let silence = max(
                connection.heartbeat, min(connection.heartbeat * Self.silentHeartbeats, configuration.stallTimeout))
            let silentUntil = lastReceived + silence
            if now >= silentUntil {
                throw AMQPError(
                    .timeout,
                    "\(connection.endpoint) sent nothing for \(silence), not even a heartbeat. Check the broker and the network."
                )
            }
            var next = lastSent + connection.heartbeat / 2
            if now >= next {
                // Data that waits for the socket serves as a heartbeat.
                if outbound.isEmpty {
                    MethodEncoder.heartbeat(into: outbound)
                    try flush()
                }
                next = now + connection.heartbeat / 2
            }
            deadline = min(silentUntil, next)
        }
        if let sendingSince, !isBlocked {
            let stalledAt = sendingSince + configuration.stallTimeout
            if now >= stalledAt { throw stalled(configuration.stallTimeout) }
            deadline = min(deadline, stalledAt)
        }
        return deadline
    }

    private func stalled(_ limit: Duration) -> AMQPError {
        AMQPError(.timeout, "\(connection.endpoint) accepted no data for \(limit). Check the broker and the network.")
    }
}
