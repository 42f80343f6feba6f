import AddressPolicy

/// Why a client's connection failed.
package struct EgressFailure: Sendable, Hashable {
    package enum Reason: Sendable, Hashable {
        /// The policy does not allow its address.
        case refused(AddressKind)
        /// The listener's user has blocked its host and port; see ``EgressListener/block(where:)``.
        case blocked
        /// The name has no address.
        case noName
        /// The connection failed; the system's error message.
        case notReachable(String)
        /// It took too long.
        case timeout
        /// The limit on connections or bytes is reached.
        case limit
        /// It did not get through the outbound proxy.
        case proxy(ProxyFailure)

        /// The reason for a connection that went to the outbound proxy, and not to its host.
        func blaming(_ proxy: OutboundProxy) -> Reason {
            switch self {
            case .noName: .proxy(ProxyFailure(unusable: proxy, "its name cannot be resolved"))
            case .notReachable(let words): .proxy(ProxyFailure(unusable: proxy, words))
            case .timeout: .proxy(ProxyFailure(unusable: proxy, "connecting timed out"))
            case .refused, .blocked, .limit, .proxy: self
            }
        }
    }

    /// The name or address that the client sent. Do not trust it.
    package var host: String
    package var port: UInt16
    package var reason: Reason
}

/// Statistics of a listener since it was opened.
package struct EgressReport: Sendable, Hashable {
    /// Connections that reached their server.
    package var connections = 0
    /// Those of them that are open now.
    package var open = 0
    package var bytesSent = 0
    package var bytesReceived = 0
    /// Connections that the policy refused.
    package var refusedCount = 0
    /// Connections that failed, including refused ones.
    package var failureCount = 0
    /// The latest failures, oldest first; at most ``failuresMax``.
    package var failures: [EgressFailure] = []

    package static let failuresMax = 100
}

/// Limits of one listener.
package struct EgressLimits: Sendable, Hashable {
    /// Maximum number of connections at once, including those that are still connecting. Browsers open up to six per host.
    package var connectionsMax = 256
    /// Maximum number of bytes in both directions together, for as long as the listener is open; nil means no limit.
    package var bytesMax: Int?
    /// The time limit for the handshake, resolving the host, and connecting.
    package var connectTimeout: Duration = .seconds(15)
    /// A connection is closed after this long without any data.
    package var idleTimeout: Duration = .seconds(300)

    package init(bytesMax: Int? = nil) { self.bytesMax = bytesMax }
}
