/// The totals of a ``CurlMulti``, for monitoring.
package struct CurlStatistics: Sendable, Hashable {
    /// Opened connections. All other requests used pooled ones.
    package var connectionsOpened = 0
    /// Finished hops, successful or not.
    package var exchanges = 0
    /// Bytes of headers and bodies, without TLS and before decoding.
    package var bytesSent = 0
    package var bytesReceived = 0
    /// Requests without an answer, including waiting ones.
    package var outstanding = 0

    package init() {}
}
