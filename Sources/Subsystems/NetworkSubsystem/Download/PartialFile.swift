import Digests
import FleetModel
import FoundationEssentials
import RootedFiles
import SubsystemKit
import Synchronization

/// The unfinished file of one attempt at a download. Use it from one task, and await each call.
final class PartialFile: Sendable {
    /// Describes a partial file: which URL and version it is from.
    private struct Record: Codable {
        var url: String
        var validator: Validator
        var total: Int64?
        /// The name of the partial file.
        var part: String
    }

    private struct Parts: ~Copyable {
        let directory: RootedDirectory
        let recordName: String
        var file: RegularFile?
        var name = ""
        var state = PartialState()
        /// How many files this attempt has started.
        var filesStarted = 0
    }

    private let parts: Mutex<Parts>
    private let target: RootedPath
    private let url: String
    private let stem: String
    private let writer: FileWriter
    private let roots: FileRoots
    private let threads: FileThreads

    /// No valid record is larger than this.
    private static let recordBytesMax = 32 << 10

    /// Opens the partial file of an earlier attempt, if there is one. Blocks.
    init(
        in directory: consuming RootedDirectory, target: RootedPath, url: String, writer: FileWriter, roots: FileRoots,
        threads: FileThreads
    ) throws(FileError) {
        stem = String(Digest.sha256("\(writer.key)\u{0}\(target)").prefix(32))
        self.target = target
        self.url = url
        self.writer = writer
        self.roots = roots
        self.threads = threads
        var parts = Parts(directory: directory, recordName: "\(stem).json")
        try Self.continueEarlier(&parts, stem: stem, url: url)
        self.parts = Mutex(parts)
    }

    deinit {
        parts.withLock { parts in
            guard parts.state.validator == nil, !parts.name.isEmpty else { return }
            // Without a validator it cannot be resumed. If deleting it fails, it is deleted later, when it is old.
            do { try parts.directory.removeIfPresent(parts.name) } catch {}
        }
    }

    var state: PartialState { parts.withLock { $0.state } }

    // MARK: Receiving

    /// Starts a new file for another version, and deletes the previous one.
    func begin(_ validator: Validator?, total: Int64?) async throws {
        try await run { [self] parts in
            if !parts.name.isEmpty { try parts.directory.removeIfPresent(parts.name) }
            parts.filesStarted += 1
            parts.name = "\(stem)-\(writer.token)-\(parts.filesStarted).part"
            // A file with this name can exist if an earlier attempt had the same token.
            try parts.directory.removeIfPresent(parts.name)
            parts.file = .some(try parts.directory.file(parts.name, .creating(mode: 0o600)))
            parts.state = PartialState(offset: 0, validator: validator, total: total)
            // Reserve disk space for the whole file, so that a full disk is detected now. The file's size does not change.
            if let total, total > 0 { try parts.file?.allocate(total, growing: false) }
            try writeRecord(&parts)
        }
    }

    /// Appends bytes, without syncing them to the disk.
    func append(_ bytes: [UInt8]) async throws {
        try await run { parts in
            let offset = parts.state.offset
            try bytes.withUnsafeBytes { try parts.file?.write($0, at: offset) }
            parts.state.offset += Int64(bytes.count)
        }
    }

    /// Deletes the partial file. The next request asks for the whole file.
    func discard() async throws { try await run { parts in try Self.remove(&parts) } }

    // MARK: Finishing

    /// The digest of the file as read back from the disk.
    func digest(_ algorithm: Digest.Algorithm) async throws -> String {
        let reading = try await run { parts in
            try parts.file?.sync()
            return try FileDigest(try parts.directory.file(parts.name), algorithm)
        }
        return try await reading.read(on: threads).digest
    }

