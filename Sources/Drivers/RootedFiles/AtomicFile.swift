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
package struct AtomicFile: ~Copyable, Sendable {
    /// What must be at the target path before the commit.
    package enum Placement: String, Sendable, Codable, CaseIterable {
        /// Nothing, or a file, which is replaced.
        case any
        /// Nothing.
        case absent
        /// A file, which is replaced.
        case present
    }

    /// How many earlier tokens to search for leftover temporary files; no retry policy allows more attempts.
    static let staleTokensMax: Int64 = 64

    package let path: RootedPath
    /// Bytes written so far.
    package private(set) var bytes: Int64 = 0
    private let directory: RootedDirectory
    private let name: String
    private let temporary: RegularFile
    private let temporaryName: String
    /// The size that was reserved for the temporary file.
    private var reserved: Int64 = 0
    private var isPlaced = false

    private init(
        _ temporary: consuming RegularFile, _ temporaryName: String, for name: String,
        in directory: consuming RootedDirectory
    ) {
        path = temporary.path
        self.directory = directory
        self.name = name
        self.temporary = temporary
        self.temporaryName = temporaryName
    }

    /// Creates the temporary file.
    ///
    /// - Parameters:
    ///   - directory: the directory of the target.
    ///   - mode: permission bits. If nil, those of the file that is replaced, or 0o640 if there is none.
    package static func open(
        _ name: String, in directory: consuming RootedDirectory, writer: FileWriter, mode: UInt32? = nil
    ) throws(FileError) -> AtomicFile {
        let path = directory.path.appending(name)
        let stem = temporaryStem(writer.key, path)
        // A file with our own token exists if the ledger's answer to an earlier claim was lost.
        for token in max(1, writer.token - staleTokensMax)...max(1, writer.token) {
            try removeIfPresent("\(stem)\(token)", in: directory)
        }
        var permissions = mode
        if permissions == nil { permissions = try modeOfPresent(name, in: directory) }
        let temporaryName = stem + "\(writer.token)"
        let temporary = RegularFile(
            try makeTemporary(temporaryName, in: directory, mode: (permissions ?? 0o640) & 0o777), path)
        return AtomicFile(temporary, temporaryName, for: name, in: directory)
    }

    deinit {
        // Errors are ignored; the job's next attempt deletes what is left.
        if !isPlaced { unlinkat(directory.descriptor.number, temporaryName, 0) }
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
                var failure: FileError?
                piece.withUnsafeBytes { bytes in
                    do throws(FileError) { try write(bytes) } catch { failure = error }
                }
                if let failure { throw failure }
                done += piece.count
            } else if errno != EINTR {
                throw FileError(errno: errno, "\(path)")
            }
        }
        return done
    }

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
    package mutating func commit(_ placement: Placement, syncing: Bool = true) throws(FileError) {
        try Self.checkTarget(name, in: directory, placement)
        try trim()
        do {
            try directory.rename(temporaryName, to: directory, name, replacing: placement != .absent)
        } catch  where error.reason == .notFound {
            throw FileError(.busy, "\(path)", "was not written, because a later attempt of the job has started")
        }
        isPlaced = true
        if syncing { try directory.sync() }
    }

    /// - Throws: if no file can be put there. Only a regular file can be replaced, never a link, a directory or a device.
    package static func checkTarget(
        _ name: String, in directory: borrowing RootedDirectory, _ placement: Placement
    ) throws(FileError) {
        let subject = directory.subject(name)
        switch (try directory.status(name)?.kind, placement) {
        case (nil, .present): throw FileError(errno: ENOENT, subject)
        case (.some, .absent): throw FileError(errno: EEXIST, subject)
        case (.directory, _): throw FileError(errno: EISDIR, subject)
        case (.symlink, _): throw FileError(errno: ELOOP, subject)
        case (.other, _): throw FileError(errno: ENXIO, subject)
        case (nil, _), (.file, _): return
        }
    }

    private static func makeTemporary(
        _ name: String, in directory: borrowing RootedDirectory, mode: UInt32
    ) throws(FileError) -> Descriptor {
        let subject = "\(directory.path)"
        let descriptor = Descriptor(
            try checked(subject) {
                openat(
                    directory.descriptor.number, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0o600)
            })
        do {
            // Set separately, because the process's umask must not change the mode that a job asked for.
            try checked(subject) { fchmod(descriptor.number, mode) }
        } catch {
            try removeIfPresent(name, in: directory)
            throw error
        }
        return descriptor
    }

    private static func temporaryStem(_ key: String, _ path: RootedPath) -> String {
        let digest = Digest.sha256("\(key)\u{0}\(path)")
        return "\(RootedFiles.reservedPrefix)\(digest.prefix(24))-"
    }

    private static func removeIfPresent(
        _ name: String, in directory: borrowing RootedDirectory
    ) throws(FileError) {
        do { try directory.remove(name) } catch  where error.reason == .notFound {}
    }

    private static func modeOfPresent(
        _ name: String, in directory: borrowing RootedDirectory
    ) throws(FileError) -> UInt32? {
        try directory.status(name).flatMap { $0.kind == .file ? $0.mode & 0o777 : nil }
    }
}
