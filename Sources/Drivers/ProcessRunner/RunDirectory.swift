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

    private static let prefix = "gaia-run-"
    private static let opening = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC
    /// How many directories are open at once during a removal.
    private static let depthMax = 16
    /// A new directory is not locked yet, so a sweep leaves those that are younger than this.
    private static let sweepAgeSeconds = 60

    package init(in parent: String) throws(ProcessError) {
        var template = Array("\(parent)/\(Self.prefix)XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw ProcessError(preparing: "create a directory in \(parent)") }
        let path = String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
        let number = open(path, Self.opening)
        guard number >= 0, flock(number, LOCK_SH) == 0, fchmod(number, 0o711) == 0 else {
            let error = ProcessError(preparing: "open \(path)")
            if number >= 0 { close(number) }
            rmdir(path)
            throw error
        }
        self.path = path
        descriptor = Descriptor(number)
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

    /// Removes it with all that the program has left. Call it when all processes of the run have ended.
    ///
    /// - Returns: false if something stays. A later ``sweep(_:)`` tries again.
    package func remove() -> Bool { Self.remove(descriptor.number, at: path) }

    /// Removes the directories that killed workers of this user have left.
    package static func sweep(_ parent: String) {
        let directory = Descriptor(open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC))
        for name in names(in: directory.number) where name.starts(with: prefix.utf8CString.dropLast()) {
            let left = Descriptor(openat(directory.number, name, opening))
            var status = stat()
            guard fstat(left.number, &status) == 0, status.st_uid == geteuid(),
                status.st_mtim.tv_sec < time(nil) - sweepAgeSeconds, flock(left.number, LOCK_EX | LOCK_NB) == 0
            else { continue }
            let text = String(decoding: name.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
            _ = remove(left.number, at: "\(parent)/\(text)")
        }
    }

    private static func remove(_ top: Int32, at path: String) -> Bool {
        fchmod(top, 0o700)
        while empty(top, top: top, depth: 0) {}
        return rmdir(path) == 0
    }

    /// A program can nest directories deeper than we have descriptors. So we move the deep ones to the top, for another round.
    ///
    /// - Returns: whether it has moved any.
    private static func empty(_ directory: Int32, top: Int32, depth: Int) -> Bool {
        var hasMoved = false
        for name in names(in: directory) where unlinkat(directory, name, 0) != 0 && errno == EISDIR {
            if unlinkat(directory, name, AT_REMOVEDIR) == 0 { continue }
            // Some programs leave read-only directories, such as Go in its cache. Root needs no permission.
            if geteuid() != 0 { fchmodat(directory, name, 0o700, 0) }
            if depth == depthMax {
                if renameat(directory, name, top, "deep-\(UInt64.random(in: 0 ... .max))") == 0 { hasMoved = true }
                continue
            }
            let child = Descriptor(openat(directory, name, opening))
            if empty(child.number, top: top, depth: depth + 1) { hasMoved = true }
            unlinkat(directory, name, AT_REMOVEDIR)
        }
        return hasMoved
    }

    /// The names of a directory's entries as C strings, because they need not be UTF-8. None if it cannot be read.
    private static func names(in directory: Int32) -> [[CChar]] {
        guard let stream = fdopendir(openat(directory, ".", opening)) else { return [] }
        defer { closedir(stream) }
        var names: [[CChar]] = []
        while let entry = readdir(stream) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                pointer.withMemoryRebound(to: CChar.self, capacity: 256) {
                    Array(UnsafeBufferPointer(start: $0, count: strlen($0) + 1))
                }
            }
            if !name.elementsEqual(".".utf8CString), !name.elementsEqual("..".utf8CString) { names.append(name) }
        }
        return names
    }
}
