import AddressPolicy
import CLinux
import Glibc
import SystemThreads

/// The thread that accepts and makes connections, and relays bytes.
///
/// Sendable: only its own thread uses its mutable state. Other threads use the inbox.
final class EgressLoop: @unchecked Sendable {
    let inbox = Inbox<EgressMessage>()
    private let user: UInt32
    private let connectionsMax: Int
    private let names: NameResolver
    /// Resolves the outbound proxy's name. That must not wait behind public names, for which no answer may come.
    private lazy var proxyNames = NameResolver(threads: 1, waitingMax: connectionsMax)
    private let poller = Poller.required()
    private var listeners: [UInt64: EgressListener] = [:]
    private var connections: [UInt64: ProxiedConnection] = [:]
    private var lastID: UInt64 = 0
    private var closers: [CheckedContinuation<Void, Never>] = []
    private var isClosing = false
    private var nextSweep = ContinuousClock.now
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 64 << 10, alignment: 16)

    /// The lowest two bits of a token. The other bits are the id.
    private enum Source: UInt64 {
        case inbox, listener, client, remote
    }

    /// Not `.limit`, which blames the page: the requests of all pages share the resolver.
    private static let resolverIsBusy = EgressFailure.Reason.notReachable("too many names are waiting to be resolved")
    private static let acceptsPerTurn = 64
    private static let sweepInterval: Duration = .milliseconds(500)

    init(user: UInt32, connectionsMax: Int, names: NameResolver) {
        self.user = user
        self.connectionsMax = connectionsMax
        self.names = names
    }

    deinit { buffer.deallocate() }

    func run() {
        poller.watch(inbox.wakeup.descriptor, for: .read, token: Source.inbox.rawValue)
        while !isClosing {
            // Without connections there are no deadlines.
            let wait: Int32 = connections.isEmpty ? -1 : Int32(Self.sweepInterval / .milliseconds(1))
            poller.wait(milliseconds: wait) { token, _ in handle(token) }
            for message in inbox.takeAll() { handle(message) }
            sweep()
        }
        end()
    }

    private func end() {
        names.close()
        for message in inbox.close() { handle(message) }
        for connection in Array(connections.values) { close(connection) }
        for listener in listeners.values { Glibc.close(listener.descriptor) }
        listeners = [:]
        for closer in closers { closer.resume() }
    }

    // MARK: Events

    private func handle(_ message: EgressMessage) {
        switch message {
        case .openListener(let listener):
            listeners[listener.id] = listener
            poller.watch(listener.descriptor, for: .read, token: listener.id << 2 | Source.listener.rawValue)
        case .closeListener(let id):
            guard let listener = listeners.removeValue(forKey: id) else { return }
            Glibc.close(listener.descriptor)
            for connection in Array(connections.values) where connection.listener === listener { close(connection) }
        case .resolved(let id, let addresses):
            guard let connection = connections[id], case .resolving = connection.stage, connection.outbound == nil
            else { return }
            route(connection, addresses)
            update(connection)
        case .proxyResolved(let id, let addresses):
            guard let connection = connections[id], case .resolving = connection.stage else { return }
            tryNext(connection, addresses, .noName)
            update(connection)
        case .close(let continuation):
            isClosing = true
            if let continuation { closers.append(continuation) }
        }
    }

    private func handle(_ token: UInt64) {
        let id = token >> 2
        switch Source(rawValue: token & 3) {
        case .listener: if let listener = listeners[id] { accept(listener) }
        case .client, .remote: if let connection = connections[id] { serve(connection) }
        case .inbox, nil: break
        }
    }

    private func accept(_ listener: EgressListener) {
        for _ in 0..<Self.acceptsPerTurn {
            guard let (descriptor, port) = Sockets.accept(listener.descriptor) else { return }
            var owner: UInt32 = 0
            guard gaia_peer_user(port, listener.port, &owner) == 0, owner == user else {
                Glibc.close(descriptor)
                continue
            }
            guard connections.count < connectionsMax, listener.addConnection() else {
                listener.failed(EgressFailure(host: "", port: 0, reason: .limit))
                Glibc.close(descriptor)
                continue
            }
            lastID += 1
            let connection = ProxiedConnection(id: lastID, listener: listener, client: descriptor, now: .now)
            connections[connection.id] = connection
            update(connection)
        }
    }

    /// Continues a connection as far as possible without blocking.
    private func serve(_ connection: ProxiedConnection) {
        switch connection.stage {
        case .handshake: continueHandshake(connection)
        case .resolving: break
        case .connecting(let rest, _): checkConnect(connection, rest)
        case .relaying: relay(connection)
        case .ending: write(&connection.client)
        }
        update(connection)
    }

    /// Closes the connection if it is finished; otherwise watches its sockets for what it needs next.
    private func update(_ connection: ProxiedConnection) {
        guard connections[connection.id] != nil else { return }
        if connection.isOver { return close(connection) }
        change(&connection.client, connection.clientWants, connection.id << 2 | Source.client.rawValue)
        change(&connection.remote, connection.remoteWants, connection.id << 2 | Source.remote.rawValue)
    }

    private func change(_ side: inout ProxiedConnection.Side, _ wants: (reads: Bool, writes: Bool), _ token: UInt64) {
        guard side.descriptor >= 0, (side.watchedReads, side.watchedWrites) != wants else { return }
        let events: Poller.Events = wants.reads ? (wants.writes ? [.read, .write] : .read) : wants.writes ? .write : []
        poller.watch(side.descriptor, for: events, token: token, isWatched: side.isWatched)
        (side.watchedReads, side.watchedWrites) = wants
        side.isWatched = wants.reads || wants.writes
    }

    private func close(_ connection: ProxiedConnection) {
        connections[connection.id] = nil
        Glibc.close(connection.client.descriptor)
        if connection.remote.descriptor >= 0 { Glibc.close(connection.remote.descriptor) }
        connection.listener.removeConnection(wasOpen: connection.wasOpen)
    }

    private func sweep() {
        let now = ContinuousClock.now
        guard !connections.isEmpty, now >= nextSweep else { return }
        nextSweep = now + Self.sweepInterval
        for connection in Array(connections.values) where connection.deadline <= now {
            switch connection.stage {
            case .resolving where now < connection.connectDeadline: route(connection, [])
            case .resolving: fail(connection, .timeout)
            case .connecting(let rest, _): tryNext(connection, rest, .timeout)
            case .handshake, .relaying, .ending:
                close(connection)
                continue
            }
            update(connection)
        }
    }

    // MARK: Stages

    private func continueHandshake(_ connection: ProxiedConnection) {
        write(&connection.client)
        guard connection.client.unsent.isEmpty, case .handshake(var handshake) = connection.stage,
            let bytes = read(&connection.client)
        else { return }
        var step = handshake.take(bytes)
        while case .answer(let answer) = step {
            connection.client.unsent += answer
            write(&connection.client)
            step = handshake.take([])
        }
        connection.stage = .handshake(handshake)
        switch step {
        case .wait, .answer: break
        case .refuse(let answer): end(connection, saying: answer)
        case .connect(let host, let port):
            connection.host = host
            connection.port = port
            connection.remote.unsent = handshake.rest[...]
            resolve(connection)
        }
    }

    private func resolve(_ connection: ProxiedConnection) {
        if let address = IPAddress(connection.host) { return route(connection, [address]) }
        // Only a direct connection cannot do without the addresses.
        let isDirect =
            connection.listener.policy.route(to: connection.host, port: connection.port, addresses: []) == .direct
        let deadline = isDirect ? connection.connectDeadline : .now + OutboundProxy.lookupTimeout
        connection.stage = .resolving(until: deadline)
        let id = connection.id
        let isAsked = names.resolve(connection.host, until: deadline) { [inbox] in inbox.post(.resolved(id, $0)) }
        if !isAsked { fail(connection, Self.resolverIsBusy) }
    }

    /// - Parameter addresses: the host's addresses; empty if it has none, or if the lookup has not ended in time.
    private func route(_ connection: ProxiedConnection, _ addresses: [IPAddress]) {
        switch connection.listener.policy.route(to: connection.host, port: connection.port, addresses: addresses)
        {
        case .refused(let kind): fail(connection, .refused(kind))
        case .direct: connectToAllowed(connection, addresses)
        case .proxy(let proxy):
            // Browsers wait for our reply. Bytes that another client has sent early would bypass the handshake.
            guard connection.remote.unsent.isEmpty else { return end(connection, saying: []) }
            connection.outbound = ProxyHandshake(proxy, host: connection.host, port: connection.port)
            connection.stage = .resolving(until: connection.connectDeadline)
            let id = connection.id
            let isAsked = proxyNames.resolve(proxy.host, until: connection.connectDeadline) { [inbox] in
                inbox.post(.proxyResolved(id, $0))
            }
            if !isAsked { fail(connection, Self.resolverIsBusy) }
        }
    }

    private func connectToAllowed(_ connection: ProxiedConnection, _ addresses: [IPAddress]) {
        var refusal: AddressKind?
        var allowed: [IPAddress] = []
        for address in addresses {
            switch connection.listener.policy.judge(address, host: connection.host) {
            case .allowed: allowed.append(address)
            case .refused(let kind): refusal = refusal ?? kind
            }
        }
        if allowed.isEmpty {
            fail(connection, refusal.map { .refused($0) } ?? .noName)
        } else {
            tryNext(connection, allowed, .timeout)
        }
    }

    /// Connects to the first address that works. `reason` is reported if there is none.
    private func tryNext(_ connection: ProxiedConnection, _ addresses: [IPAddress], _ reason: EgressFailure.Reason) {
        dropRemote(connection)
        var addresses = addresses[...]
        var reason = reason
        while let address = addresses.popFirst() {
            let descriptor = Sockets.connect(address, port: connection.outbound?.proxy.port ?? connection.port)
            guard descriptor >= 0 else {
                reason = .notReachable(String(cString: strerror(errno)))
                continue
            }
            connection.remote.descriptor = descriptor
            // Each address gets an equal share of the remaining time, so that one that does not answer leaves time for the
            // others.
            let now = ContinuousClock.now
            let share = (connection.connectDeadline - now) / (addresses.count + 1)
            connection.stage = .connecting(rest: Array(addresses), until: now + share)
            return
        }
        fail(connection, reason)
    }

    private func checkConnect(_ connection: ProxiedConnection, _ rest: [IPAddress]) {
        guard let error = Sockets.connectResult(connection.remote.descriptor) else { return }
        guard error == 0 else { return tryNext(connection, rest, .notReachable(String(cString: strerror(error)))) }
        connection.stage = .relaying
        connection.wasOpen = true
        connection.lastActivity = .now
        connection.listener.opened()
        connection.client.unsent += SocksHandshake.Reply.succeeded.bytes
        write(&connection.client)
        write(&connection.remote)
    }

    private func dropRemote(_ connection: ProxiedConnection) {
        guard connection.remote.descriptor >= 0 else { return }
        Glibc.close(connection.remote.descriptor)
        let unsent = connection.remote.unsent
        connection.remote = ProxiedConnection.Side(descriptor: -1)
        connection.remote.unsent = unsent
    }

    private func fail(_ connection: ProxiedConnection, _ reason: EgressFailure.Reason) {
        let reported = connection.outbound.map { reason.blaming($0.proxy) } ?? reason
        connection.listener.failed(EgressFailure(host: connection.host, port: connection.port, reason: reported))
        let reply: SocksHandshake.Reply =
            switch reason {
            case .refused: .notAllowed
            case .noName: .hostUnreachable
            case .notReachable: .connectionRefused
            case .timeout: .timeout
            case .limit, .proxy: .failed
            }
        end(connection, saying: connection.wasOpen ? [] : reply.bytes)
    }

    private func end(_ connection: ProxiedConnection, saying answer: [UInt8]) {
        dropRemote(connection)
        connection.client.unsent += answer
        connection.stage = .ending
        write(&connection.client)
    }

    // MARK: Bytes

    private func relay(_ connection: ProxiedConnection) {
        write(&connection.client)
        write(&connection.remote)
        var isWithinLimits = true
        if connection.remote.unsent.isEmpty, connection.outbound?.stage != .tunnel, let bytes = read(&connection.client)
        {
            isWithinLimits = connection.listener.countBytes(sent: bytes.count) && isWithinLimits
            connection.lastActivity = .now
            if let translated = connection.outbound?.take(fromClient: bytes) {
                connection.remote.unsent += translated
            } else {
                forward(bytes, &connection.remote)
            }
        }
        if connection.client.unsent.isEmpty, let bytes = read(&connection.remote) {
            isWithinLimits = connection.listener.countBytes(received: bytes.count) && isWithinLimits
            connection.lastActivity = .now
            do {
                if let (forClient, forProxy) = try connection.outbound?.take(fromProxy: bytes) {
                    connection.client.unsent += forClient
                    connection.remote.unsent += forProxy
                    if connection.outbound?.stage == .done { connection.outbound = nil }
                } else {
                    forward(bytes, &connection.client)
                }
            } catch {
                return fail(connection, .proxy(error))
            }
        }
        if connection.remote.hasEnded, connection.outbound?.stage == .tunnel {
            return fail(connection, .notReachable("it closed the connection"))
        }
        forwardEnd(of: connection.client, to: &connection.remote)
        forwardEnd(of: connection.remote, to: &connection.client)
        if !isWithinLimits {
            connection.listener.failed(EgressFailure(host: connection.host, port: connection.port, reason: .limit))
            close(connection)
        }
    }

    /// Reads from a socket into the shared buffer; nil if nothing is available, and at the end.
    private func read(_ side: inout ProxiedConnection.Side) -> UnsafeRawBufferPointer? {
        guard !side.hasEnded else { return nil }
        let count = recv(side.descriptor, buffer.baseAddress, buffer.count, 0)
        if count > 0 { return UnsafeRawBufferPointer(rebasing: buffer[..<count]) }
        if count < 0 && (errno == EAGAIN || errno == EINTR) { return nil }
        side.hasEnded = true
        return nil
    }

    /// Sends bytes, and copies only those that the socket does not accept now.
    private func forward(_ bytes: UnsafeRawBufferPointer, _ side: inout ProxiedConnection.Side) {
        let count = max(0, Sockets.send(side.descriptor, bytes))
        if count < bytes.count { side.unsent = Array(bytes[count...])[...] }
    }

    private func write(_ side: inout ProxiedConnection.Side) {
        while !side.unsent.isEmpty {
            let count = side.unsent.withUnsafeBytes { Sockets.send(side.descriptor, $0) }
            if count < 0 && errno == EINTR { continue }
            if count < 0 && errno == EAGAIN { return }
            guard count > 0 else {
                side.unsent = []
                side.isBroken = true
                return
            }
            side.unsent = side.unsent.dropFirst(count)
        }
        side.unsent = []
    }

    private func forwardEnd(of side: ProxiedConnection.Side, to other: inout ProxiedConnection.Side) {
        guard side.hasEnded, !other.isShutDown, !other.isBroken, other.unsent.isEmpty else { return }
        other.isShutDown = true
        shutdown(other.descriptor, Int32(SHUT_WR))
    }
}
