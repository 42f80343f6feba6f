import CFiles
import Digests
import Glibc

/// Records in an extended attribute which job wrote a file. So when the job runs again, it can check whether it wrote the
/// existing file itself. The mark is deleted with the file.
///
/// It contains only a digest of the job's key and effect.
package struct FileMark: Sendable, Hashable {
    static let attribute = "user.gaia.job"
    /// 32 hexadecimal digits.
    let digits: String

    /// - Parameters:
    ///   - key: the job's idempotency key.
    ///   - effect: what the job does, such as `move data:a data:b`, so that two effects of one job differ.
    package init(key: String, effect: String) {
        digits = String(Digest.sha256("\(key)\u{0}\(effect)").prefix(32))
    }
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
        var digits = [UInt8](repeating: 0, count: mark.digits.utf8.count)
        let count = gaia_get_attribute(descriptor.number, FileMark.attribute, &digits, digits.count)
        // If it is missing, has another length, or is not supported, the file is not ours.
        return count == digits.count && digits.elementsEqual(mark.digits.utf8)
    }
}
