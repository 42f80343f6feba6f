import FleetModel
import Glibc
import NIOCore
import NIOPosix
import Synchronization

/// A TCP relay between one process and one server that can delay, block or reset connections. It listens on its own loopback
/// port.
///
/// ```
///  process ──▶ 127.0.0.1:port ──outbound──▶ server
///          ◀──────────────────── inbound ──
/// ```
///
/// A blocked direction keeps its data and passes them on later, in order. To both ends this looks like packets that are lost and
/// sent again.
package final class FaultyLink: Sendable {
    enum Direction: Sendable, CaseIterable { case outbound, inbound }

    struct Impairment: Sendable, Equatable {
        var muted: Set<Direction> = []
        var delay: Duration = .zero
        var isDown = false
    }

    private struct State {
        var server: (any Channel)?
        var port = 0
        var impairment = Impairment()
        var pairs: [ObjectIdentifier: (near: any Channel, far: any Channel)] = [:]
        /// Connections whose end is hidden from the server.
        var orphans: Set<ObjectIdentifier> = []
    }

    private let state = Mutex(State())

    package var port: Int { state.withLock { $0.port } }
    /// The number of open connections.
    var connections: Int { state.withLock { $0.pairs.count } }
    fileprivate var impairment: Impairment { state.withLock { $0.impairment } }

    /// Listens, and relays each connection to a port on the loopback address.
    package static func start(to target: Int) async throws -> FaultyLink {
        let link = FaultyLink()
        let bootstrap = ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .serverChannelOption(.backlog, value: 256)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .childChannelOption(.autoRead, value: false)
            .childChannelInitializer { near in
                if link.impairment.isDown { return near.eventLoop.makeFailedFuture(ChaosError("the link is down")) }
                return ClientBootstrap(group: near.eventLoop)
                    .channelOption(.autoRead, value: false)
                    .connect(host: "127.0.0.1", port: target)
                    .flatMap { far in
                        near.eventLoop.makeCompletedFuture {
                            let out = Relay(.outbound, to: far, link)
                            let back = Relay(.inbound, to: near, link)
                            try near.pipeline.syncOperations.addHandler(out)
                            try far.pipeline.syncOperations.addHandler(back)
                            link.add(near, far)
                        }
                        .flatMap { near.setOption(.autoRead, value: true) }
                        .flatMap { far.setOption(.autoRead, value: true) }
                    }
            }
        let server = try await bootstrap.bind(host: "127.0.0.1", port: 0).get()
        guard let port = server.localAddress?.port else { throw ChaosError("a relay of the harness has no port") }
        link.state.withLock { state in
            state.server = server
            state.port = port
        }
        return link
    }

    package func close() async throws {
        let server = state.withLock { $0.server }
        try await server?.close()
        cut(hard: false)
    }

    /// A link that is down resets all connections, and closes new ones at once.
    package func setDown(_ isDown: Bool) {
        // Muting also stops a connection that is just being made.
        set(Impairment(muted: isDown ? Set(Direction.allCases) : [], isDown: isDown))
        if isDown { cut(hard: true) }
    }

    /// Resets all connections.
    ///
    /// - Returns: the number of connections.
    func reset() -> Int { cut(hard: true) }

    func set(_ impairment: Impairment) {
        let channels = state.withLock { state in
            state.impairment = impairment
            return state.pairs.values.flatMap { [$0.near, $0.far] }
        }
        // Each relay must decide again about the data that it keeps.
        for channel in channels { channel.pipeline.fireUserInboundEventTriggered(ImpairmentChanged()) }
    }

    private func add(_ near: any Channel, _ far: any Channel) {
        state.withLock { $0.pairs[ObjectIdentifier(near)] = (near, far) }
        for channel in [near, far] {
            channel.closeFuture.whenComplete { [self] _ in
                state.withLock { _ = $0.pairs.removeValue(forKey: ObjectIdentifier(near)) }
            }
        }
    }

    @discardableResult
    private func cut(hard: Bool) -> Int {
        let pairs = state.withLock { Array($0.pairs.values) }
        for channel in pairs.flatMap({ [$0.near, $0.far] }) { close(channel, hard: hard) }
        return pairs.count
    }

    private func close(_ channel: any Channel, hard: Bool) {
        // Closing a socket with a linger time of 0 sends a reset.
        if hard, let socket = channel as? any SocketOptionProvider {
            socket.setSoLinger(linger(l_onoff: 1, l_linger: 0)).whenComplete { _ in channel.close(promise: nil) }
        } else {
            channel.close(promise: nil)
        }
    }

    /// Resets all connections on the process's side. On the server's side they stay open and silent for this time.
    ///
    /// - Returns: the number of connections.
    func orphan(for span: Duration) -> Int {
        let pairs = state.withLock { state in
            state.orphans.formUnion(state.pairs.keys)
            return Array(state.pairs.values)
        }
        for (near, far) in pairs {
            close(near, hard: true)
            far.eventLoop.scheduleTask(in: .milliseconds(span.milliseconds)) { [self] in
                far.close(promise: nil)
                state.withLock { _ = $0.orphans.remove(ObjectIdentifier(near)) }
            }
        }
        return pairs.count
    }

    func isOrphan(_ channel: any Channel) -> Bool { state.withLock { $0.orphans.contains(ObjectIdentifier(channel)) } }
}

private struct ImpairmentChanged {}

/// One direction of one connection.
private final class Relay: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private let direction: FaultyLink.Direction
    private let peer: any Channel
    private let link: FaultyLink
    private var held: [ByteBuffer] = []
    private var isEnded = false
    /// How many delayed writes are still to come, and when the last one is due.
    private var delayed = 0
    private var last = NIODeadline.uptimeNanoseconds(0)

    init(_ direction: FaultyLink.Direction, to peer: any Channel, _ link: FaultyLink) {
        self.direction = direction
        self.peer = peer
        self.link = link
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let bytes = unwrapInboundIn(data)
        let impairment = link.impairment
        if impairment.muted.contains(direction) || !held.isEmpty {
            held.append(bytes)
            // Stop reading, to bound the memory. The sender then has to wait.
            if held.count >= 64 { context.channel.setOption(.autoRead, value: false).whenFailure { _ in } }
            return
        }
        // Keep the order, even if the delay has ended in the meantime.
        if impairment.delay > .zero || delayed > 0 {
            last = max(.now() + .milliseconds(impairment.delay.milliseconds), last)
            delayed += 1
            context.eventLoop.assumeIsolated().scheduleTask(deadline: last) {
                self.delayed -= 1
                self.peer.writeAndFlush(bytes, promise: nil)
            }
        } else {
            peer.writeAndFlush(bytes, promise: nil)
        }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        guard event is ImpairmentChanged, !link.impairment.muted.contains(direction) else {
            context.fireUserInboundEventTriggered(event)
            return
        }
        for bytes in held { peer.write(bytes, promise: nil) }
        held = []
        peer.flush()
        context.channel.setOption(.autoRead, value: true).whenFailure { _ in }
        if isEnded { peer.close(promise: nil) }
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        // Read from the peer only as fast as this channel can write.
        peer.setOption(.autoRead, value: context.channel.isWritable).whenFailure { _ in }
        context.fireChannelWritabilityChanged()
    }

    func channelInactive(context: ChannelHandlerContext) {
        isEnded = true
        // A blocked direction also blocks the end of the connection.
        if !link.impairment.muted.contains(direction), !link.isOrphan(context.channel) { peer.close(promise: nil) }
        context.fireChannelInactive()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        // Broken connections are expected here. Closing passes the end on to the other side.
        context.close(promise: nil)
    }
}
