import AddressPolicy
import NIOCore
import Synchronization

/// # EgressProxy
///
/// The only way for browsers to reach the network. So ``AddressPolicy`` applies to every connection: also after redirects, and
/// also those of scripts, workers and web sockets.
///
/// ```
///  page ──SOCKS 5──▶ listener (its own port on 127.0.0.1) ── opened by another user: closed
///                      │ host, port
///                      ▼
///                  NameResolver ──▶ addresses ──▶ AddressPolicy checks each ──▶ connect to that address ──▶ relay bytes
///                                                     └─ none is allowed: refused, counted and reported
/// ```
///
/// Why a proxy: the browser can show what a page requests (`Fetch`), but not the resolved address, web sockets or prefetches. The
/// proxy resolves a name once and connects to the address that it checked, so DNS rebinding has no effect.
///
/// Why SOCKS: the proxy sees host and port, and after that only bytes. It parses no HTTP, so it cannot parse it differently than
/// the server. It has no keys and never answers in place of a server: a failed connection is an error to the page.
///
/// If the policy has an outbound proxy, connections go there instead of to the checked address. ``ProxyHandshake`` then reads the
/// first request and the head of its answer. The browser never gets that proxy's address or password.
///
/// Why a port for each listener: browsers send no user name with SOCKS, so the port identifies the tab. Other users of the
/// machine can connect to it too. The proxy asks the kernel which user opened a connection, and closes those of other users.
package final class EgressProxy: Sendable {
    private let loop: EgressLoop
    private let isClosed = Mutex(false)

    /// - Parameter user: the id of the user that browsers run as. Only its connections are accepted.
    package convenience init(user: UInt32) {
        self.init(user: user, connectionsMax: 8_192, names: NameResolver(threads: 16, waitingMax: 4_096))
    }

    /// - Parameter connectionsMax: the limit for all listeners together.
    init(user: UInt32, connectionsMax: Int, names: NameResolver) {
        loop = EgressLoop(user: user, connectionsMax: connectionsMax, names: names)
    }

    deinit { loop.eventLoop.execute { [loop] in loop.closeAll() } }

    /// Opens a listener on a free port.
    ///
    /// - Parameter onRefusal: called on the proxy's event loop when the policy refuses a connection.
    /// - Throws: ``EgressError`` if no port or descriptor is left.
    package func openListener(
        policy: AddressPolicy, limits: EgressLimits = EgressLimits(), onRefusal: @escaping @Sendable () -> Void = {}
    ) throws(EgressError) -> EgressListener {
        try isClosed.withLock { (isClosed) throws(EgressError) in
            if isClosed { throw EgressError("the proxy is closed") }
            let (descriptor, port) = try EgressLoop.listen()
            let listener = EgressListener(port: port, policy: policy, limits: limits, loop: loop, onRefusal: onRefusal)
            // Under the lock, so that a later `close()` finds the listener.
            loop.eventLoop.execute { [loop] in loop.open(listener, descriptor: descriptor) }
            return listener
        }
    }

    /// Closes all listeners and their connections.
    package func close() async {
        isClosed.withLock { $0 = true }
        await withCheckedContinuation { continuation in
            loop.eventLoop.execute { [loop] in
                loop.closeAll()
                continuation.resume()
            }
        }
    }
}

package struct EgressError: Error, Sendable, Hashable, CustomStringConvertible {
    package let description: String
    init(_ description: String) { self.description = description }
}
