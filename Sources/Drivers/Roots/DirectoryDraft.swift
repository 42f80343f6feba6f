import FoundationEssentials
import RootedFiles
import StoredFormats

/// A write to a directory: a temporary file beside the target, and a record that says whose it is.
///
/// ```
///  .gaia-unfinished/NAME-TOKEN ──names──▶ lessons/.gaia-…-TOKEN ──commit: rename──▶ lessons/1.json
/// ```
///
/// The temporary file must be beside its target, to be on the same file system and to inherit its directory's group and ACL. The
/// records are in one place, so that the sweep need not search the root. A record is created before its file and removed after it.
final class DirectoryDraft: Draft {
    private struct Parts: ~Copyable {
        /// Nil when the write has ended.
        var file: AtomicFile?
        var record: DirectoryRecord?
    }

    private let parts: StepState<Parts>
    private let root: DirectoryRoot
    private let path: RootedPath
    private let mark: FileMark?
    private let writer: Writer

    /// - Parameter record: nil if the root's top directory is not writable.
    init(
        _ file: consuming AtomicFile, _ record: DirectoryRecord?, in root: DirectoryRoot, mark: FileMark?,
        by writer: Writer
    ) {
        (path, self.root, self.mark, self.writer) = (file.path, root, mark, writer)
        // A resumable file stays when this process releases it.
        if record?.content.note != nil { file.keepWhenReleased() }
        parts = StepState(Parts(file: .some(file), record: record))
    }

    deinit { if parts.use({ $0.record?.content.note == nil }) { discard() } }

    /// Runs `body` on a thread for files, until it is done.
    private func inSteps<Value: Sendable>(
        _ body: @escaping @Sendable (inout AtomicFile, inout DirectoryRecord?) throws -> FileThreads.Step<Value>
    ) async throws -> Value {
        try await root.threads.inSteps { [self] in
            try parts.use { parts -> FileThreads.Step<Value> in
                guard var file = parts.file.take() else { throw FileError.overtaken(path) }
                var step: Result<FileThreads.Step<Value>, any Error>
                do { step = .success(try body(&file, &parts.record)) } catch { step = .failure(error) }
                parts.file = consume file
                return try step.get()
            }
        }
    }

    func reserve(_ bytes: Int64) async throws { try await inSteps { file, _ in .done(try file.reserve(bytes)) } }

    func write(_ bytes: [UInt8]) async throws {
        try await inSteps { [root] file, record in
            try bytes.withUnsafeBytes { try file.write($0) }
            // Each checkpoint waits for the disk. So they become rarer as the file grows, and a crash loses a sixteenth at most.
            if let saved = record?.content, saved.note != nil,
                file.bytes - saved.bytes >= min(max(1 << 20, saved.bytes / 16), 64 << 20)
            {
                try record?.checkpoint(file, in: root)
            }
            return .done(())
        }
    }

    func copy(_ source: any OpenFile, progress: @escaping @Sendable (Int64) -> Void) async throws -> Bool {
        guard let source = source as? DirectoryFile else { return false }
        return try await inSteps { file, _ in
            let count = try file.append(from: source.file, at: file.bytes, count: DirectoryFile.stepBytes)
            progress(file.bytes)
            if count == DirectoryFile.stepBytes, file.bytes <= source.onDisk.bytes { return .more }
            // Otherwise the copy could mix two versions.
            guard file.bytes == source.onDisk.bytes, try source.isUnchanged() else {
                throw FileError.changed(source.path)
            }
            return .done(true)
        }
    }

    func readBack(_ consume: @escaping @Sendable (UnsafeRawBufferPointer) -> Void) async throws {
        let written = try await inSteps { [root] file, _ in
            try file.sync()
            return .done(try DirectoryFile(try file.openForReading(), in: nil, threads: root.threads))
        }
        _ = try await written.scan(from: 0, on: root.threads) { piece in
            consume(piece)
            return false
        }
    }

    func commit(_ placement: AtomicFile.Placement) async throws {
        try await inSteps { [mark] file, _ in
            if let mark { try file.setMark(mark) }
            return .done(try file.sync())
        }
        try await writer.confirm()
        try await inSteps { [root] file, record in
            try file.commit(placement)
            record.take()?.removeOrLeave(in: root)
            return .done(())
        }
        parts.use { $0.file = nil }
    }

    func suspend() async throws {
        defer { parts.use { $0.file = nil } }
        try await inSteps { [root] file, record in
            // This also frees the reserved space.
            try file.sync()
            try record?.checkpoint(file, in: root)
            return .done(())
        }
    }

    /// On the current thread, because a full queue must not keep the file.
    func abandon() async { discard() }

    private func discard() {
        parts.use { parts in
            parts.file?.discard()
            parts.file = nil
            parts.record.take()?.removeOrLeave(in: root)
        }
    }
}

