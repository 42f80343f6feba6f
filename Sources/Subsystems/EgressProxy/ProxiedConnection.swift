import AddressPolicy
import Glibc
import NIOCore
import NIOPosix

/// A client's connection through the proxy. Each socket is read again only when the other has accepted the previous bytes.
///
/// When a peer closes its side, NIO reads the rest without being asked. So bytes can arrive in any stage.
///
/// Sendable: only the proxy's event loop uses it.
final class ProxiedConnection: @unchecked Sendable {
    private enum Stage {
        case handshake(SocksHandshake)
        /// The host is being resolved. The outbound proxy's name, if `outbound` is set.
        case resolving
        case connecting
        case relaying
        /// Sending the rest to the client, then closing.
        case ending
        case closed
    }

    let listener: EgressListener
    private let loop: EgressLoop
    private let client: any Channel
    private var remote: (any Channel)?
    private var stage = Stage.handshake(SocksHandshake())
    private var host = ""
    private var port: UInt16 = 0
    /// Set if it goes through an outbound proxy, until that has answered.
    private var outbound: ProxyHandshake?
    /// Bytes from the client that cannot be relayed yet.
    private var held = ByteBuffer()
    private var hasClientEnded = false
    private var wasOpen = false
    /// When the connection to the server must be open.
    private let connectDeadline: ContinuousClock.Instant
    private var lastActivity = ContinuousClock.now
    private var timer: Scheduled<Void>?

    init(_ client: any Channel, _ listener: EgressListener, _ loop: EgressLoop) {
        self.client = client
        self.listener = listener
        self.loop = loop
        connectDeadline = .now + listener.limits.connectTimeout
    }

    func start() -> EventLoopFuture<Void> {
        at(connectDeadline) { self.close() }
        return watch(client)
    }

    func close() {
        if case .closed = stage { return }
        stage = .closed
        timer?.cancel()
        timer = nil
        loop.forget(self)
        listener.removeConnection(wasOpen: wasOpen)
        remote?.close(promise: nil)
        client.close(promise: nil)
    }

    /// Replaces the timer.
    private func at(_ instant: ContinuousClock.Instant, _ action: @escaping @Sendable () -> Void) {
        timer?.cancel()
        timer = loop.eventLoop.scheduleTask(in: TimeAmount(instant - .now), action)
    }

    // MARK: Events

    private func watch(_ channel: any Channel) -> EventLoopFuture<Void> {
        channel.eventLoop.makeCompletedFuture {
            try channel.syncOptions?.setOption(.autoRead, value: false)
            try channel.syncOptions?.setOption(.maxMessagesPerRead, value: 1)
            try channel.syncOptions?.setOption(.allowRemoteHalfClosure, value: true)
            try channel.pipeline.syncOperations.addHandler(Events(self))
        }
    }

    private final class Events: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer
        private let connection: ProxiedConnection

        init(_ connection: ProxiedConnection) { self.connection = connection }

