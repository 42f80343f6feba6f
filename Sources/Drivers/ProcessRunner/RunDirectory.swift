import CLinux
import Glibc

/// A temporary directory for one run. Its methods block, so call them on a thread for files.
///
/// ```
///  /tmp/gaia-run-XXXXXX/   belongs to this process, which keeps it locked
///      NAME/               belongs to the program's user
/// ```
package final class RunDirectory: Sendable {
    package let path: String
    private let descriptor: Descriptor

    /// A new directory is not locked yet, so the sweep of another worker can remove it. Then we try again.
    private static let triesMax = 10

    package init(in parent: String) throws(ProcessError) {
        var locked: (path: String, number: Int32)?
        for _ in 0..<Self.triesMax where locked == nil { locked = try Self.create(in: parent) }
        guard let locked else { throw ProcessError(.exhausted, "new directories in \(parent) are removed at once") }
        path = locked.path
        descriptor = Descriptor(locked.number)
    }

    /// - Returns: nil if it was removed before we had its lock.
    private static func create(in parent: String) throws(ProcessError) -> (path: String, number: Int32)? {
        var template = Array("\(parent)/\(GAIA_RUN_PREFIX)XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw ProcessError(preparing: "create a directory in \(parent)") }
        let path = String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
        let number = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        if number >= 0, flock(number, LOCK_SH) == 0, chmod(path, 0o711) == 0 { return (path, number) }
        let error = errno == ENOENT ? nil : ProcessError(preparing: "open \(path)")
        if number >= 0 { close(number) }
        guard let error else { return nil }
        rmdir(path)
        throw error
    }

    /// Creates a directory that only the program's user can enter.
    ///
    /// - Parameter account: nil for this process's own user.
    package func add(_ name: String, for account: Account?) throws(ProcessError) -> OpenPath {
        let parent = descriptor.number
        guard mkdirat(parent, name, 0o700) == 0,
            account.map({ fchownat(parent, name, $0.account.user, $0.account.group, AT_SYMLINK_NOFOLLOW) }) ?? 0 == 0,
            let directory = OpenPath(path: "\(path)/\(name)")
        else { throw ProcessError(preparing: "create \(path)/\(name) for its user") }
        return directory
    }

    /// Creates a file that every user can read.
    func add(_ name: String, content: [UInt8]) throws(ProcessError) {
        let file = Descriptor(openat(descriptor.number, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600))
        // A write that is cut short sets no error number.
        if file.number >= 0 { errno = ENOSPC }
        guard file.number >= 0, write(file.number, content, content.count) == content.count,
            fchmod(file.number, 0o644) == 0
        else { throw ProcessError(preparing: "write \(path)/\(name)") }
    }

    /// Removes it with all that the program has left. Call it when all processes of the run have ended.
    ///
    /// - Returns: false if something stays. A later ``sweep(_:)`` tries again.
    package func remove() -> Bool {
        gaia_run_directory_empty(descriptor.number)
        return rmdir(path) == 0
    }

    /// Removes the directories that killed workers of this user have left.
    package static func sweep(_ parent: String) { gaia_run_directories_sweep(parent) }
}
