internal import CCrypto

/// Checksums and message authentication. An instance computes a checksum over bytes that arrive in pieces.
///
/// Uses OpenSSL's libcrypto, which libpq and libcurl already load. The distribution maintains it, and it uses the processor's SHA
/// instructions. CRC-32 comes from zlib.
package struct Digest: ~Copyable, Sendable {
    /// MD5, SHA-1 and CRC-32 detect accidental changes. Only SHA-256 and SHA-512 protect against an attacker.
    package enum Algorithm: String, Sendable, Codable, CaseIterable {
        case sha256, sha512, sha1, md5, crc32
    }

    /// OpenSSL's context, which is freed with its owner.
    ///
    /// Not private: optimised builds of other modules link to it if one of their types contains its owner.
    struct Handle: ~Copyable, @unchecked Sendable {
        // Sendable: it has one owner, and OpenSSL's contexts can move between threads.
        /// Nil for CRC-32.
        let pointer: OpaquePointer?
        deinit { EVP_MD_CTX_free(pointer) }
    }

    private let handle: Handle
    private var checksum: UInt = 0

    /// Fails if this machine's OpenSSL is configured to reject the algorithm, such as MD5 in FIPS mode.
    package init?(ifAllowed algorithm: Algorithm) {
        let method: OpaquePointer? =
            switch algorithm {
            case .sha256: EVP_sha256()
            case .sha512: EVP_sha512()
            case .sha1: EVP_sha1()
            case .md5: EVP_md5()
            case .crc32: nil
            }
        let context = method == nil ? nil : EVP_MD_CTX_new()
        guard method == nil || (context != nil && EVP_DigestInit_ex(context, method, nil) == 1) else {
            EVP_MD_CTX_free(context)
            return nil
        }
        handle = Handle(pointer: context)
    }

    package mutating func update(_ bytes: UnsafeRawBufferPointer) {
        guard let start = bytes.baseAddress else { return }
        if let context = handle.pointer {
            let result = EVP_DigestUpdate(context, start, bytes.count)
            precondition(result == 1, "OpenSSL failed to update a digest")
        } else {
            checksum = crc32_z(checksum, start.assumingMemoryBound(to: UInt8.self), bytes.count)
        }
    }

    /// The digest in lower-case hexadecimal digits.
    package consuming func hexadecimal() -> String {
        guard let context = handle.pointer else {
            return withUnsafeBytes(of: UInt32(checksum).bigEndian) { Self.hexadecimal($0) }
        }
        var output = [UInt8](repeating: 0, count: Int(EVP_MAX_MD_SIZE))
        var count: UInt32 = 0
        let result = EVP_DigestFinal_ex(context, &output, &count)
        precondition(result == 1, "OpenSSL failed to finish a digest")
        return Self.hexadecimal(output.prefix(Int(count)))
    }

    /// SHA-256 in lower-case hexadecimal digits.
    package static func sha256(_ bytes: [UInt8]) -> String {
        var output = [UInt8](repeating: 0, count: 32)
        let result = EVP_Digest(bytes, bytes.count, &output, nil, EVP_sha256(), nil)
        precondition(result == 1, "OpenSSL cannot compute SHA-256; check its configuration")
        return hexadecimal(output)
    }

    package static func sha256(_ text: String) -> String { sha256(Array(text.utf8)) }

    /// The 32 bytes of HMAC-SHA256 (RFC 2104).
    package static func hmac(of message: [UInt8], key: [UInt8]) -> [UInt8] {
        var code = [UInt8](repeating: 0, count: 32)
        let isDone = HMAC(EVP_sha256(), key, Int32(key.count), message, message.count, &code, nil) != nil
        precondition(isDone, "OpenSSL cannot compute HMAC-SHA256; check its configuration")
        return code
    }

    /// Compares in constant time, so that the response time does not reveal the right code.
    package static func areEqual(_ one: [UInt8], _ other: [UInt8]) -> Bool {
        one.count == other.count && CRYPTO_memcmp(one, other, one.count) == 0
    }

    /// Two lower-case digits for each byte.
    package static func hexadecimal(_ bytes: some Sequence<UInt8>) -> String {
        let digits = Array("0123456789abcdef".utf8)
        return String(decoding: bytes.flatMap { [digits[Int($0 >> 4)], digits[Int($0 & 15)]] }, as: UTF8.self)
    }
}
