import AddressPolicy
import Glibc

/// A client's connection through the proxy. Only the proxy's thread uses it.
final class ProxiedConnection {
    enum Stage {
        case handshake(SocksHandshake)
        /// The host is being resolved, or the outbound proxy's.
        case resolving(until: ContinuousClock.Instant)
        /// Connecting to an allowed address. If it fails, `rest` is tried next.
        case connecting(rest: [IPAddress], until: ContinuousClock.Instant)
        case relaying
        /// Sending the rest to the client, then closing.
        case ending
    }

    /// One of its two sockets.
    struct Side {
        var descriptor: Int32
        /// Bytes that still must be sent to it; at most one read of the other side.
        var unsent: ArraySlice<UInt8> = []
        /// Whether it has closed its sending side.
        var hasEnded = false
        /// Whether sending to it has failed.
        var isBroken = false
        /// Whether we have closed our sending side to it.
        var isShutDown = false
        var isWatched = false
        var watchedReads = false
        var watchedWrites = false
    }

    let id: UInt64
    let listener: EgressListener
    var client: Side
    var remote = Side(descriptor: -1)
    var stage = Stage.handshake(SocksHandshake())
    var host = ""
    var port: UInt16 = 0
    /// Set if it goes through an outbound proxy, until that has answered.
    var outbound: ProxyHandshake?
    /// When the connection to the server must be open.
    let connectDeadline: ContinuousClock.Instant
    var lastActivity: ContinuousClock.Instant
    var wasOpen = false

    init(id: UInt64, listener: EgressListener, client: Int32, now: ContinuousClock.Instant) {
        self.id = id
        self.listener = listener
        self.client = Side(descriptor: client)
        connectDeadline = now + listener.limits.connectTimeout
        lastActivity = now
    }

    /// Whether it can be closed.
    var isOver: Bool {
        switch stage {
        case .ending: client.unsent.isEmpty
        case .relaying:
            // A server may stop reading and still answer. But if the client is gone, there is nothing left to do.
            client.isBroken
                || (remote.hasEnded && client.unsent.isEmpty
                    && (remote.isBroken || client.hasEnded && remote.unsent.isEmpty))
        default: client.hasEnded
        }
    }

    /// When to close it if nothing happens before.
    var deadline: ContinuousClock.Instant {
        switch stage {
        case .handshake, .ending: connectDeadline
        case .resolving(let until), .connecting(_, let until): until
        case .relaying: lastActivity + listener.limits.idleTimeout
        }
    }

    var clientWants: (reads: Bool, writes: Bool) {
        switch stage {
        case .handshake: (!client.hasEnded, !client.unsent.isEmpty)
        case .relaying where outbound?.stage == .tunnel: (false, !client.unsent.isEmpty)
        case .relaying: (!client.hasEnded && !remote.isBroken && remote.unsent.isEmpty, !client.unsent.isEmpty)
        case .ending: (false, !client.unsent.isEmpty)
        // Data that it sends early stays in its socket until then.
        case .resolving, .connecting: (false, false)
        }
    }

    var remoteWants: (reads: Bool, writes: Bool) {
        switch stage {
        case .connecting: (false, true)
        case .relaying: (!remote.hasEnded && client.unsent.isEmpty, !remote.unsent.isEmpty)
        default: (false, false)
        }
    }
}
