package import AddressPolicy
internal import PortableC

/// Limits and settings of a ``CurlMulti``.
package struct CurlConfiguration: Sendable {
    /// Maximum number of open connections, including idle ones. Each needs a file descriptor, so check the process's limit.
    package var maxConnections: Int
    /// Maximum number of connections to one origin. It also limits the load on that server.
    package var maxConnectionsPerHost: Int
    /// Maximum number of running transfers. `maxConnections` limits it too, since in HTTP/1.1 each transfer needs its own
    /// connection.
    package var maxInFlight: Int
    /// Maximum number of waiting requests. More are refused with ``CurlError/Kind/overloaded``.
    package var maxWaiting = 16_384
    /// Maximum size of the response headers of one hop, including interim responses and trailers.
    package var maxResponseHeaderBytes = 64 << 10
    /// A connection that was idle for longer is not reused. If the client was idle for this long, all connections are closed.
    package var idleConnectionTimeout: Duration = .seconds(30)
    package var userAgent: String
    /// Decides whether a connection to an address is allowed. It is called for every connection of every hop, on the client's
    /// thread, so it must return at once. `nil` allows all addresses. For URLs from untrusted sources, use
    /// ``follow(_:onRefusal:)``.
    package var resolveGuard: (@Sendable (CurlAddress) -> Bool)?
    /// Decides for every hop whether it goes through a proxy, from the addresses that its host has on this machine. It is called on
    /// the client's thread. `nil` connects directly.
    package var router: (@Sendable (CurlURL, [IPAddress]) -> AddressPolicy.Route)?
    /// Called if the client is deallocated without ``CurlMulti/close()``.
    package var onMisuse: @Sendable (String) -> Void = { message in
        let line = Array("CurlClient: \(message)\n".utf8)
        // If this fails, there is nowhere to report it.
        _ = write(STDERR_FILENO, line, line.count)
    }

    package init(
        maxConnections: Int = 1024, maxConnectionsPerHost: Int = 64, maxInFlight: Int = 1024,
        userAgent: String = "gaia-fleet",
        resolveGuard: (@Sendable (CurlAddress) -> Bool)? = nil
    ) {
        self.maxConnections = maxConnections
        self.maxConnectionsPerHost = maxConnectionsPerHost
        self.maxInFlight = maxInFlight
        self.userAgent = userAgent
        self.resolveGuard = resolveGuard
    }
}