/// The record of one attempt's unfinished write. Its methods block.
struct DirectoryRecord: Sendable {
    struct Content: Codable, Sendable {
        let job: Writer.Job?
        /// The target's directory under the root. Another process can have another name for the root.
        let directory: String
        /// The name of the temporary file in it.
        let temporary: String
        /// Nil unless the write is resumable.
        let note: String?
        /// How many bytes are surely on the disk.
        var bytes: Int64
    }

    /// The write's name, a hyphen and the attempt's token.
    let name: String
    private(set) var content: Content

    private static let bytesMax = 1 << 20

    /// - Returns: nil if this process cannot write to the top of the root. Then only the job's next attempt can remove what a crash
    ///   leaves, and the root has no identity, which is reported.
    static func create(
        for path: RootedPath, by writer: Writer, note: String?, bytes: Int64 = 0, in root: DirectoryRoot
    ) throws -> DirectoryRecord? {
        let content = Content(
            job: writer.job, directory: path.components.dropLast().joined(separator: "/"),
            temporary: AtomicFile.temporaryName(for: path, writer: writer.forFiles), note: note, bytes: bytes)
        let record = DirectoryRecord(name: "\(writer.writeName(for: path))-\(writer.token)", content: content)
        do {
            let directory = try root.directories.sharedDirectory(HiddenName.unfinished, in: root.top)
            // An earlier job with the same key can have left a record, which we replace only if we know its format.
            _ = try read(record.name, in: directory)
            try directory.removeIfPresent(record.name)
            try record.write(to: try directory.file(record.name, .creating(mode: 0o640)))
            return record
        } catch let error as FileError where error.reason == .denied {
            return nil
        }
    }

    /// Nil if it does not exist, or is torn.
    ///
    /// - Throws: ``FileError/Reason/unknownFormat``.
    static func read(_ name: String, in directory: borrowing RootedDirectory) throws(FileError) -> DirectoryRecord? {
        let bytes: [UInt8]
        do {
            let file = try directory.file(name)
            bytes = try file.read(at: 0, count: min(Int(try file.status().bytes), bytesMax))
        } catch  where [.notFound, .denied].contains(error.reason) {
            return nil
        }
        do throws(UnknownFormat) {
            // The beginning of a longer file would look torn.
            guard bytes.count < bytesMax else { throw UnknownFormat(version: nil) }
            return try StoredFormat.decodeUnlessTorn(Content.self, from: bytes).map { Self(name: name, content: $0) }
        } catch {
            throw FileError(error, of: directory.path.appending(name))
        }
    }

    /// The text never becomes shorter, so it can replace the one before in place.
    private func write(to file: consuming RegularFile) throws {
        try Array(try JSONEncoder().encode(content)).withUnsafeBytes { try file.write($0, at: 0) }
        if content.bytes > 0 { try file.sync() }
    }

    /// Records that all bytes of the file are on the disk.
    mutating func checkpoint(_ file: borrowing AtomicFile, in root: DirectoryRoot) throws {
        try file.flush()
        content.bytes = file.bytes
        do {
            try write(to: try root.directories.directory(root.recordsPath).file(name, .writing))
        } catch let error as FileError where error.reason == .notFound {
            throw FileError.overtaken(file.path)
        }
    }

    /// Nil if the record names something else than a temporary file. Programs can write to a root, so we do not trust it.
    func temporaryPath(in root: DirectoryRoot) -> RootedPath? {
        guard AtomicFile.isTemporaryName(content.temporary) else { return nil }
        return try? RootedPath("\(root.root.name):\(content.directory)").appending(content.temporary)
    }

    /// Removes the temporary file, and then the record.
    func remove(in root: DirectoryRoot) throws(FileError) {
        if let path = temporaryPath(in: root) {
            do {
                try root.directories.parent(of: path, for: .writing).removeIfPresent(content.temporary)
            } catch  where [.notFound, .notDirectory, .symlink].contains(error.reason) {
                // Its directory is gone.
            }
        }
        try root.directories.directory(root.recordsPath).removeIfPresent(name)
    }

    /// If this fails, the sweep tries again and reports the error.
    func removeOrLeave(in root: DirectoryRoot) { try? remove(in: root) }
}

extension Writer {
    var forFiles: FileWriter { FileWriter(key: name, token: token) }
}

extension DirectoryRoot {
    var recordsPath: RootedPath { top.appending(HiddenName.unfinished) }

    func create(_ path: RootedPath, _ options: WriteOptions, by writer: Writer) async throws -> any Draft {
        try await threads.run {
            let (name, access) = try checkTarget(path, options)
            for record in try earlierRecords(for: path, by: writer) { try record.remove(in: self) }
            let record = try DirectoryRecord.create(for: path, by: writer, note: options.resumable, in: self)
            do {
                let file = try AtomicFile.open(
                    name, in: try directories.parent(of: path, for: .writing), writer: writer.forFiles, access: access)
                return DirectoryDraft(file, record, in: self, mark: options.mark, by: writer)
            } catch {
                record?.removeOrLeave(in: self)
                throw error
            }
        }
    }

