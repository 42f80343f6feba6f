import CFiles
import Glibc

/// An open directory under a root. Its entries are accessed by a single name and never by a path, so renames elsewhere cannot
/// redirect an access.
package struct RootedDirectory: ~Copyable, Sendable {
    package let path: RootedPath
    let descriptor: Descriptor

    init(_ descriptor: consuming Descriptor, _ path: RootedPath) {
        self.descriptor = descriptor
        self.path = path
    }

    /// The status of an entry, not following symbolic links. Nil if it does not exist.
    package func status(_ name: String) throws(FileError) -> FileStatus? {
        let entry = try bytes(of: name)
        var status = stat()
        do {
            try checked(subject(name)) { fstatat(descriptor.number, entry, &status, AT_SYMLINK_NOFOLLOW) }
        } catch  where error.reason == .notFound {
            return nil
        }
        return FileStatus(status)
    }

    /// What a symbolic link says.
    func target(ofLink name: String) throws(FileError) -> String {
        let entry = try bytes(of: name)
        // With room for a closing NUL.
        var target = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
        do { try checked(subject(name)) { readlinkat(descriptor.number, entry, &target, Int(PATH_MAX)) } } catch
            where error.reason == .invalidPath
        {
            // It is no longer a link.
            throw FileError(errno: EAGAIN, subject(name))
        }
        return FileName.text(target)
    }

    /// How to open a file.
    package enum Opening: Sendable {
        case reading
        case writing
        /// For writing; created with this mode if it is missing.
        case creating(mode: UInt32)
    }

    /// Opens a regular file. Symbolic links are not followed.
    ///
    /// - Parameter target: for a temporary file, the path that errors name.
    package func file(
        _ name: String, _ opening: Opening = .reading, for target: RootedPath? = nil
    ) throws(FileError) -> RegularFile {
        let entry = try bytes(of: name)
        let (flags, mode): (Int32, UInt32) =
            switch opening {
            case .reading: (O_RDONLY, 0)
            case .writing: (O_RDWR, 0)
            case .creating(let mode): (O_RDWR | O_CREAT, mode)
            }
        let number = try checked(subject(name)) {
            openat(descriptor.number, entry, flags | O_NONBLOCK | O_NOFOLLOW | O_NOCTTY | O_CLOEXEC, mode)
        }
        let file = Descriptor(number)
        try FileStatus(of: file, subject(name)).checkRegular(subject(name))
        return RegularFile(file, target ?? path.appending(name))
    }

    /// Opens a subdirectory. Symbolic links are not followed.
    package func directory(_ name: String) throws(FileError) -> RootedDirectory {
        let entry = try bytes(of: name)
        let number = try checked(subject(name)) {
            openat(descriptor.number, entry, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        }
        return RootedDirectory(Descriptor(number), path.appending(name))
    }

    /// - Returns: false if it exists already.
    @discardableResult
    package func makeDirectory(_ name: String) throws(FileError) -> Bool {
        let entry = try bytes(of: name)
        do {
            try checked(subject(name)) { mkdirat(descriptor.number, entry, 0o750) }
            return true
        } catch  where error.reason == .exists {
            return false
        }
    }

    /// Removes a file, or the symbolic link itself.
    package func remove(_ name: String) throws(FileError) {
        let entry = try bytes(of: name)
        try checked(subject(name)) { unlinkat(descriptor.number, entry, 0) }
    }

    package func removeIfPresent(_ name: String) throws(FileError) {
        do { try remove(name) } catch  where error.reason == .notFound {}
    }

    /// Removes an empty directory.
    package func removeDirectory(_ name: String) throws(FileError) {
        let entry = try bytes(of: name)
        try checked(subject(name)) { unlinkat(descriptor.number, entry, AT_REMOVEDIR) }
    }

    /// - Parameter replacing: whether to replace an existing file; if not, ``FileError/Reason/exists`` is thrown.
    package func rename(
        _ name: String, to target: borrowing RootedDirectory, _ targetName: String, replacing: Bool
    ) throws(FileError) {
        let (entry, targetEntry) = (try bytes(of: name), try bytes(of: targetName))
        let (from, to) = (descriptor.number, target.descriptor.number)
        do {
            try checked(target.subject(targetName)) {
                replacing
                    ? renameat(from, entry, to, targetEntry) : gaia_rename_if_absent(from, entry, to, targetEntry)
            }
        } catch  where error.reason == .outsideRoot {
            // Both paths are under their roots, so EXDEV here means different file systems.
            throw FileError(
                .otherFileSystem, subject(name), "is on another file system than '\(target.subject(targetName))'")
        }
    }

    /// Identifies its file system.
    package func device() throws(FileError) -> UInt64 { try FileStatus(of: descriptor, "\(path)").device }

    /// Writes changes to its entries to disk, so that they survive a power failure.
    package func sync() throws(FileError) { try checked("\(path)") { fsync(descriptor.number) } }

    /// Reads the names of its entries, unordered, until `body` returns false. ``FileName`` describes how bytes that are not UTF-8
    /// are written.
    ///
    /// - Parameter reserved: whether to include the fleet's own files.
    package func names(reserved: Bool = false, _ body: (String) throws(FileError) -> Bool) throws(FileError) {
        // Open the directory again: duplicated descriptors share one read position.
        let number = try checked("\(path)") {
            openat(descriptor.number, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        }
        guard let stream = fdopendir(number) else {
            defer { close(number) }
            throw FileError(errno: errno, "\(path)")
        }
        defer { closedir(stream) }
        while true {
            errno = 0
            guard let entry = readdir(stream) else {
                let code = errno
                if code == 0 { return }
                throw FileError(errno: code, "\(path)")
            }
            let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                pointer.withMemoryRebound(to: CChar.self, capacity: 256) { FileName.text($0) }
            }
            if name == "." || name == ".." { continue }
            if !reserved, name.utf8.starts(with: RootedFiles.reservedPrefix.utf8) { continue }
            if try !body(name) { return }
        }
    }

    /// A new descriptor of this directory, close-on-exec. The caller must close it.
    package func duplicate() throws(FileError) -> Int32 {
        try checked("\(path)") { fcntl(descriptor.number, F_DUPFD_CLOEXEC, 3) }
    }

    func subject(_ name: String) -> String { "\(path.appending(name))" }

    /// The bytes for the kernel. Rejects slashes, because the kernel would resolve them as a path.
    private func bytes(of name: String) throws(FileError) -> [CChar] {
        if name.isEmpty || name == "." || name == ".." || name.utf8.contains(UInt8(ascii: "/")) || name.utf8.contains(0)
        {
            throw FileError(.invalidPath, subject(name), "is not a valid name for an entry")
        }
        return FileName.bytes(name)
    }
}
