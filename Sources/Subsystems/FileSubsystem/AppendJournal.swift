import Digests
import RootedFiles

/// Makes appending idempotent. Next to the file is a journal, in which each job records where its bytes go before it writes
/// them.
///
/// ```
///  lock the journal ──▶ repair: the newest entry's bytes are incomplete? its writer died: truncate them, void the entry
///        ──▶ this key has an entry? its bytes are in the file: done
///        ──▶ (the caller confirms its claim) ──▶ write and sync the entry ──▶ write and sync the bytes
/// ```
///
/// The journal is a ring of ``FileSettings/appendEntriesMax`` entries of 64 bytes. So a repeat is detected unless more than that
/// many other jobs have appended to the file in the meantime. Entries contain the file's inode; those of a replaced file are
/// ignored. The lock is an flock, which the kernel releases when its process dies, so a dead writer blocks nobody.
struct AppendJournal: ~Copyable, Sendable {
    static let prefix = RootedFiles.reservedPrefix + "append-"
    static let entryBytes = 64
    private static let keyDigits = 32

    /// A journal entry: where the bytes of one job are.
    struct Entry: Equatable {
        var offset: Int64
        /// 0 if the entry is void.
        var count: Int64
        var inode: UInt64
        /// Counts up from 1.
        var number: UInt64
    }

    private let journal: RegularFile
    private let target: RegularFile
    private let key: [UInt8]
    private let entriesMax: Int
    /// The entry of this job, if an earlier attempt has appended its bytes.
    let present: Entry?
    private let newest: Entry?

    /// Opens and locks the journal, and repairs what a dead writer left behind.
    ///
    /// - Returns: nil if another process is appending.
    static func open(
        _ name: String, key: String, in directory: borrowing RootedDirectory, mode: UInt32, creates: Bool,
        _ settings: FileSettings
    ) throws -> AppendJournal? {
        var journal = try directory.file(Self.name(of: name), .creating(mode: 0o600))
        guard try journal.tryLock() else { return nil }
        // While holding the lock, so that only one of two concurrent jobs creates the file.
        let isMade = try creates && directory.status(name) == nil
        let target = try directory.file(name, isMade ? .creating(mode: mode) : .writing)
        if isMade { try directory.sync() }
        return try AppendJournal(journal, target, key: key, entriesMax: settings.appendEntriesMax)
    }

    /// The name of a file's journal.
    static func name(of name: String) -> String {
        let digest = Digest.sha256(name)
        return prefix + digest.prefix(24)
    }

    private init(
        _ journal: consuming RegularFile, _ target: consuming RegularFile, key: String, entriesMax: Int
    ) throws {
        let digits = Array(Digest.sha256(key).utf8.prefix(Self.keyDigits))
        let status = try target.status()
        var found = try Self.find(digits, inode: status.inode, in: journal, entriesMax: entriesMax)
        if let newest = found.newest, newest.count > 0, status.bytes < newest.offset + newest.count {
            // If another program truncated the file before these bytes, there is nothing to remove.
            if status.bytes > newest.offset { try target.truncate(to: newest.offset) }
            found.newest?.count = 0
            if found.own?.number == newest.number { found.own = nil }
            try Self.writeCount(0, of: newest, to: journal, entriesMax: entriesMax)
        }
        present = found.own
        newest = found.newest
        self.key = digits
        self.entriesMax = entriesMax
        self.journal = journal
        self.target = target
    }

    func bytes() throws -> Int64 { try target.status().bytes }

    /// Appends the bytes of this job.
    ///
    /// - Returns: where they are.
    func append(_ bytes: [UInt8]) throws -> Entry {
        let status = try target.status()
        let entry = Entry(
            offset: status.bytes, count: Int64(bytes.count), inode: status.inode,
            number: (newest?.number ?? 0) + 1)
        try Self.write(entry, of: key, to: journal, entriesMax: entriesMax)
        // Otherwise a crash could keep the bytes but lose their entry. Then a repeat would append them again.
        try journal.sync()
        do {
            try bytes.withUnsafeBytes { try target.write($0, at: entry.offset) }
        } catch {
            // Most likely the disk is full. The next job that opens the journal voids the entry.
            try target.truncate(to: entry.offset)
            throw error
        }
        try target.sync()
        return entry
    }
}

// MARK: Binary format of entries

/// Key, offset, count, inode, number. The numbers are big-endian.
extension AppendJournal {
    /// The newest entry of a file, and the valid entry of a key.
    private static func find(
        _ key: [UInt8], inode: UInt64, in journal: borrowing RegularFile, entriesMax: Int
    ) throws -> (newest: Entry?, own: Entry?) {
        let bytes = try journal.read(at: 0, count: entriesMax * entryBytes)
        return bytes.withUnsafeBytes { bytes in
            var (newest, own): (Entry?, Entry?) = (nil, nil)
            for start in stride(from: 0, through: bytes.count - entryBytes, by: entryBytes) {
                func number(_ index: Int) -> UInt64 {
                    UInt64(
                        bigEndian: bytes.loadUnaligned(fromByteOffset: start + keyDigits + 8 * index, as: UInt64.self))
                }
                guard number(2) == inode, number(3) > 0 else { continue }
                let entry = Entry(
                    offset: Int64(clamping: number(0)), count: Int64(clamping: number(1)), inode: inode,
                    number: number(3))
                if entry.number > newest?.number ?? 0 { newest = entry }
                let isOwn = key.indices.allSatisfy { bytes[start + $0] == key[$0] }
                if isOwn && entry.count > 0 { own = entry }
            }
            return (newest, own)
        }
    }

    private static func write(
        _ entry: Entry, of key: [UInt8], to journal: borrowing RegularFile, entriesMax: Int
    ) throws {
        var bytes = key
        for number in [UInt64(entry.offset), UInt64(entry.count), entry.inode, entry.number] {
            withUnsafeBytes(of: number.bigEndian) { bytes.append(contentsOf: $0) }
        }
        try bytes.withUnsafeBytes { try journal.write($0, at: position(of: entry, entriesMax)) }
    }

    private static func writeCount(
        _ count: Int64, of entry: Entry, to journal: borrowing RegularFile, entriesMax: Int
    ) throws {
        try withUnsafeBytes(of: count.bigEndian) {
            try journal.write($0, at: position(of: entry, entriesMax) + Int64(keyDigits) + 8)
        }
    }

    private static func position(of entry: Entry, _ entriesMax: Int) -> Int64 {
        Int64((entry.number - 1) % UInt64(entriesMax)) * Int64(entryBytes)
    }
}
