import Glibc

/// Manages the private directory with the profiles of a pool's browsers, and deletes those that killed workers left behind.
///
/// ```
/// <parent>/gaia-browser-Ab3dEf/   0711, owned by the worker's user
///                     ├── lock    locked (flock) while its pool exists
///                     ├── 1/      0700, a browser's profile, owned by the browser's user
///                     ├── files-…/   an ``ExchangeDirectory``
/// ```
///
/// The kernel releases a lock when its process ends, for whatever reason. So if we get a directory's lock, nobody uses the
/// directory.
///
/// Sendable: its descriptors never change.
package final class ProfileDirectories: Sendable {
    static let prefix = "gaia-browser-"
    /// A directory without a lock file is being created or deleted. After this time it is considered abandoned.
    private static let unlockedSecondsMax = 3_600

    let path: String
    private let name: String
    private let parent: Int32
    private let directory: Int32
    private let lock: Int32

    /// Creates the directory.
    init(in parentPath: String) throws(BrowserPoolError) {
        let flags = O_RDONLY | O_DIRECTORY | O_CLOEXEC
        let parent = open(parentPath, flags)
        guard parent >= 0 else { throw Self.failure("cannot open browser.profile_parent, \(parentPath)") }
        do throws(BrowserPoolError) {
            try Self.checkParent(parent, parentPath)
            var template = Array("\(parentPath)/\(Self.prefix)XXXXXX".utf8CString)
            guard mkdtemp(&template) != nil else { throw Self.failure("cannot create a directory in \(parentPath)") }
            path = String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
            name = String(path.dropFirst(parentPath.count + 1))
            directory = openat(parent, name, flags | O_NOFOLLOW)
            lock = openat(directory, "lock", O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            guard directory >= 0, lock >= 0, flock(lock, LOCK_EX | LOCK_NB) == 0, fchmod(directory, 0o711) == 0 else {
                throw Self.failure("cannot lock the directory for browser profiles, \(path)")
            }
        } catch {
            close(parent)
            throw error
        }
        self.parent = parent
    }

    deinit {
        close(lock)
        close(directory)
        close(parent)
    }

    /// If other users could rename our directories, they could put their own in their place.
    private static func checkParent(_ descriptor: Int32, _ path: String) throws(BrowserPoolError) {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { throw failure("cannot check \(path)") }
        let isOpenToOthers = status.st_mode & 0o022 != 0 && status.st_mode & S_ISVTX == 0
        guard !isOpenToOthers, status.st_uid == geteuid() || status.st_uid == 0 else {
            throw BrowserPoolError(
                .badSetting,
                "browser.profile_parent must be a directory that other users cannot change, or have the sticky bit: \(path)"
            )
        }
    }

    /// Creates the directory of one profile.
    ///
    /// - Parameters:
    ///   - files: texts to put into it, by name.
    ///   - owner: the user and group that the browser runs as; nil for ours.
    func make(_ number: Int, with files: [String: String] = [:], owner: (user: UInt32, group: UInt32)?)
        throws(BrowserPoolError) -> String
    {
        let name = String(number)
        guard mkdirat(directory, name, 0o700) == 0 else {
            throw Self.failure("cannot create a browser profile in \(path)")
        }
        for (file, text) in files {
            let descriptor = openat(directory, "\(name)/\(file)", O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o444)
            defer { if descriptor >= 0 { close(descriptor) } }
            guard descriptor >= 0, fchmod(descriptor, 0o444) == 0,
                write(descriptor, text, text.utf8.count) == text.utf8.count
            else {
                throw Self.failure("cannot write to a browser profile in \(path)")
            }
        }
        if let owner, fchownat(directory, name, owner.user, owner.group, AT_SYMLINK_NOFOLLOW) != 0 {
            throw Self.failure("cannot change the owner of a browser profile in \(path)")
        }
        return "\(path)/\(name)"
    }

    /// Deletes one profile, whose browser has ended.
    func remove(_ number: Int) throws(BrowserPoolError) { try Self.removeTree(String(number), in: directory) }

    func remove(_ exchange: ExchangeDirectory) throws(BrowserPoolError) {
        try Self.removeTree(String(exchange.path.dropFirst(path.count + 1)), in: directory)
    }

    /// Deletes everything; the lock file last.
    func removeAll() throws(BrowserPoolError) { try Self.removeTree(name, in: parent) }

    /// Deletes the directories of pools that have ended. Returns how many there were.
    @discardableResult
    func removeLeftovers() throws(BrowserPoolError) -> Int {
        var removed = 0
        for entry in try Self.names(in: parent) where entry.hasPrefix(Self.prefix) && entry != name {
            let left = openat(parent, entry, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
            guard left >= 0 else { continue }
            defer { close(left) }
            var status = stat()
            guard fstat(left, &status) == 0, status.st_uid == geteuid() else { continue }
            let lock = openat(left, "lock", O_RDWR | O_NOFOLLOW | O_CLOEXEC)
            defer { if lock >= 0 { close(lock) } }
            let isLeft =
                lock >= 0
                ? flock(lock, LOCK_EX | LOCK_NB) == 0
                : errno == ENOENT && time(nil) - status.st_mtim.tv_sec > Self.unlockedSecondsMax
            guard isLeft else { continue }
            try Self.removeTree(entry, in: parent)
            removed += 1
        }
        return removed
    }

    // MARK: Deleting directories

    /// Deletes a directory and its content. It follows no symbolic links and opens only single names, so a browser that can write
    /// there cannot redirect it.
    private static func removeTree(_ name: String, in parent: Int32) throws(BrowserPoolError) {
        let directory = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        if directory < 0 && errno == ENOENT { return }
        guard directory >= 0 else { throw failure("cannot open a browser's old directory") }
        defer { close(directory) }
        // Delete the lock file last: while it exists, no other pool considers the directory abandoned.
        let names = try names(in: directory).sorted { $1 == "lock" && $0 != "lock" }
        for name in names where unlinkat(directory, name, 0) != 0 && errno != ENOENT {
            guard errno == EISDIR || errno == EPERM || errno == ENOTEMPTY else {
                throw failure("cannot delete a file of a browser profile")
            }
            try removeTree(name, in: directory)
        }
        guard unlinkat(parent, name, AT_REMOVEDIR) == 0 || errno == ENOENT else {
            throw failure("cannot delete a directory of a browser profile")
        }
    }

    private static func names(in directory: Int32) throws(BrowserPoolError) -> [String] {
        // Open it again, because closedir closes the descriptor, and because the position is shared otherwise.
        let copy = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard copy >= 0, let stream = fdopendir(copy) else { throw failure("cannot list a browser's directory") }
        defer { closedir(stream) }
        var names: [String] = []
        while let entry = readdir(stream) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                pointer.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            if name != "." && name != ".." { names.append(name) }
        }
        return names
    }

    private static func failure(_ what: String) -> BrowserPoolError {
        BrowserPoolError(.launchFailed, "\(what): \(String(cString: strerror(errno)))")
    }
}
