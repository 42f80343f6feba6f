import Logging
import SystemThreads

/// What the owner of a consumer or publisher gives to its connections.
struct LinkContext: Sendable {
    let configuration: AMQPConfiguration
    let topology: AMQPTopology
    let logger: Logger
    let onEvent: (@Sendable (AMQPLinkEvent) -> Void)?
    let control = SocketControl()
}

/// The part of a connection that differs between consuming and publishing. Only the IO thread uses it.
protocol LinkRole: AnyObject {
    /// Maximum number of channels, numbered from 1.
    var channels: Int { get }
    /// Whether the connection must be closed for good.
    var isClosing: Bool { get }
    /// Sets up channels after a connect. It may block.
    func open(_ link: Link, generation: UInt32) throws(AMQPError)
    /// Called for each event on a channel.
    func handle(_ action: ChannelAction, channel: UInt16, _ link: Link) throws(AMQPError)
    /// Called when all available input has been read. Passes on the collected deliveries.
    func didReadInput()
    /// Takes commands and encodes the resulting frames.
    /// - Returns: the latest time for the next call.
    func work(_ link: Link, _ now: MonotonicInstant) throws(AMQPError) -> MonotonicInstant
    /// Whether `work` has more to encode and waits for room in the outbound buffer.
    var wantsToSend: Bool { get }
    /// Takes commands while there is no connection.
    func workOffline(_ now: MonotonicInstant) -> MonotonicInstant
    /// Whether everything that must be sent before closing was sent and answered.
    var isReadyToEnd: Bool { get }
    func blocked(_ isBlocked: Bool)
    /// Called when the connection was lost. `link` is nil if it was never established.
    func lost(_ link: Link?, _ error: AMQPError)
}

/// Connects, reads, writes and reconnects for a role, on the IO thread, until the role closes. An error that a retry cannot fix
/// ends it only before the first connection.
final class LinkDriver<Role: LinkRole> {
    /// A connection that lasted this long was good, so the backoff restarts.
    private static var stableAfter: Duration { .seconds(5) }

    private let context: LinkContext
    private var configuration: AMQPConfiguration { context.configuration }
    private let role: Role
    private let wakeup: Wakeup
    private var generation: UInt32 = 0
    /// Whether a connection was fully set up once. Later refusals may be temporary, for example while a password is changed or
    /// the broker's user database is restored. So they are retried.
    private var hasServed = false

    init(_ context: LinkContext, role: Role, wakeup: Wakeup) {
        self.context = context
        self.role = role
        self.wakeup = wakeup
    }

    /// - Returns: nil after a clean close; otherwise the error. Errors are returned only before the first connection.
    func run() -> AMQPError? {
        var schedule = configuration.backoff
        var round: [AMQPEndpoint] = []
        var waitsForLogin = false
        while !role.isClosing {
            if round.isEmpty { round = configuration.endpoints.shuffled() }
            guard let endpoint = round.popLast() else {
                return AMQPError(.invalidURL, "No endpoint is configured; give at least one host.", isPermanent: true)
            }
            let began = MonotonicInstant.now
            var link: Link?
            do throws(AMQPError) {
                try serve(endpoint, &link)
                return nil
            } catch {
                // There is a link only after the login.
                let isLogin = link == nil && error.isPermanent
                role.lost(link, error)
                // Closes the socket before the next attempt.
                link = nil
                if role.isClosing { return nil }
                // From now on all errors are retried: a user that is created again has no permissions at first.
                if isLogin, configuration.retriesFirstLogin { waitsForLogin = true }
                if error.isPermanent, !hasServed, !waitsForLogin { return error }
                if began + Self.stableAfter < .now {
                    schedule.reset()
                    round = []
                }
                if round.isEmpty { pause(schedule.next(), error) }
            }
        }
        return nil
    }

