import HummingbirdCore
import Logging
import NIOCore
import Synchronization

/// The open connections of a ``Listener``, and the responses that their clients have not read.
///
/// At a limit it closes old connections of whoever has most, so a new client always gets in. Addresses play no part, because all
/// clients of a proxy have the same. A connection belongs to the last principal that has used it, or else to the strangers.
final class ConnectionTable: Sendable {
    private struct Entry {
        let channel: any Channel
        var principal: String?
        /// Whether the server works for it. If not, it waits for the client.
        var isBusy = false
        /// Rises with each change of the table.
        var changed = 0
    }

    private struct State {
        var entries: [ObjectIdentifier: Entry] = [:]
        var unsent: [ObjectIdentifier: Int] = [:]
        var strangers = 0
        var changes = 0

        /// - Returns: the channel, if it was in the table.
        mutating func remove(_ id: ObjectIdentifier) -> (any Channel)? {
            guard let entry = entries.removeValue(forKey: id) else { return nil }
            unsent[id] = nil
            if entry.principal == nil { strangers -= 1 }
            return entry.channel
        }
    }

    private let state = Mutex(State())
    private let connectionsMax, strangersMax: Int

    /// The bytes of unread responses: of all clients, of one principal, and of all strangers.
    private static let unsentMax = (total: 64 << 20, principal: 32 << 20, strangers: 8 << 20)

    init(connectionsMax: Int) {
        // Each client is a stranger until its first request was checked, and many can connect at once.
        (self.connectionsMax, strangersMax) = (connectionsMax, max(connectionsMax / 4, 256))
    }

    func add(_ channel: any Channel) {
        let id = ObjectIdentifier(channel)
        close { state in
            let closing = makeRoom(in: state).compactMap { state.remove($0) }
            state.changes += 1
            state.strangers += 1
            state.entries[id] = Entry(channel: channel, changed: state.changes)
            return closing
        }
        channel.closeFuture.whenComplete { _ in _ = self.state.withLock { $0.remove(id) } }
    }

    /// - Parameter principal: nil if it stays the same.
    func note(_ id: ObjectIdentifier, principal: String?, isBusy: Bool, unsent: Int) {
        close { state in
            guard var entry = state.entries[id] else { return [] }
            if entry.principal == nil, principal != nil { state.strangers -= 1 }
            state.changes += 1
            (entry.principal, entry.isBusy, entry.changed) = (principal ?? entry.principal, isBusy, state.changes)
            state.entries[id] = entry
            state.unsent[id] = unsent > 0 ? unsent : nil
            var closing: [any Channel] = []
            while unsent > 0, let other = slowReader(in: state, beside: id), let channel = state.remove(other) {
                closing.append(channel)
            }
            return closing
        }
    }

    private func close(_ choose: (inout State) -> [any Channel]) {
        for channel in state.withLock({ choose(&$0) }) { channel.close(promise: nil) }
    }

    /// The connections to close for a new one.
    private func makeRoom(in state: State) -> [ObjectIdentifier] {
        guard state.entries.count >= connectionsMax || state.strangers >= strangersMax else { return [] }
        let groups = Dictionary(grouping: state.entries, by: \.value.principal)
        // Strangers keep a few, or each new client would push out the one before it.
        let group = state.strangers > connectionsMax / 8 ? groups[nil] : groups.values.max { $0.count < $1.count }
        let byAge = (group ?? []).sorted { $0.value.changed < $1.value.changed }
        // In the younger half, a connection that is not busy has only just opened, or is between two requests.
        let idle = byAge.prefix((byAge.count + 1) / 2).filter { !$0.value.isBusy }
        // Several at once, so that a flood does not cause this search for each connection.
        return (idle.isEmpty ? byAge : idle).prefix(1 + byAge.count / 64).map(\.key)
    }

