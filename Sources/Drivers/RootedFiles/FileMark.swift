import CFiles
import Digests
import Glibc

/// Records in an extended attribute which job wrote a file. So when the job runs again, it can check whether it wrote the
/// existing file itself. The mark is deleted with the file.
///
/// It contains only a digest of the job's key and effect, and the job's stamp.
package struct FileMark: Sendable, Hashable {
    static let attribute = "user.gaia.job"
    /// 32 hexadecimal digits, and 32 more for a source.
    private let digits: String
    private let life: JobLife

    /// What is stored.
    package var text: String { "\(digits)@\(String(life.start, radix: 16))" }

    /// - Parameters:
    ///   - key: the job's idempotency key.
    ///   - effect: what the job does, such as `move data:a data:b`, so that two effects of one job differ.
    ///   - source: the version of the file that this one is made from. A file with such a mark also has the mark without it.
    package init(key: String, life: JobLife, effect: String, source: String? = nil) {
        self.life = life
        digits = (["\(key)\u{0}\(effect)"] + (source.map { [$0] } ?? [])).map { Digest.sha256($0).prefix(32) }.joined()
    }

    /// Whether a file with this stored text has this mark.
    package func matches(_ stored: String) -> Bool {
        let stamp = stored.split(separator: "@").dropFirst().first.flatMap { UInt64($0, radix: 16) }
        return stored.hasPrefix(digits) && life.includes(stamp)
    }
}

extension RegularFile {
    /// - Returns: false if the file system does not support extended attributes.
    @discardableResult
    package func setMark(_ mark: FileMark) throws(FileError) -> Bool {
        let result = gaia_set_attribute(descriptor.number, FileMark.attribute, mark.text, mark.text.utf8.count)
        if result == 0 { return true }
        let code = errno
        if code == ENOTSUP { return false }
        throw FileError(errno: code, "\(path)")
    }

    /// Whether this job, with this effect, wrote the file.
    package func hasMark(_ mark: FileMark) -> Bool {
        var stored = [UInt8](repeating: 0, count: 128)
        let count = gaia_get_attribute(descriptor.number, FileMark.attribute, &stored, stored.count)
        // If it is missing, is too long, or is not supported, the file is not ours.
        return count > 0 && mark.matches(String(decoding: stored[..<count], as: UTF8.self))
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
