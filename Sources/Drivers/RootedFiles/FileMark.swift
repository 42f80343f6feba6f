import CFiles
import Digests
import Glibc

/// Records in an extended attribute which job wrote a file. So when the job runs again, it can check whether it wrote the
/// existing file itself. The mark is deleted with the file.
///
/// It contains only a digest of the job's key and effect.
package struct FileMark: Sendable, Hashable {
    static let attribute = "user.gaia.job"
    /// 32 hexadecimal digits, and 32 more for a source.
    package let digits: String

    /// - Parameters:
    ///   - key: the job's idempotency key.
    ///   - effect: what the job does, such as `move data:a data:b`, so that two effects of one job differ.
    ///   - source: the version of the file that this one is made from. A file with such a mark also has the mark without it.
    package init(key: String, effect: String, source: String? = nil) {
        digits = (["\(key)\u{0}\(effect)"] + (source.map { [$0] } ?? [])).map { Digest.sha256($0).prefix(32) }.joined()
    }

    /// Whether a file with these stored digits has this mark.
    package func matches(_ stored: some Sequence<UInt8>) -> Bool { stored.starts(with: digits.utf8) }
}

extension RegularFile {
    /// - Returns: false if the file system does not support extended attributes.
    @discardableResult
    package func setMark(_ mark: FileMark) throws(FileError) -> Bool {
        let result = gaia_set_attribute(descriptor.number, FileMark.attribute, mark.digits, mark.digits.utf8.count)
        if result == 0 { return true }
        let code = errno
        if code == ENOTSUP { return false }
        throw FileError(errno: code, "\(path)")
    }

    /// Whether this job, with this effect, wrote the file.
    package func hasMark(_ mark: FileMark) -> Bool {
        var digits = [UInt8](repeating: 0, count: 64)
        let count = gaia_get_attribute(descriptor.number, FileMark.attribute, &digits, digits.count)
        // If it is missing, is too long, or is not supported, the file is not ours.
        return count > 0 && mark.matches(digits[..<count])
    }
}

extension Digest {
    /// - Throws: if this machine's OpenSSL is configured to reject the algorithm.
    package init(_ algorithm: Algorithm) throws(FileError) {
        guard let digest = Digest(ifAllowed: algorithm) else {
            throw FileError(
                .system, algorithm.rawValue, "is not allowed by this machine's OpenSSL configuration; use sha256")
        }
        self = digest
    }
}