    /// Renames the file to its target. Confirm the claim right before you call this.
    ///
    /// - Parameter mark: stored with the file, so that a repeat of the job recognises it.
    func commit(replacing: Bool, mark: FileMark) async throws {
        try await run { [self] parts in
            guard let name = target.name else {
                throw FileError(.isDirectory, "\(target)", "is the root itself, not a file")
            }
            try parts.file?.setMark(mark)
            let directory = try roots.parent(of: target, for: .writing, creating: true)
            let placement: AtomicFile.Placement = replacing ? .any : .absent
            try AtomicFile.checkTarget(name, in: directory, placement)
            try AtomicFile.open(name, in: directory, writer: writer).commit(
                placement, with: parts.name, in: parts.directory)
            parts.name = ""
            try Self.remove(&parts)
        }
    }

    /// Closes the file and releases its lock, so that the next attempt can resume it. `deinit` would be too late: an attempt that
    /// starts before it would find the file locked, and start again.
    ///
    /// Also releases reserved disk space that was not used. Otherwise a server could fill the disk by announcing large files.
    func close() {
        parts.withLock { parts in
            // If this fails, the space stays reserved until the partial file is deleted.
            do { try parts.file?.truncate(to: parts.state.offset) } catch {}
            parts.file = nil
        }
    }

    // MARK: File access

    private func run<Value: Sendable>(
        _ body: @Sendable @escaping (inout Parts) throws -> Value
    ) async throws -> Value {
        try await threads.run { [self] in try parts.withLock { parts in try body(&parts) } }
    }

    /// Continues the partial file of an earlier attempt, if it is from the same URL and no other attempt is writing to it.
    private static func continueEarlier(_ parts: inout Parts, stem: String, url: String) throws(FileError) {
        let recorded: [UInt8]
        do { recorded = try parts.directory.file(parts.recordName).read(at: 0, count: recordBytesMax) } catch
            where error.reason == .notFound
        { return }
        // A record that a crash has truncated is ignored.
        guard let record = try? JSONDecoder().decode(Record.self, from: Data(recorded)), record.part.hasPrefix(stem)
        else { return }
        var file: RegularFile
        // An attempt that died in its commit can have left the file with the permissions of a read-only target.
        do { file = try parts.directory.file(record.part, .writing) } catch
            where [.notFound, .denied].contains(error.reason)
        { return }
        let bytes = try file.status().bytes
        // If an earlier attempt is still running, it holds the lock, and this attempt starts its own file.
        guard ExactText(record.url) == ExactText(url), record.total.map({ bytes <= $0 }) ?? true, try file.tryLock()
        else { return }
        if let total = record.total, total > 0 { try file.allocate(total, growing: false) }
        parts.file = consume file
        parts.name = record.part
        parts.state = PartialState(offset: bytes, validator: record.validator, total: record.total)
    }

    /// Replaces the record atomically, by a rename. Without a validator there is no record, because the file cannot be resumed.
    private func writeRecord(_ parts: inout Parts) throws {
        guard let validator = parts.state.validator else {
            return try parts.directory.removeIfPresent(parts.recordName)
        }
        // Locked until the file is closed, so that no other attempt continues it.
        guard try parts.file?.tryLock() == true else {
            throw FileError(.busy, "\(target)", "is being downloaded by another attempt")
        }
        let record = Record(url: url, validator: validator, total: parts.state.total, part: parts.name)
        let bytes = Array(try JSONEncoder().encode(record))
        let temporary = "\(stem)-\(writer.token).tmp"
        try parts.directory.removeIfPresent(temporary)
        let file = try parts.directory.file(temporary, .creating(mode: 0o600))
        try bytes.withUnsafeBytes { try file.write($0, at: 0) }
        try parts.directory.rename(temporary, to: parts.directory, parts.recordName, replacing: true)
    }

    private static func remove(_ parts: inout Parts) throws(FileError) {
        try parts.directory.removeIfPresent(parts.recordName)
        if !parts.name.isEmpty { try parts.directory.removeIfPresent(parts.name) }
        parts.file = nil
        parts.name = ""
        parts.state = PartialState()
    }
}
