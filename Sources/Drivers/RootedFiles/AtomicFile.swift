import CFiles
import Digests
import Glibc

/// The attempt that writes a file. It makes the name of the temporary file unique.
package struct FileWriter: Sendable, Hashable {
    /// The job's idempotency key.
    package let key: String
    /// The fencing token, which rises with each claim of the job.
    package let token: Int64

    package init(key: String, token: Int64) {
        self.key = key
        self.token = token
    }
}

/// A file that appears complete or not at all.
///
/// ```
///  open: temporary .gaia-…-TOKEN ──write…──▶ sync ──(the caller confirms its claim)──▶ commit: rename, sync of the directory
///           └─ released before: the temporary is deleted    └─ killed: a later attempt of the job deletes it
/// ```
///
/// The name of the temporary file is derived from the job's key, the target and the fencing token. So two attempts never write to
/// the same file, and a later attempt can delete those of earlier ones without listing the directory. An outdated attempt cannot
/// rename its temporary file once it was deleted.
///
/// Every job that replaces a file's content does it here, so ``Access`` decides for all of them who can read the result.
package struct AtomicFile: ~Copyable, Sendable {
    /// What must be at the target path before the commit.
    package enum Placement: String, Sendable, Codable, CaseIterable {
        /// Nothing, or a file, which is replaced.
        case any
        /// Nothing.
        case absent
        /// A file, which is replaced.
        case present

        /// - Parameter kind: what is at the path now.
        /// - Throws: if no file can be put there. Only a regular file can be replaced, never a link, a directory or a device.
        package func check(_ kind: FileStatus.Kind?, _ subject: String) throws(FileError) {
            switch (kind, self) {
            case (.symlink, _): throw FileError(errno: ELOOP, subject)
            case (nil, .present): throw FileError(errno: ENOENT, subject)
            case (.some, .absent): throw FileError(errno: EEXIST, subject)
            case (.directory, _): throw FileError(errno: EISDIR, subject)
            case (.other, _): throw FileError(errno: ENXIO, subject)
            case (nil, _), (.file, _): return
            }
        }
    }

    /// Who can use the file. By default it gets the permissions of the file that it replaces. A new file gets what the kernel
    /// makes of mode 0o640, with the umask and with the group and default ACL of its directory.
    package enum Access: Sendable {
        case usual
        /// The job has asked for this mode.
        case mode(UInt32)
        /// As usual, but the group and others get no right that this mode denies them. If its owner can execute, so can all readers.
        case within(UInt32)
        /// It is a copy of a file with these permissions, and gets no more readers than that file. It stays executable.
        case copy(of: FilePermissions)
        /// It is moved from a file with these permissions, and keeps them. It gets no more readers than the file that it replaces.
        case moved(FilePermissions)

        /// - Parameter created: the permissions of the temporary file.
        fileprivate func permissions(
            of path: RootedPath, replacing replaced: FilePermissions?, created: FilePermissions
        ) throws(FileError) -> FilePermissions {
            var usual = replaced ?? created
            switch self {
            case .usual: break
            case .mode(let mode): usual.mode = mode
            case .within(let mode):
                usual.mode &= 0o600 | mode & 0o066
                if mode & 0o100 != 0 { usual.mode |= (usual.mode & 0o444) >> 2 }
            case .copy(let source):
                // No mode keeps out the owner, who can change it.
                if let owner = replaced?.user, !source.isSurelyReadable(by: owner) {
                    throw FileError(
                        .denied, "\(path)",
                        "belongs to the user \(owner), who may be unable to read the source; "
                            + "to let that user read the copy, give the job a 'mode'")
                }
                if source.mode & 0o100 != 0 { usual.mode |= (usual.mode & 0o444) >> 2 }
                return usual.narrowed(to: source)
            case .moved(let source): return source.narrowed(to: replaced)
            }
            return usual
        }

        /// The mode of the temporary file, if no file is replaced. Otherwise that is private until the commit.
        fileprivate var firstMode: UInt32 {
            switch self {
            case .usual: 0o640
            case .within(let mode): 0o600 | mode & 0o040
            case .copy(let source): 0o600 | source.mode & 0o040
            case .mode, .moved: 0o600
            }
        }
    }

    /// How many earlier tokens to search for leftover temporary files; no retry policy allows more attempts.
    static let staleTokensMax: Int64 = 64

    package let path: RootedPath
    /// Bytes written so far.
    package private(set) var bytes: Int64 = 0
    private let directory: RootedDirectory
    private let name: String
    private var temporary: RegularFile
    private let temporaryName: String
    private let access: Access
    /// The size that was reserved for the temporary file.
    private var reserved: Int64 = 0
    private var isPlaced = false
    private var isKept = false

    private init(
        _ temporary: consuming RegularFile, _ temporaryName: String, for name: String,
        in directory: consuming RootedDirectory, access: Access
    ) {
        self.access = access
        path = temporary.path
        self.directory = directory
        self.name = name
        self.temporary = temporary
        self.temporaryName = temporaryName
    }

    /// Creates the temporary file.
    ///
    /// - Parameter directory: the directory of the target.
    /// - Throws: ``FileError/Reason/denied`` if the file cannot get the owner that it must have, or that owner must not read it.
    package static func open(
        _ name: String, in directory: consuming RootedDirectory, writer: FileWriter, access: Access = .usual
    ) throws(FileError) -> AtomicFile {
        let path = directory.path.appending(name)
        let stem = temporaryStem(writer.key, path)
        // A file with our own token exists if the ledger's answer to an earlier claim was lost.
        for token in max(1, writer.token - staleTokensMax)...max(1, writer.token) {
            try directory.removeIfPresent("\(stem)\(token)")
        }
        let temporaryName = stem + "\(writer.token)"
        let replaced = try directory.permissions(name)
        var temporary = try create(
            temporaryName, in: directory, for: path, mode: replaced == nil ? access.firstMode : 0o600)
        let created = try temporary.permissions()
        let wanted = try access.permissions(of: path, replacing: replaced, created: created)
        if created.mode & ~wanted.mode & 0o040 != 0 {
            // The copy has got another group or ACL than its source. A chmod is too late for those who have opened it already.
            try directory.remove(temporaryName)
            temporary = try create(temporaryName, in: directory, for: path, mode: 0o600)
        }
        // It shows a later attempt that this one can still write: see `takeOver`. Without locks, that attempt makes a copy.
        _ = try? temporary.tryLock()
        let file = AtomicFile(temporary, temporaryName, for: name, in: directory, access: access)
        // Now, so that a job fails before it has any effect.
        try file.temporary.setOwner(as: wanted)
        return file
    }

    /// Goes on with the temporary file of an earlier attempt, which can then neither commit nor change what we commit.
    ///
    /// - Parameter bytes: how many of its bytes to keep.
    /// - Returns: nil if that file is gone or has fewer bytes.
    package static func takeOver(
        _ earlier: String, bytes: Int64, for name: String, in directory: consuming RootedDirectory, writer: FileWriter,
        access: Access
    ) throws(FileError) -> AtomicFile? {
        let path = directory.path.appending(name)
        let temporaryName = temporaryName(for: path, writer: writer)
        do { try directory.rename(earlier, to: directory, temporaryName, replacing: true) } catch
            where error.reason == .notFound
        {
            return nil
        }
        var old = try directory.file(temporaryName, .writing, for: path)
        guard try old.status().bytes >= bytes else {
            try directory.remove(temporaryName)
            return nil
        }
        if (try? old.tryLock()) == true {
            try old.truncate(to: bytes)
            var file = AtomicFile(old, temporaryName, for: name, in: directory, access: access)
            file.bytes = bytes
            return file
        }
        // The earlier attempt still has the file open, so we go on with a copy. This removes the name of the old file.
        var file = try open(name, in: directory, writer: writer, access: access)
        guard try file.append(from: old, at: 0, count: Int(bytes)) == bytes else { return nil }
        try file.flush()
        return file
    }

    /// Keeps the temporary file for a later attempt, unless it is committed or discarded.
    package mutating func keepWhenReleased() { isKept = true }

    deinit {
        // Errors are ignored; the job's next attempt or the sweep deletes what is left.
        if !isPlaced, !isKept { unlinkat(directory.descriptor.number, temporaryName, 0) }
    }

    /// Deletes the temporary file now, and not only when the last owner releases this value, which can be a moment after the
    /// attempt has failed. Call nothing else afterwards.
    package mutating func discard() {
        if !isPlaced { unlinkat(directory.descriptor.number, temporaryName, 0) }
        isPlaced = true
    }

    /// Reserves disk space for a file of `bytes` bytes. Does nothing if the file system does not support it.
    package mutating func reserve(_ bytes: Int64) throws(FileError) {
        guard bytes > max(reserved, self.bytes) else { return }
        if try temporary.allocate(bytes) { reserved = bytes }
    }

    /// Frees reserved space that was not used.
    private mutating func trim() throws(FileError) {
        if reserved > bytes { try temporary.truncate(to: bytes) }
        reserved = 0
    }

    package mutating func write(_ piece: UnsafeRawBufferPointer) throws(FileError) {
        try temporary.write(piece, at: bytes)
        bytes += Int64(piece.count)
    }

    /// Appends a part of another file. The kernel copies it directly if it can.
    ///
    /// - Returns: the bytes appended; fewer than `count` only at the end of the other file.
    package mutating func append(
        from source: borrowing RegularFile, at offset: Int64, count: Int
    ) throws(FileError) -> Int {
        var done = 0
        while done < count {
            let got = gaia_copy_range(
                source.descriptor.number, offset + Int64(done), temporary.descriptor.number, bytes, count - done)
            if got == 0 { break }
            if got > 0 {
                done += got
                bytes += Int64(got)
            } else if [EXDEV, EINVAL, ENOSYS, EOPNOTSUPP].contains(errno) {
                let piece = try source.read(at: offset + Int64(done), count: min(count - done, RootedFiles.pieceBytes))
                if piece.isEmpty { break }
                try piece.withUnsafeBufferPointer { (bytes) throws(FileError) in
                    try write(UnsafeRawBufferPointer(bytes))
                }
                done += piece.count
            } else if errno != EINTR {
                throw FileError(errno: errno, "\(path)")
            }
        }
        return done
    }

    /// Opens the temporary file again, to check its content before the commit.
    package func openForReading() throws(FileError) -> RegularFile {
        do { return try directory.file(temporaryName, for: path) } catch  where error.reason == .notFound {
            throw overtaken
        }
    }

    private var overtaken: FileError {
        FileError(.busy, "\(path)", "was not written, because a later attempt of the job has started")
    }

    /// Writes the content to disk, and keeps the reserved space.
    package func flush() throws(FileError) { try temporary.sync() }

    /// Marks the file with the job that wrote it; see ``FileMark``.
    @discardableResult
    package func setMark(_ mark: FileMark) throws(FileError) -> Bool { try temporary.setMark(mark) }

    /// Writes the content to disk. Call it before ``commit(_:syncing:)``: otherwise a power failure could leave the new name with
    /// incomplete content.
    package mutating func sync() throws(FileError) {
        try trim()
        try temporary.sync()
    }

    /// Moves the file to its path. Confirm the claim immediately before this call.
    ///
    /// - Throws: ``FileError/Reason/exists`` or ``FileError/Reason/notFound`` if the target is not as `placement` requires;
    ///   ``FileError/Reason/busy`` if a later attempt has deleted the temporary file.
    package mutating func commit(_ placement: Placement) throws(FileError) {
        try trim()
        try temporary.setPermissions(try permissions(placement))
        do {
            try directory.rename(temporaryName, to: directory, name, replacing: placement != .absent)
        } catch  where error.reason == .notFound {
            throw overtaken
        }
        isPlaced = true
        try directory.sync()
    }

    /// Checks the target, and returns the permissions for its successor. They can have changed while the file was written.
    private func permissions(_ placement: Placement) throws(FileError) -> FilePermissions {
        try Self.checkTarget(name, in: directory, placement)
        return try access.permissions(
            of: path, replacing: try directory.permissions(name), created: try temporary.permissions())
    }

    /// - Throws: if no file can be put there.
    package static func checkTarget(
        _ name: String, in directory: borrowing RootedDirectory, _ placement: Placement
    ) throws(FileError) {
        try placement.check(try directory.status(name)?.kind, directory.subject(name))
    }

    private static func create(
        _ name: String, in directory: borrowing RootedDirectory, for path: RootedPath, mode: UInt32
    ) throws(FileError) -> RegularFile {
        let number = try checked("\(directory.path)") {
            openat(directory.descriptor.number, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, mode)
        }
        return RegularFile(Descriptor(number), path)
    }

    package static func temporaryName(for path: RootedPath, writer: FileWriter) -> String {
        temporaryStem(writer.key, path) + "\(writer.token)"
    }

    package static func isTemporaryName(_ name: String) -> Bool {
        let parts = name.dropFirst(RootedFiles.reservedPrefix.count).split(separator: "-")
        return name.hasPrefix(RootedFiles.reservedPrefix) && parts.count == 2 && parts[0].count == 24
            && parts.joined().allSatisfy(\.isHexDigit)
    }

    private static func temporaryStem(_ key: String, _ path: RootedPath) -> String {
        let digest = Digest.sha256("\(key)\u{0}\(path)")
        return "\(RootedFiles.reservedPrefix)\(digest.prefix(24))-"
    }
}
