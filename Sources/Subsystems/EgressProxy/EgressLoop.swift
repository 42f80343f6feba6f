import CLinux
import Glibc
import NIOCore
import NIOPosix

/// The listeners and connections of a proxy. They all run on one event loop.
///
/// Sendable: only that event loop uses its mutable state.
final class EgressLoop: @unchecked Sendable {
    let eventLoop = MultiThreadedEventLoopGroup.singleton.next()
    let names: NameResolver
    /// Resolves the outbound proxy's name. That must not wait behind public names, for which no answer may come.
    private(set) lazy var proxyNames = NameResolver(threads: 1, waitingMax: connectionsMax)
    private let user: UInt32
    private let connectionsMax: Int
    private var servers: [ObjectIdentifier: EventLoopFuture<any Channel>] = [:]
    private var connections: [ObjectIdentifier: ProxiedConnection] = [:]

    init(user: UInt32, connectionsMax: Int, names: NameResolver) {
        self.user = user
        self.connectionsMax = connectionsMax
        self.names = names
    }

    /// Listens on a free port of 127.0.0.1. NIO can do that only asynchronously, and the caller needs the port at once.
    static func listen() throws(EgressError) -> (descriptor: Int32, port: UInt16) {
        let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_addr.s_addr = INADDR_LOOPBACK.bigEndian
        var length = socklen_t(MemoryLayout<sockaddr_in>.size)
        let isListening = withUnsafeMutablePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                descriptor >= 0 && bind(descriptor, $0, length) == 0 && Glibc.listen(descriptor, 128) == 0
                    && getsockname(descriptor, $0, &length) == 0
            }
        }
        guard isListening else {
            let error = EgressError("the egress proxy cannot listen on 127.0.0.1: \(String(cString: strerror(errno)))")
            if descriptor >= 0 { Glibc.close(descriptor) }
            throw error
        }
        return (descriptor, UInt16(bigEndian: address.sin_port))
    }

    func open(_ listener: EgressListener, descriptor: Int32) {
        let server = ServerBootstrap(group: eventLoop)
            .childChannelInitializer { self.accept($0, listener) }
            .withBoundSocket(descriptor)
        server.whenFailure { listener.failed(EgressFailure(host: "", port: 0, reason: .notReachable("\($0)"))) }
        servers[ObjectIdentifier(listener)] = server
    }

    func close(_ listener: EgressListener) {
        servers.removeValue(forKey: ObjectIdentifier(listener))?.whenSuccess { $0.close(promise: nil) }
        for connection in connections.values where connection.listener === listener { connection.close() }
    }

    func closeAll() {
        names.close()
        for server in servers.values { server.whenSuccess { $0.close(promise: nil) } }
        servers = [:]
        for connection in connections.values { connection.close() }
    }

    func forget(_ connection: ProxiedConnection) { connections[ObjectIdentifier(connection)] = nil }

    /// NIO closes the channel if the result is a failure.
    private func accept(_ client: any Channel, _ listener: EgressListener) -> EventLoopFuture<Void> {
        var owner: UInt32 = 0
        guard servers[ObjectIdentifier(listener)] != nil, let port = client.remoteAddress?.port,
            gaia_peer_user(UInt16(port), listener.port, &owner) == 0, owner == user
        else { return eventLoop.makeFailedFuture(ChannelError.operationUnsupported) }
        guard connections.count < connectionsMax, listener.addConnection() else {
            listener.failed(EgressFailure(host: "", port: 0, reason: .limit))
            return eventLoop.makeFailedFuture(ChannelError.operationUnsupported)
        }
        let connection = ProxiedConnection(client, listener, self)
        connections[ObjectIdentifier(connection)] = connection
        return connection.start()
    }
}
