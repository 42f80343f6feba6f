internal import COpenSSL

/// The trusted certificate authorities, read once and shared by all handshakes.
package final class TLSContext: Sendable {
    // OpenSSL counts the references atomically, and nothing changes the context after init.
    nonisolated(unsafe) private let raw: OpaquePointer

    /// - Parameter caFile: a PEM file with the authorities to trust instead of the system's.
    package init(caFile: String? = nil) throws(NetworkError) {
        guard let raw = SSL_CTX_new(TLS_client_method()) else {
            throw NetworkError(.system, "OpenSSL: \(openSSLReason())")
        }
        self.raw = raw
        let isLoaded =
            if let caFile { SSL_CTX_load_verify_locations(raw, caFile, nil) } else {
                SSL_CTX_set_default_verify_paths(raw)
            }
        guard isLoaded == 1 else {
            throw NetworkError(
                .system,
                "cannot read the certificate authorities in \(caFile ?? "the system's store"): \(openSSLReason())")
        }
        // Do not abort on a bad certificate, because a probe reports it. The result of the check is still available.
        SSL_CTX_set_verify(raw, SSL_VERIFY_NONE, nil)
    }

    deinit { SSL_CTX_free(raw) }

    func withContext<Value>(_ body: (OpaquePointer) -> Value) -> Value { body(raw) }
}

/// OpenSSL's message for the first error of this thread. The others are cleared.
func openSSLReason() -> String {
    let code = ERR_peek_error()
    ERR_clear_error()
    guard code != 0, let reason = ERR_reason_error_string(code) else { return "no reason given" }
    return String(cString: reason)
}