    private func pause(_ wait: Duration, _ error: AMQPError) {
        context.logger.warning(
            "cannot connect to the broker", metadata: ["error": "\(error)", "retry_after": "\(wait)"])
        context.onEvent?(.retrying(after: wait, error))
        let until = MonotonicInstant.now + wait
        while !role.isClosing {
            let now = MonotonicInstant.now
            let deadline = min(role.workOffline(now), until)
            if now >= until || role.isClosing { return }
            _ = Poll.wait(socket: -1, forWriting: false, wakeup: wakeup, until: deadline)
        }
    }

    /// Returns after a clean close. Sets `link` as soon as the connection is established.
    private func serve(_ endpoint: AMQPEndpoint, _ link: inout Link?) throws(AMQPError) {
        let connection = try RabbitConnection.open(
            endpoint, configuration, control: context.control, channels: role.channels)
        let opened = Link(connection, configuration, channels: role.channels)
        link = opened
        generation += 1
        try role.open(opened, generation: generation)
        hasServed = true
        // A process has many connections. Only a new one after a loss is news.
        context.logger.log(
            level: generation == 1 ? .debug : .info, "connected to the broker",
            metadata: ["endpoint": "\(endpoint)", "generation": "\(generation)"])
        context.onEvent?(.connected(generation: generation, endpoint: endpoint))
        do throws(AMQPError) {
            try stream(opened)
        } catch {
            context.logger.warning(
                "lost the connection to the broker", metadata: ["endpoint": "\(endpoint)", "error": "\(error)"])
            context.onEvent?(.disconnected(error))
            throw error
        }
        end(opened)
    }

    private func stream(_ link: Link) throws(AMQPError) {
        while true {
            try InlineExecutor.runTasks { () throws(AMQPError) in
                try link.readFrames { (action, channel) throws(AMQPError) in try self.handle(action, channel, link) }
            }
            role.didReadInput()
            let now = MonotonicInstant.now
            var deadline = try role.work(link, now)
            try link.flush()
            if role.isClosing, role.isReadyToEnd { return }
            deadline = min(deadline, try link.keepAlive(now))
            // Do not wait if there is input that poll cannot see, or if the role can send more.
            if link.hasMoreInput || link.connection.hasBufferedInput { continue }
            if role.wantsToSend, link.outbound.isEmpty {
                link.noteMayRead()
                continue
            }
            let isReadable = Poll.wait(
                socket: link.connection.descriptor, forWriting: !link.outbound.isEmpty, wakeup: wakeup, until: deadline)
            if isReadable { link.noteReadable() }
        }
    }

    private func handle(_ action: ChannelAction, _ channel: UInt16, _ link: Link) throws(AMQPError) {
        switch action {
        case .none: break
        case .blocked(let reason):
            link.isBlocked = true
            role.blocked(true)
            context.logger.warning("an alarm of the broker blocks publishing", metadata: ["reason": "\(reason)"])
            context.onEvent?(.blocked(reason: reason))
        case .unblocked:
            link.isBlocked = false
            role.blocked(false)
            context.logger.info("the broker accepts messages again")
            context.onEvent?(.unblocked)
        case .connectionClosed(let code, let reason):
            link.connection.answerConnectionClose()
            throw link.connection.closed(code, reason)
        case .violation(let what):
            throw AMQPError(.protocolViolation, "\(link.connection.endpoint) violated the protocol: \(what).")
        case .content, .confirm, .cancelledByBroker, .cancelOk, .channelClosed:
            try role.handle(action, channel: channel, link)
        }
    }

    /// Closes the channels first, so that the broker reads every acknowledgement. A busy quorum queue can still miss some, and
    /// then delivers those messages again: see ``AMQPSession/awaitAcknowledgements(in:)``.
    private func end(_ link: Link) {
        // A broker with an alarm does not read, so it would not answer.
        if link.isBlocked { return }
        do throws(AMQPError) {
            try link.flushAll(within: configuration.closeTimeout)
            for channel in 1...UInt16(role.channels) where link.isOpen(channel) {
                try link.connection.call(.closeChannel(), channel: channel, within: configuration.closeTimeout)
            }
            try link.connection.call(.closeConnection(), channel: 0, within: configuration.closeTimeout)
        } catch {
            context.logger.notice("the connection was not closed cleanly", metadata: ["error": "\(error)"])
        }
    }
}
