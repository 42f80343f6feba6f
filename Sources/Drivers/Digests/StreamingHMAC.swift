internal import CCrypto
internal import Synchronization

/// HMAC-SHA256 (RFC 2104) of a message that arrives in pieces.
package final class StreamingHMAC: Sendable {
    private let handle: Mutex<Digest.Handle>

    /// - Precondition: the key is not empty.
    package init(key: [UInt8]) {
        let (context, secret) = (EVP_MD_CTX_new(), EVP_PKEY_new_raw_private_key(EVP_PKEY_HMAC, nil, key, key.count))
        // The context has its own reference to the key.
        defer { EVP_PKEY_free(secret) }
        let isReady =
            context != nil && secret != nil && EVP_DigestSignInit(context, nil, EVP_sha256(), nil, secret) == 1
        precondition(isReady, "OpenSSL cannot compute HMAC-SHA256; check its configuration")
        handle = Mutex(Digest.Handle(pointer: context))
    }

    package func update(_ bytes: [UInt8]) {
        let result = handle.withLock { EVP_DigestSignUpdate($0.pointer, bytes, bytes.count) }
        precondition(result == 1, "OpenSSL failed to update an HMAC")
    }

    /// The 32 bytes of the code. Call it once.
    package func finish() -> [UInt8] {
        handle.withLock { handle in
            var (code, count) = ([UInt8](repeating: 0, count: 32), 32)
            let result = EVP_DigestSignFinal(handle.pointer, &code, &count)
            precondition(result == 1, "OpenSSL failed to finish an HMAC")
            return code
        }
    }
}
