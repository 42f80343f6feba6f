internal import Glibc

/// A non-blocking socket, connected to one endpoint and closed with its last reference.
package final class Socket: Sendable {
    package enum Kind: Sendable {
        /// UDP. Since the socket is connected, the kernel drops datagrams from other endpoints.
        case datagrams
        /// TCP.
        case stream
    }

    /// The result of a receive call.
    enum Received {
        case bytes([UInt8])
        /// A datagram that was longer than the limit.
        case tooLong
        /// Nothing has arrived yet.
        case nothing
        /// The other side has closed the stream.
        case end
    }

    let descriptor: Int32
    package let peer: Endpoint
    private let kind: Kind

    /// A datagram socket gets a random port. A stream starts to connect: wait until it is writable, then check
    /// ``connectFailure()``.
    package init(_ kind: Kind, to peer: Endpoint) throws(NetworkError) {
        let type: Int32 =
            switch kind {
            case .datagrams: Int32(SOCK_DGRAM.rawValue)
            case .stream: Int32(SOCK_STREAM.rawValue)
            }
        descriptor = socket(
            peer.isIPv6 ? AF_INET6 : AF_INET, type | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        self.peer = peer
        self.kind = kind
        guard descriptor >= 0 else { throw NetworkError(.system, "cannot create a socket: \(errorText(errno))") }
        let code = peer.withSocketAddress { Glibc.connect(descriptor, $0, $1) == 0 ? 0 : errno }
        guard code == 0 || code == EINPROGRESS else { throw Self.unreachable(peer, code) }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    static func unreachable(_ peer: Endpoint, _ code: Int32) -> NetworkError {
        NetworkError(.unreachable, "\(peer): \(errorText(code))")
    }

    /// Why a stream failed to connect; call it once the socket is writable.
    func connectFailure() -> NetworkError? {
        var code: Int32 = 0
        var length = socklen_t(MemoryLayout<Int32>.size)
        guard getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &code, &length) == 0 else {
            return Self.unreachable(peer, errno)
        }
        return code == 0 ? nil : Self.unreachable(peer, code)
    }

    /// - Returns: how many bytes the kernel accepted.
    func send(_ bytes: ArraySlice<UInt8>) throws(NetworkError) -> Int {
        // No SIGPIPE: a closed connection is reported as an error like any other.
        let (count, code) = bytes.withUnsafeBytes { raw -> (Int, Int32) in
            (Glibc.send(descriptor, raw.baseAddress, raw.count, Int32(MSG_NOSIGNAL)), errno)
        }
        if count >= 0 { return count }
        if code == EAGAIN || code == EINTR { return 0 }
        throw Self.unreachable(peer, code)
    }

    /// - Parameter limit: maximum number of bytes to read. A longer datagram returns `.tooLong`.
    func receive(atMost limit: Int) throws(NetworkError) -> Received {
        var code: Int32 = 0
        var count = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: limit) { buffer, filled in
            // With MSG_TRUNC, recv returns the real length of a datagram, even if it did not fit.
            count = recv(descriptor, buffer.baseAddress, limit, kind == .datagrams ? Int32(MSG_TRUNC) : 0)
            code = errno
            filled = max(0, min(count, limit))
        }
        if count < 0 {
            if code == EAGAIN || code == EINTR { return .nothing }
            throw Self.unreachable(peer, code)
        }
        if count > limit { return .tooLong }
        if count == 0, kind == .stream { return .end }
        return .bytes(bytes)
    }
}