    /// The connection to close because too many responses are unread. Nil if there is room.
    private func slowReader(in state: State, beside newest: ObjectIdentifier) -> ObjectIdentifier? {
        var sums: [String?: Int] = [:]
        for (id, bytes) in state.unsent { sums[state.entries[id]?.principal, default: 0] += bytes }
        var owner = state.entries[newest]?.principal
        if sums[owner, default: 0] <= (owner == nil ? Self.unsentMax.strangers : Self.unsentMax.principal) {
            guard sums.values.reduce(0, +) > Self.unsentMax.total else { return nil }
            owner = sums.max { $0.value < $1.value }?.key
        }
        return state.unsent.keys.filter { $0 != newest && state.entries[$0]?.principal == owner }
            .min { state.entries[$0]?.changed ?? 0 < state.entries[$1]?.changed ?? 0 }
    }
}

/// Puts each new connection into a ``ConnectionTable``.
struct CountedChannel<Base: ServerChildChannel>: ServerChildChannel {
    /// A server that ends drops the connections that it has accepted and not yet served. This closes them.
    final class Accepted: ServerChildChannelValue {
        let value: Base.Value
        let isServed = Atomic(false)

        var channel: any Channel { value.channel }

        init(_ value: Base.Value) {
            self.value = value
            // NIO ends the process if an NIOAsyncChannel is released while its channel is open.
            value.channel.closeFuture.whenComplete { _ in withExtendedLifetime(value) {} }
        }

        deinit { if !isServed.load(ordering: .relaxed) { channel.close(promise: nil) } }
    }

    let base: Base
    let table: ConnectionTable

    func setup(channel: any Channel, logger: Logger) -> EventLoopFuture<Accepted> {
        channel.eventLoop.makeCompletedFuture {
            // By default each connection can keep four buffers of 64 KiB.
            let buffers = AdaptiveRecvByteBufferAllocator(minimum: 64, initial: 2_048, maximum: 16 << 10)
            try channel.syncOptions?.setOption(.recvAllocator, value: buffers)
            try channel.syncOptions?.setOption(.maxMessagesPerRead, value: 1)
            try channel.pipeline.syncOperations.addHandler(Connection(ObjectIdentifier(channel), in: table))
            table.add(channel)
        }.flatMap { base.setup(channel: channel, logger: logger) }.map(Accepted.init)
    }

    func handle(value accepted: Accepted, logger: Logger) async {
        accepted.isServed.store(true, ordering: .relaxed)
        await base.handle(value: accepted.value, logger: logger)
    }
}

/// Links a channel to its entry in the table, and notices when the client disconnects.
final class Connection: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private let id: ObjectIdentifier
    private let table: ConnectionTable
    fileprivate var isDisconnected = false
    fileprivate var onDisconnect: (@Sendable () -> Void)?

    init(_ id: ObjectIdentifier, in table: ConnectionTable) { (self.id, self.table) = (id, table) }

    /// Call it on the channel's event loop. Nil if the channel is closed.
    static func of(_ channel: any Channel) -> Connection? {
        try? channel.pipeline.syncOperations.handler(type: Connection.self)
    }

    func note(principal: String? = nil, isBusy: Bool, unsent: Int = 0) {
        if !isBusy { onDisconnect = nil }
        table.note(id, principal: principal, isBusy: isBusy, unsent: unsent)
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if event as? ChannelEvent == .inputClosed { disconnected() }
        context.fireUserInboundEventTriggered(event)
    }

    func channelInactive(context: ChannelHandlerContext) {
        disconnected()
        context.fireChannelInactive()
    }

    private func disconnected() {
        isDisconnected = true
        exchange(&onDisconnect, with: nil)?()
    }
}

extension Channel {
    /// Tells the ``Listener`` for whom this connection works now. Without that, it is among the first to be closed at a limit.
    ///
    /// - Parameter principal: nil if it stays the same.
    /// - Parameter onDisconnect: called if the client closes the connection, or its side of it, before the response has ended.
    package func assign(to principal: String?, onDisconnect: @escaping @Sendable () -> Void = {}) {
        eventLoop.execute {
            guard let connection = Connection.of(self), !connection.isDisconnected else { return onDisconnect() }
            connection.note(principal: principal, isBusy: true)
            connection.onDisconnect = onDisconnect
        }
    }
}