    func resume(_ path: RootedPath, _ options: WriteOptions, by writer: Writer) async throws -> ResumedDraft? {
        try await threads.run {
            let earlier = try earlierRecords(for: path, by: writer)
            guard !earlier.isEmpty else { return nil }
            let (name, access) = try checkTarget(path, options)
            var resumed: ResumedDraft?
            for old in earlier {
                if resumed == nil, let note = old.content.note, old.content.bytes > 0,
                    old.temporaryPath(in: self) != nil
                {
                    let bytes = old.content.bytes
                    let record = try DirectoryRecord.create(for: path, by: writer, note: note, bytes: bytes, in: self)
                    if let file = try AtomicFile.takeOver(
                        old.content.temporary, bytes: bytes, for: name,
                        in: try directories.parent(of: path, for: .writing),
                        writer: writer.forFiles, access: access)
                    {
                        let draft = DirectoryDraft(file, record, in: self, mark: options.mark, by: writer)
                        resumed = ResumedDraft(draft: draft, bytes: bytes, note: note)
                    } else {
                        try record?.remove(in: self)
                    }
                }
                try old.remove(in: self)
            }
            return resumed
        }
    }

    func discardEarlierWrites(to path: RootedPath, by writer: Writer) async throws {
        try await threads.run {
            for record in try earlierRecords(for: path, by: writer) { try record.remove(in: self) }
        }
    }

    /// Creates the target's directory if that is wanted, and checks that a file can be put there.
    private func checkTarget(_ path: RootedPath, _ options: WriteOptions) throws -> (String, AtomicFile.Access) {
        guard let name = path.name else { preconditionFailure("a root is no file") }
        var access = AtomicFile.Access.usual
        switch options.access {
        case .usual: break
        case .mode(let mode): access = .mode(mode)
        case .within(let mode): access = .within(mode)
        case .copy(let source):
            access =
                try permissions(of: source, goingTo: path).map { .copy(of: $0) }
                ?? (source.isExecutable ? .within(0o777) : .usual)
        case .moved(let source):
            access =
                try permissions(of: source, goingTo: path).map { .moved($0) }
                ?? (source.isExecutable ? .within(0o777) : .usual)
        }
        let directory = try directories.parent(of: path, for: .writing, creating: options.parents)
        try AtomicFile.checkTarget(name, in: directory, options.placement)
        return (name, access)
    }

    /// Nil unless the source is in a directory root.
    private func permissions(of source: FileSource, goingTo path: RootedPath) throws -> FilePermissions? {
        guard let open = source.file as? DirectoryFile else { return nil }
        return try open.directories?.permissions(of: open.file, goingTo: path)
    }

    /// The records of the job's earlier attempts for this path, the latest first.
    private func earlierRecords(for path: RootedPath, by writer: Writer) throws -> [DirectoryRecord] {
        guard writer.token > 1, try directories.status(recordsPath) != nil else { return [] }
        let (directory, prefix) = (recordsPath, "\(writer.writeName(for: path))-")
        let records = try directories.directory(directory)
        var tokens: [Int64] = []
        try records.names { (name) throws(FileError) in
            if name.hasPrefix(prefix), let token = Int64(name.dropFirst(prefix.count)) { tokens.append(token) }
            return true
        }
        var earlier: [DirectoryRecord] = []
        for token in tokens.sorted(by: >) where token < writer.token {
            let name = "\(prefix)\(token)"
            if let record = try DirectoryRecord.read(name, in: records) {
                earlier.append(record)
            } else {
                try records.removeIfPresent(name)
            }
        }
        return earlier
    }

    func unfinishedWrites(after: String?, limit: Int) async throws -> (writes: [UnfinishedWrite], next: String?) {
        try await threads.run {
            guard try directories.status(recordsPath) != nil else { return ([], nil) }
            let records = try directories.directory(recordsPath)
            let names = try records.firstNames(after: after, limit: limit)
            var writes: [UnfinishedWrite] = []
            for name in names {
                guard let status = try records.status(name), status.kind == .file else { continue }
                let record: DirectoryRecord?
                do throws(FileError) { record = try DirectoryRecord.read(name, in: records) } catch {
                    guard error.reason == .unknownFormat else { throw error }
                    writes.append(UnfinishedWrite(refused: error))
                    continue
                }
                let temporary = record?.temporaryPath(in: self).flatMap { try? directories.status($0) }
                let changed = max(status.modifiedNanoseconds, temporary?.modifiedNanoseconds ?? 0) / 1_000_000_000
                writes.append(
                    UnfinishedWrite(job: record?.content.job, changedSeconds: changed) {
                        try await threads.run {
                            guard try directories.status(recordsPath.appending(name)) != nil else { return false }
                            try record?.remove(in: self)
                            try directories.directory(recordsPath).removeIfPresent(name)
                            return true
                        }
                    })
            }
            return (writes, names.count == limit ? names.last : nil)
        }
    }
}
