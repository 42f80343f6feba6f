import CLinux
import Glibc

/// The files that one run can use. Landlock refuses to open, create or remove any other, whatever the program's user is.
///
/// A rule belongs to an open file and not to a path. So a symbolic link that appears later cannot redirect it.
package final class FileRules: Sendable {
    let descriptor: Descriptor

    /// Creates rules that allow nothing. It needs a ``ProcessIsolation`` other than `none`.
    package init() throws(ProcessError) {
        let number = gaia_rules_create()
        guard number >= 0 else { throw ProcessError(preparing: "create the rules for its files") }
        descriptor = Descriptor(number)
    }

    /// Allows reading and executing a file, or everything under a directory.
    package func allow(_ file: OpenPath, writing: Bool = false) throws(ProcessError) {
        try allow(file.descriptor.number, writing: writing)
    }

    package func allow(_ file: ExecutableFile) throws(ProcessError) {
        try allow(file.descriptor.number, writing: false)
    }

    /// Allows what a path refers to now. Nothing is allowed if it is missing, or if this process cannot reach it.
    package func allow(path: String, writing: Bool = false) throws(ProcessError) {
        if let file = OpenPath(path: path) { return try allow(file, writing: writing) }
        guard [ENOENT, ENOTDIR, EACCES].contains(errno) else { throw ProcessError(preparing: "open \(path)") }
    }

    private func allow(_ file: Int32, writing: Bool) throws(ProcessError) {
        guard gaia_rules_allow(descriptor.number, file, writing) == 0 else {
            throw ProcessError(preparing: "add a rule for its files")
        }
    }
}

extension ProcessError {
    /// A system call has just failed, before the program started.
    init(preparing step: String) {
        let code = errno
        self.init(
            .notStarted(errno: code), "cannot start the program, failed to \(step): \(errorText(code)) (errno \(code))")
    }
}
