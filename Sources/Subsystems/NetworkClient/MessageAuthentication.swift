internal import COpenSSL

/// HMAC-SHA256 (RFC 2104), by OpenSSL.
package enum MessageAuthentication {
    /// - Returns: 32 bytes.
    package static func code(of message: [UInt8], key: [UInt8]) -> [UInt8] {
        var code = [UInt8](repeating: 0, count: 32)
        let isDone = HMAC(EVP_sha256(), key, Int32(key.count), message, message.count, &code, nil) != nil
        precondition(isDone, "OpenSSL cannot compute HMAC-SHA256; check its configuration")
        return code
    }

    /// Compares in constant time, so that the response time does not reveal the right code.
    package static func areEqual(_ one: [UInt8], _ other: [UInt8]) -> Bool {
        one.count == other.count && CRYPTO_memcmp(one, other, one.count) == 0
    }
}
