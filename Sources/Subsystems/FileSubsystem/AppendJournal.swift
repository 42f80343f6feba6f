import Digests
import RootedFiles

/// Makes appending idempotent. Next to the file is a journal, in which each job records its bytes before it writes them.
///
/// ```
///  lock the journal ──▶ an unfinished append? its writer died: if the file ends in the middle of its bytes, add the rest
///        ──▶ this job has an entry? its bytes were appended: done
///        ──▶ (the caller confirms its claim) ──▶ sync the entry with a copy of the bytes ──▶ sync the bytes ──▶ drop the copy
/// ```
///
/// Other jobs and programs can shorten or replace the file at any time, and a new file can get the inode of an old one. So neither a
/// size nor an inode shows who has written the end of a file, and a repair never removes anything.
///
/// The lock is an flock, which the kernel releases when its process dies, so a dead writer blocks nobody.
struct AppendJournal: ~Copyable, Sendable {
    typealias Entry = AppendRing.Entry

    static let prefix = RootedFiles.reservedPrefix + "append-"

    private var ring: AppendRing
    private let target: RegularFile
    private let key: [UInt8]
    private let life: JobLife
    private let content: [UInt8]
    /// The entry of this job, if an earlier attempt has appended its bytes.
    private(set) var present: Entry?

    /// Opens and locks the journal, and repairs what a dead writer left behind.
    ///
    /// - Returns: nil if another process is appending.
    static func open(
        _ name: String, for content: [UInt8], key: String, life: JobLife, in directory: borrowing RootedDirectory,
        mode: UInt32,
        creates: Bool, _ settings: FileSettings
    ) throws -> AppendJournal? {
        var file = try directory.file(Self.name(of: name), .creating(mode: 0o600))
        guard try file.tryLock() else { return nil }
        let ring = try AppendRing(file, entriesMax: settings.appendEntriesMax)
        // While holding the lock, so that only one of two concurrent jobs creates the file.
        let isMade = try creates && directory.status(name) == nil
        let target = try directory.file(name, isMade ? .creating(mode: mode) : .writing)
        if isMade { try directory.sync() }
        let digits = Array(Digest.sha256(key).utf8.prefix(AppendRing.keyDigits))
        var journal = AppendJournal(ring: ring, target: target, key: digits, life: life, content: content)
        try journal.repair()
        return journal
    }

    /// The name of a file's journal.
    static func name(of name: String) -> String {
        let digest = Digest.sha256(name)
        return prefix + digest.prefix(24)
    }

    func bytes() throws -> Int64 { try target.status().bytes }

    /// Records that this job is about to append its bytes.
    mutating func begin() throws -> Entry {
        let status = try target.status()
        return try ring.begin(content, of: key, since: life.start, offset: status.bytes, inode: status.inode)
    }

    /// Appends the bytes of this job.
    ///
    /// - Returns: where they are.
    mutating func append() throws -> Entry {
        var entry = try begin()
        // If this fails, the next job that opens the journal voids the entry.
        entry.offset = try target.append(content)
        try target.sync()
        try ring.write(entry)
        try ring.finish()
        return entry
    }

    private mutating func repair() throws {
        let inode = try target.status().inode
        if let (entry, bytes) = try ring.unfinished(), try !complete(bytes, at: entry.offset) { try ring.void(entry) }
        try ring.finish()
        // A journal of release 0.1.0 has no copy of unfinished bytes, so only the job that has them can add the rest.
        if let newest = ring.newest(of: inode), newest.count > 0, try bytes() - newest.count < newest.offset {
            if try !isOwn(newest) || !complete(content, at: newest.offset) { try ring.void(newest) }
        }
        // The inode finds the append in a file that was edited since, and the bytes find it in a restored copy.
        present = try ring.entries(of: key).filter { isOwn($0) }.first {
            try $0.inode == inode || target.read(at: $0.offset, count: content.count) == content
        }
    }

    private func isOwn(_ entry: Entry) -> Bool { entry.key == key && life.includes(ring.stamp(of: entry)) }

    /// Adds the rest of `bytes` if the file ends with their beginning, at this offset.
    ///
    /// - Returns: whether the file now has all of them there.
    private func complete(_ bytes: [UInt8], at offset: Int64) throws -> Bool {
        let written = try target.read(at: offset, count: bytes.count)
        guard !written.isEmpty, bytes.starts(with: written) else { return false }
        _ = try target.append(Array(bytes[written.count...]))
        try target.sync()
        return true
    }
}
