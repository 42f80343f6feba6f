internal import COpenSSL

/// The result of a TLS handshake.
package struct TLSReport: Sendable {
    /// `TLSv1.3` or `TLSv1.2`.
    package let version: String
    package let cipher: String
    /// The time from the first byte to the end of the handshake.
    package let duration: Duration
    /// Why the certificate is not valid for the name; nil if it is.
    package let verificationError: String?
    package let certificate: PeerCertificate?
    /// The number of certificates that the server sent.
    package let chainLength: Int
}

/// A TLS client that only does the handshake. OpenSSL reads and writes memory and never the socket. So nothing blocks or raises
/// SIGPIPE, and the server can send only a limited amount.
struct TLSHandshake: ~Copyable {
    private let session: OpaquePointer
    /// Owned by the session.
    private let incoming: OpaquePointer
    private let outgoing: OpaquePointer

    /// Maximum number of bytes that a server can send during the handshake. Certificate chains usually have a few KiB.
    static let incomingBytesMax = 256 << 10

    private init(session: OpaquePointer, incoming: OpaquePointer, outgoing: OpaquePointer) {
        self.session = session
        self.incoming = incoming
        self.outgoing = outgoing
        SSL_set_bio(session, incoming, outgoing)
    }

    /// - Parameter serverName: the name to send (SNI) and to check in the certificate. An address is only checked.
    static func prepared(_ context: TLSContext, serverName: String) throws(NetworkError) -> TLSHandshake {
        guard let session = context.withContext({ SSL_new($0) }), let incoming = BIO_new(BIO_s_mem()),
            let outgoing = BIO_new(BIO_s_mem())
        else { throw NetworkError(.system, "OpenSSL: \(openSSLReason())") }
        let handshake = TLSHandshake(session: session, incoming: incoming, outgoing: outgoing)
        let isSet =
            if Endpoint(address: serverName, port: 0) != nil {
                X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), serverName) == 1
            } else {
                cossl_set_server_name(session, serverName) == 1 && SSL_set1_host(session, serverName) == 1
            }
        guard isSet else { throw NetworkError(.badName, "'\(serverName)' is not a valid server name") }
        return handshake
    }

    deinit { SSL_free(session) }

    /// Does the handshake over a connection.
    func run(over stream: SocketStream) async throws(NetworkError) -> TLSReport {
        let begin = ContinuousClock.now
        var end = begin
        var received = 0
        while true {
            ERR_clear_error()
            let result = SSL_connect(session)
            let state = SSL_get_error(session, result)
            let reason = result == 1 || state == SSL_ERROR_WANT_READ ? "" : openSSLReason()
            // Also after a failure: the alert tells the server why.
            try await flush(to: stream)
            if result == 1 { break }
            guard state == SSL_ERROR_WANT_READ else {
                throw NetworkError(.handshake, "\(stream.socket.peer): TLS handshake failed: \(reason)")
            }
            let (bytes, instant) = try await stream.receive(atMost: 16 << 10)
            received += bytes.count
            guard !bytes.isEmpty else {
                throw NetworkError(
                    .handshake, "\(stream.socket.peer): the server closed the connection during the TLS handshake")
            }
            guard received <= Self.incomingBytesMax else {
                throw NetworkError(
                    .handshake,
                    "\(stream.socket.peer): the server sent over \(Self.incomingBytesMax) bytes during the TLS handshake"
                )
            }
            guard BIO_write(incoming, bytes, Int32(bytes.count)) == Int32(bytes.count) else {
                throw NetworkError(.system, "OpenSSL: \(openSSLReason())")
            }
            end = instant
        }
        return report(end - begin)
    }

    private func flush(to stream: SocketStream) async throws(NetworkError) {
        let count = cossl_pending(outgoing)
        guard count > 0 else { return }
        var bytes = [UInt8](repeating: 0, count: count)
        _ = BIO_read(outgoing, &bytes, Int32(count))
        try await stream.send(bytes)
    }

    private func report(_ duration: Duration) -> TLSReport {
        let verdict = SSL_get_verify_result(session)
        let raw = SSL_get1_peer_certificate(session)
        defer { X509_free(raw) }
        return TLSReport(
            version: String(cString: SSL_get_version(session)),
            cipher: SSL_CIPHER_get_name(SSL_get_current_cipher(session)).map { String(cString: $0) } ?? "",
            duration: duration,
            verificationError: verdict == Int(X509_V_OK) && raw != nil
                ? nil : raw == nil ? "no certificate" : String(cString: X509_verify_cert_error_string(verdict)),
            certificate: raw.map { PeerCertificate($0) },
            chainLength: Int(SSL_get_peer_cert_chain(session).map { OPENSSL_sk_num($0) } ?? 0))
    }
}
