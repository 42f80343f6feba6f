/// # NetworkClient
///
/// DNS lookups, connection probes and TLS certificates, without blocking a thread.
///
/// ```
///  Resolver.resolve ──▶ DNSCache (pure: TTLs, LRU) ── cached ──▶ answer and its remaining TTL
///        │ not cached
///        ├─ the same query is running ──▶ wait for its answer
///        └─ DNSExchange ──▶ UDP, a new socket and id for each try ── DNSReply checks the reply ──▶ answer
///                             └─ truncated, or the name's case changed ──▶ TCP
///
///  Prober.probe ──▶ connect ──▶ TLSHandshake ──▶ PeerCertificate
///
///  all of them ──▶ Readiness (one thread, epoll): resumes tasks when their socket is ready, or at their deadline
/// ```
///
/// Why its own DNS client: callers need the TTL of an answer, and `getaddrinfo` does not return it. c-ares 1.18, the
/// version in Debian 12, returns it only for addresses. It also accepts forged replies that the tests require us to ignore: one
/// without the response bit, and one that changes the case of the name. Its parser accepts names of more than 255 bytes.
///
/// Pure code parses the wire format, because all of it is untrusted; see ``DNSName`` and `DNSReader`.
package enum NetworkClient {}

/// Why a lookup or a connection failed.
package struct NetworkError: Error, Sendable, Hashable, CustomStringConvertible {
    package enum Kind: Sendable, Hashable {
        /// The name is invalid.
        case badName
        /// The time limit was exceeded.
        case timeout
        /// No name server gave a usable answer.
        case noAnswer
        /// Nothing listens there, or the network cannot reach it.
        case unreachable
        /// The server does not use TLS, or has no version or cipher in common with us.
        case handshake
        /// The limit on concurrent operations is reached, and the wait for a permit took too long.
        case overloaded
        /// The task was cancelled.
        case cancelled
        /// The client was closed before or during the call.
        case closed
        /// The system could not provide a socket, a thread or a file.
        case system
    }

    package var kind: Kind
    /// For people. It names only the server, no other details of the network.
    package var message: String

    package init(_ kind: Kind, _ message: String) {
        self.kind = kind
        self.message = message
    }

    package var description: String { message }
}
