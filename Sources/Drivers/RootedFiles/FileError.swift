import Glibc

/// Why an operation on a file failed.
package struct FileError: Error, Sendable, Equatable, CustomStringConvertible {
    package enum Reason: String, Sendable, CaseIterable {
        /// The path is invalid: no root, an absolute path, `..`, U+0000, or a reserved name.
        case invalidPath = "invalid-path"
        /// No root has this name.
        case unknownRoot = "unknown-root"
        /// The worker has another directory or bucket under this name than the fleet.
        case otherRoot = "other-root"
        /// The path leads out of its root.
        case outsideRoot = "outside-root"
        /// The path contains a symbolic link that cannot be followed.
        case symlink = "symlink"
        /// The root is read-only.
        case readOnly = "read-only"
        case notFound = "not-found"
        case exists = "exists"
        /// A FIFO, socket or device.
        case notRegular = "not-regular"
        /// A regular file with several hard links. Another one may be outside of the root.
        case hardLinked = "hard-linked"
        case isDirectory = "is-directory"
        case notDirectory = "not-a-directory"
        case notEmpty = "not-empty"
        case tooLarge = "too-large"
        /// The operating system denied access.
        case denied = "denied"
        case noSpace = "no-space"
        /// The source and the target lie on different file systems.
        case otherFileSystem = "other-file-system"
        /// Another process is changing the file, or too many operations are queued.
        case busy = "busy"
        /// The root is a bucket, which cannot do this.
        case unsupported = "unsupported"
        /// The store of a bucket does not answer, or does not accept the worker's settings.
        case storeUnavailable = "store-unavailable"
        /// One of the fleet's own files is in a format that this program does not read. A newer worker may.
        case unknownFormat = "unknown-format"
        /// Any other error of the operating system, such as a broken disk.
        case system = "system"
    }

    package let reason: Reason
    /// The file, as the job names it; never a path of this machine.
    package let subject: String
    /// What went wrong, and what to do.
    package let detail: String

    package init(_ reason: Reason, _ subject: String, _ detail: String) {
        self.reason = reason
        self.subject = subject
        self.detail = detail
    }

    package init(unknownRootOf path: RootedPath, among roots: [FileRoot]) {
        let names = roots.map(\.name).sorted().joined(separator: ", ")
        self.init(
            .unknownRoot, "\(path)",
            names.isEmpty ? "cannot be used: file.roots is empty" : "is in an unknown root; the roots are: \(names)")
    }

    /// A stable error code, such as `file.not-found`.
    package var code: String { "file.\(reason.rawValue)" }

    /// Whether a retry may succeed.
    package var isTransient: Bool {
        switch reason {
        case .busy, .noSpace, .otherRoot, .storeUnavailable, .unknownFormat, .system: true
        default: false
        }
    }

    package var description: String { "'\(subject)' \(detail)" }

    /// Converts the `errno` of a failed system call.
    package init(errno code: Int32, _ subject: String) {
        let (reason, detail): (Reason, String) =
            switch code {
            case ENOENT: (.notFound, "does not exist")
            case EEXIST: (.exists, "exists already")
            case EXDEV: (.outsideRoot, "leads out of its root")
            case ELOOP:
                (.symlink, "contains a symbolic link where none can be followed; use the path of the file itself")
            case EISDIR: (.isDirectory, "is a directory")
            case ENOTDIR: (.notDirectory, "is not a directory, or its path contains something that is not one")
            case ENOTEMPTY: (.notEmpty, "is a directory that is not empty")
            // Opening a socket fails with this, and so does opening a FIFO or device that no process serves.
            case ENXIO, ENODEV: (.notRegular, "is not a regular file")
            case EACCES, EPERM: (.denied, "cannot be accessed: permission denied to the worker's user")
            case EROFS: (.denied, "is on a file system that is mounted read-only")
            case ENAMETOOLONG: (.invalidPath, "has a name that is too long for the file system")
            case EINVAL: (.invalidPath, "has a name that the file system does not allow")
            case ENOSPC, EDQUOT: (.noSpace, "cannot be written: its file system is full")
            case EFBIG: (.tooLarge, "is larger than the file system or the process's limit allows")
            case EMFILE, ENFILE:
                (.busy, "cannot be opened: no file descriptor is left; raise the limit, or run fewer jobs at once")
            case EAGAIN, EBUSY, ETXTBSY: (.busy, "is being changed by another process")
            case ENOSYS:
                (.system, "cannot be opened: this kernel or container does not support openat2; use Linux 5.6 or later")
            default: (.system, "caused a system error: \(String(cString: strerror(code)))")
            }
        self.init(reason, subject, detail)
    }
}

/// Makes a system call, and repeats it if a signal interrupts it.
///
/// - Returns: the call's result, which is never negative.
@discardableResult
func checked<Result: SignedInteger>(_ subject: @autoclosure () -> String, _ call: () -> Result) throws(FileError)
    -> Result
{
    while true {
        let result = call()
        if result >= 0 { return result }
        let code = errno
        if code != EINTR { throw FileError(errno: code, subject()) }
    }
}
