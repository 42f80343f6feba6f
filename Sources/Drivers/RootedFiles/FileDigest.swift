import CFiles

/// A checksum over bytes that arrive in pieces.
///
/// Uses OpenSSL's libcrypto, which libpq and libcurl already load. The distribution maintains it, and it uses the processor's SHA
/// instructions. CRC-32 comes from zlib.
package struct FileDigest: ~Copyable, Sendable {
    /// MD5, SHA-1 and CRC-32 detect accidental changes. Only SHA-256 and SHA-512 protect against an attacker.
    package enum Algorithm: String, Sendable, Codable, CaseIterable {
        case sha256, sha512, sha1, md5, crc32

        fileprivate var kind: gaia_digest_kind {
            switch self {
            case .sha256: GAIA_DIGEST_SHA256
            case .sha512: GAIA_DIGEST_SHA512
            case .sha1: GAIA_DIGEST_SHA1
            case .md5: GAIA_DIGEST_MD5
            case .crc32: GAIA_DIGEST_CRC32
            }
        }
    }

    /// The C object, which is closed with its owner.
    ///
    /// Not private: optimised builds of other modules link to it if one of their types contains its owner.
    struct Handle: ~Copyable, @unchecked Sendable {
        // Sendable: it has one owner, and OpenSSL's contexts can move between threads.
        let pointer: OpaquePointer
        deinit { gaia_digest_close(pointer) }
    }

    private let handle: Handle

    /// - Throws: if this machine's OpenSSL is configured to reject the algorithm, such as MD5 in FIPS mode.
    package init(_ algorithm: Algorithm) throws(FileError) {
        guard let pointer = gaia_digest_open(algorithm.kind) else {
            throw FileError(
                .system, algorithm.rawValue, "is not allowed by this machine's OpenSSL configuration; use sha256")
        }
        handle = Handle(pointer: pointer)
    }

    package mutating func update(_ bytes: UnsafeRawBufferPointer) {
        let result = gaia_digest_update(handle.pointer, bytes.baseAddress, bytes.count)
        precondition(result == 0, "OpenSSL failed to update a digest")
    }

    /// The digest in lower-case hexadecimal digits.
    package consuming func hexadecimal() -> String {
        var output = [UInt8](repeating: 0, count: Int(GAIA_DIGEST_BYTES_MAX))
        let count = gaia_digest_finish(handle.pointer, &output)
        precondition(count > 0, "OpenSSL failed to finish a digest")
        let digits = Array("0123456789abcdef".utf8)
        return String(
            decoding: output[..<Int(count)].flatMap { [digits[Int($0 >> 4)], digits[Int($0 & 15)]] }, as: UTF8.self)
    }

    package static func hexadecimal(_ algorithm: Algorithm, of bytes: [UInt8]) throws(FileError) -> String {
        var digest = try FileDigest(algorithm)
        bytes.withUnsafeBytes { digest.update($0) }
        return digest.hexadecimal()
    }
}