        func channelActive(context: ChannelHandlerContext) {
            if context.channel === connection.remote { connection.connected() }
            context.read()
        }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            connection.take(unwrapInboundIn(data), from: context.channel)
        }

        func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
            if event as? ChannelEvent == .inputClosed { connection.ended(context.channel, isGone: false) }
        }

        func channelInactive(context: ChannelHandlerContext) { connection.ended(context.channel, isGone: true) }
    }

    private func take(_ bytes: ByteBuffer, from source: any Channel) {
        switch stage {
        case .handshake(let handshake): continueHandshake(handshake, bytes)
        case .relaying where source === remote: relayToClient(bytes)
        case .relaying where outbound?.stage != .tunnel: relayToRemote(bytes)
        case .resolving, .connecting, .relaying: held.writeImmutableBuffer(bytes)
        case .ending, .closed: break
        }
    }

    /// - Parameter isGone: false if the peer has only closed its sending side.
    private func ended(_ source: any Channel, isGone: Bool) {
        let isClient = source === client
        if isClient { hasClientEnded = true }
        switch stage {
        case .handshake: close()
        case .relaying where outbound?.stage != .tunnel:
            guard let other = isClient ? remote : client else { return }
            send([], to: other) { isGone ? self.close() : other.close(mode: .output, promise: nil) }
        case .relaying where !isClient: fail(.notReachable("it closed the connection"))
        case .resolving, .connecting, .relaying, .ending: if isClient, isGone { close() }
        case .closed: break
        }
    }

    /// - Parameter then: called when the socket has accepted these and all earlier bytes, or has failed.
    private func send(_ bytes: [UInt8], to channel: any Channel, then: @escaping @Sendable () -> Void = {}) {
        channel.writeAndFlush(ByteBuffer(bytes: bytes)).whenComplete { _ in then() }
    }

    // MARK: Connecting

    private func continueHandshake(_ handshake: SocksHandshake, _ bytes: ByteBuffer) {
        var handshake = handshake
        var step = handshake.take(bytes.readableBytesView)
        var answers: [UInt8] = []
        while case .answer(let answer) = step {
            answers += answer
            step = handshake.take([])
        }
        stage = .handshake(handshake)
        if !answers.isEmpty { send(answers, to: client) }
        // A failed write closes the connection.
        guard case .handshake = stage else { return }
        switch step {
        case .wait, .answer: client.read()
        case .refuse(let answer): end(saying: answer)
        case .connect(let host, let port):
            (self.host, self.port) = (host, port)
            held.writeBytes(handshake.rest)
            if listener.isBlocked(host, port) { fail(.blocked) } else { resolve() }
        }
    }

    private func resolve() {
        if let address = IPAddress(host) { return route([address]) }
        // Only a direct connection cannot do without the addresses.
        let isDirect = listener.policy.route(to: host, port: port, addresses: []) == .direct
        let deadline = isDirect ? connectDeadline : .now + OutboundProxy.lookupTimeout
        at(deadline) { deadline < self.connectDeadline ? self.route([]) : self.fail(.timeout) }
        lookUp(host, with: loop.names, until: deadline) { if self.outbound == nil { self.route($0) } }
    }

    private func lookUp(
        _ name: String, with names: NameResolver, until deadline: ContinuousClock.Instant,
        then: @escaping @Sendable ([IPAddress]) -> Void
    ) {
        stage = .resolving
        let isAsked = names.resolve(name, for: ObjectIdentifier(listener), until: deadline) { addresses in
            self.loop.eventLoop.execute { if case .resolving = self.stage { then(addresses) } }
        }
        // Not `.limit`, which blames the page: the requests of all pages share the resolver.
        if !isAsked { fail(.notReachable("too many names are waiting to be resolved")) }
    }

    /// - Parameter addresses: the host's addresses; empty if it has none, or if the lookup has not ended in time.
    private func route(_ addresses: [IPAddress]) {
        switch listener.policy.route(to: host, port: port, addresses: addresses) {
        case .refused(let kind): fail(.refused(kind))
        case .direct: connectToAllowed(addresses)
        case .proxy(let proxy):
            // Browsers wait for our reply. Another client, which has sent bytes early, is refused.
            guard held.readableBytes == 0 else { return end(saying: []) }
            outbound = ProxyHandshake(proxy, host: host, port: port)
            at(connectDeadline) { self.fail(.timeout) }
            lookUp(proxy.host, with: loop.proxyNames, until: connectDeadline) { self.connect($0[...], or: .noName) }
        }
    }

    private func connectToAllowed(_ addresses: [IPAddress]) {
        var refusal: AddressKind?
        var allowed: [IPAddress] = []
        for address in addresses {
            switch listener.policy.judge(address, host: host) {
            case .allowed: allowed.append(address)
            case .refused(let kind): refusal = refusal ?? kind
            }
        }
        connect(allowed[...], or: refusal.map { .refused($0) } ?? .noName)
    }

    /// Connects to the first address that works. `reason` is reported if there is none.
    private func connect(_ addresses: ArraySlice<IPAddress>, or reason: EgressFailure.Reason) {
        guard let address = addresses.first else { return fail(reason) }
        stage = .connecting
        timer?.cancel()
        // Each address gets an equal share of the remaining time, so that one that does not answer leaves time for the others.
        let bootstrap = ClientBootstrap(group: loop.eventLoop)
            .connectTimeout(TimeAmount((connectDeadline - .now) / addresses.count))
            .channelInitializer { channel in
                self.remote = channel
                return self.watch(channel)
            }
        let (bytes, port) = (ByteBuffer(bytes: address.bytes), Int(outbound?.proxy.port ?? port))
        loop.eventLoop.makeCompletedFuture { try SocketAddress(packedIPAddress: bytes, port: port) }
            .assumeIsolated().flatMap { bootstrap.connect(to: $0) }
            .whenFailure { error in
                guard case .connecting = self.stage else { return }
                self.connect(addresses.dropFirst(), or: Self.reason(error))
            }
    }

    private static func reason(_ error: any Error) -> EgressFailure.Reason {
        if case ChannelError.connectTimeout = error { return .timeout }
        return .notReachable((error as? IOError).map { String(cString: strerror($0.errnoCode)) } ?? "\(error)")
    }

    private func connected() {
        guard case .connecting = stage else { return }
        stage = .relaying
        wasOpen = true
        listener.opened()
        lastActivity = .now
        closeWhenIdle()
        send(SocksHandshake.Reply.succeeded.bytes, to: client)
        continueWithClient()
    }

    private func fail(_ reason: EgressFailure.Reason) {
        let reported = outbound.map { reason.blaming($0.proxy) } ?? reason
        listener.failed(EgressFailure(host: host, port: port, reason: reported))
        let reply: SocksHandshake.Reply =
            switch reason {
            case .refused, .blocked: .notAllowed
            case .noName: .hostUnreachable
            case .notReachable: .connectionRefused
            case .timeout: .timeout
            case .limit, .proxy: .failed
            }
        end(saying: wasOpen ? [] : reply.bytes)
    }

    private func end(saying answer: [UInt8]) {
        stage = .ending
        at(connectDeadline) { self.close() }
        remote?.close(promise: nil)
        send(answer, to: client) { self.close() }
    }

    // MARK: Relaying

    private func closeWhenIdle() {
        let deadline = lastActivity + listener.limits.idleTimeout
        if deadline <= .now { close() } else { at(deadline) { self.closeWhenIdle() } }
    }

    /// Relays what the client has sent while it had to wait, and reads more.
    private func continueWithClient() {
        let bytes = held
        held = ByteBuffer()
        if bytes.readableBytes > 0 { take(bytes, from: client) } else { client.read() }
        if hasClientEnded { ended(client, isGone: !client.isActive) }
    }

    private func relayToRemote(_ bytes: ByteBuffer) {
        let isWithinLimits = listener.countBytes(sent: bytes.readableBytes)
        let translated = outbound?.take(fromClient: bytes.readableBytesView)
        remote?.writeAndFlush(translated.map { ByteBuffer(bytes: $0) } ?? bytes).whenSuccess {
            if self.outbound?.stage != .tunnel { self.client.read() }
        }
        relayed(isWithinLimits)
    }

    private func relayToClient(_ bytes: ByteBuffer) {
        let isWithinLimits = listener.countBytes(received: bytes.readableBytes)
        let wasTunnel = outbound?.stage == .tunnel
        var bytes = bytes
        do {
            if let (forClient, forProxy) = try outbound?.take(fromProxy: bytes.readableBytesView) {
                if outbound?.stage == .done { outbound = nil }
                if let remote, !forProxy.isEmpty { send(forProxy, to: remote) }
                bytes = ByteBuffer(bytes: forClient)
            }
        } catch {
            return fail(.proxy(error))
        }
        client.writeAndFlush(bytes).whenComplete { result in
            if case .success = result { self.remote?.read() } else { self.close() }
        }
        if wasTunnel, outbound == nil { continueWithClient() }
        relayed(isWithinLimits)
    }

    private func relayed(_ isWithinLimits: Bool) {
        lastActivity = .now
        guard !isWithinLimits else { return }
        listener.failed(EgressFailure(host: host, port: port, reason: .limit))
        close()
    }
}
