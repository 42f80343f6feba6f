internal import CCrypto

/// A public key that verifies signatures with SHA-256: RSA (PKCS #1 v1.5), or ECDSA on the curve P-256.
package final class SignatureKey: @unchecked Sendable {
    // Sendable: nothing changes the key, and then OpenSSL lets several threads use it.
    private let key: OpaquePointer
    private let isElliptic: Bool
    /// As SubjectPublicKeyInfo (RFC 5280), which is the content of a PEM file.
    package let der: [UInt8]

    /// Numbers are big-endian. Fails unless the key has 2,048 to 8,192 bits and a small exponent above 1.
    package convenience init?(rsaModulus modulus: [UInt8], exponent: [UInt8]) {
        let (modulus, exponent) = (modulus.drop { $0 == 0 }, exponent.drop { $0 == 0 })
        guard (256...1_024).contains(modulus.count), (1...4).contains(exponent.count), exponent != [1] else {
            return nil
        }
        let rsaEncryption: [UInt8] = [0x06, 0x09, 0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 0x01, 0x01, 0x01, 0x05, 0x00]
        self.init(rsaEncryption, Self.sequence(Self.integer(modulus) + Self.integer(exponent)), isElliptic: false)
    }

    /// Fails unless the point is on the curve.
    package convenience init?(p256X x: [UInt8], y: [UInt8]) {
        guard x.count == 32, y.count == 32 else { return nil }
        let ecPublicKey: [UInt8] = [0x06, 0x07, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x02, 0x01]
        let prime256v1: [UInt8] = [0x06, 0x08, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x03, 0x01, 0x07]
        self.init(ecPublicKey + prime256v1, [0x04] + x + y, isElliptic: true)
    }

    private init?(_ algorithm: [UInt8], _ bits: [UInt8], isElliptic: Bool) {
        let der = Self.sequence(Self.sequence(algorithm) + Self.element(0x03, [0] + bits))
        let key = der.withUnsafeBufferPointer { buffer in
            var start = buffer.baseAddress
            return d2i_PUBKEY(nil, &start, buffer.count)
        }
        ERR_clear_error()
        guard let key else { return nil }
        (self.key, self.isElliptic, self.der) = (key, isElliptic, der)
    }

    deinit { EVP_PKEY_free(key) }

    /// - Parameter signature: for ECDSA, the 32 bytes of r and then those of s (RFC 7518, section 3.4).
    package func verifies(_ signature: [UInt8], of message: [UInt8]) -> Bool {
        guard !isElliptic || signature.count == 64 else { return false }
        let encoded =
            isElliptic ? Self.sequence(Self.integer(signature[..<32]) + Self.integer(signature[32...])) : signature
        let context = EVP_MD_CTX_new()
        defer {
            EVP_MD_CTX_free(context)
            // Errors stay in a list of the thread, where the next TLS call would take them for its own.
            ERR_clear_error()
        }
        return context != nil && EVP_DigestVerifyInit(context, nil, EVP_sha256(), nil, key) == 1
            && EVP_DigestVerify(context, encoded, encoded.count, message, message.count) == 1
    }

    // MARK: DER

    private static func sequence(_ content: [UInt8]) -> [UInt8] { element(0x30, content) }

    private static func integer(_ number: ArraySlice<UInt8>) -> [UInt8] {
        let digits = Array(number.drop { $0 == 0 })
        return element(0x02, digits.first ?? 0x80 >= 0x80 ? [0] + digits : digits)
    }

    private static func element(_ tag: UInt8, _ content: [UInt8]) -> [UInt8] {
        let (high, low) = (UInt8(content.count >> 8), UInt8(content.count & 0xFF))
        let length: [UInt8] = high > 0 ? [0x82, high, low] : low >= 0x80 ? [0x81, low] : [low]
        return [tag] + length + content
    }
}
