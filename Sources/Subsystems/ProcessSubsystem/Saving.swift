import FleetModel
import RootedFiles
import Roots

/// A file or directory that a program has written to a root.
package struct SavedOutput: Codable, Sendable, Hashable {
    package let path: String
    /// Of the files that were written.
    package let bytes: Int64
    /// Only for a file.
    package var sha256: String?
    /// Only for a directory: how many files were written.
    package var files: Int?
    /// Only for the working directory: how many files and directories were removed.
    package var removed: Int?
}

/// Copies what a program has left to the roots.
struct Saving: Sendable {
    let left: LeftFiles
    let files: JobFiles
    let settings: ProcessSettings

    func source(_ entry: LeftFiles.Entry) async throws -> FileSource {
        let threads = files.roots.threads
        return try await threads.run { try FileSource(try left.open(entry), threads: threads) }
    }

    /// Files that the directory has already stay, unless the program has left one with the same name.
    func save(directory entries: [LeftFiles.Entry], at place: SaveJournal.Place, _ journals: inout [SaveJournal])
        async throws -> SavedOutput
    {
        let written = entries.filter { $0.status.kind == .file }
        if !written.isEmpty {
            let directories = entries.filter { $0.status.kind == .directory }.map(\.target)
            let journal = try await begin(at: place, written, removals: [], directories: directories)
            journals.append(journal)
            try await written.map(width: Staging.width) { try await write($0, journal) }
        }
        for entry in entries where entry.isEmpty { try await files.makeDirectory(entry.target) }
        return SavedOutput(
            path: "\(entries[0].target)", bytes: written.reduce(0) { $0 + $1.status.bytes }, files: written.count)
    }

    private func begin(
        at place: SaveJournal.Place, _ written: [LeftFiles.Entry], removals: [RootedPath], directories: [RootedPath]
    ) async throws -> SaveJournal {
        let writes = try await written.map(width: Staging.width) {
            (target: $0.target, sha256: try await source($0).digest(.sha256))
        }
        return try await SaveJournal.begin(at: place, writes: writes, removals: removals, directories: directories)
    }

    private func write(_ entry: LeftFiles.Entry, _ journal: SaveJournal) async throws {
        try await journal.keepReplaced(entry.target)
        let source = try await source(entry)
        let sink = try await files.create(
            entry.target, WriteOptions(access: .within(entry.status.mode), mark: journal.mark))
        // A sink that throws has removed its file.
        try await sink.copy(source)
        try await sink.commit()
    }

    // MARK: The working directory

    /// What a program has done to its working directory.
    struct Changes: Sendable {
        fileprivate let top: RootedPath
        fileprivate let snapshot: Staging.Snapshot
        /// In the order that the program wrote them. So a reader sees only states that the program could have left too.
        fileprivate let written: [LeftFiles.Entry]
        fileprivate let emptyDirectories: [RootedPath]
        /// Also what has become a file instead of a directory, or the reverse.
        fileprivate let removed: Set<RootedPath>
        fileprivate let kinds: [RootedPath: FileStatus.Kind]

        init(_ entries: [LeftFiles.Entry], since snapshot: Staging.Snapshot) {
            // The kernel's clock for files is coarse. Within one tick, new files come first, because changed ones can refer to them.
            func order(_ entry: LeftFiles.Entry) -> (Int64, Int) {
                (entry.status.changedNanoseconds, snapshot.copies[entry.target] == nil ? 0 : 1)
            }
            let kinds = Dictionary(entries.map { ($0.target, $0.status.kind) }) { $1 }
            (top, self.snapshot, self.kinds) = (entries[0].target, snapshot, kinds)
            written = entries.filter { $0.status.kind == .file && snapshot.copies[$0.target] != $0.status }
                .sorted { order($0) < order($1) }
            emptyDirectories = entries.filter(\.isEmpty).map(\.target)
            removed = Set(snapshot.originals.filter { kinds[$0.key] != $0.value.status.kind }.keys)
        }

        fileprivate func isInRemovedDirectory(_ path: RootedPath) -> Bool {
            path.parent.map { removed.contains($0) } ?? false
        }
    }

    /// The program had a copy in place of each link. If it has changed that, we cannot tell whether it meant the link or its target.
    func checkLinks(_ changes: Changes) throws(JobFailure) {
        let originals = changes.snapshot.originals
        for path in changes.written.map(\.target) + Array(changes.removed)
            + changes.emptyDirectories.filter({ originals[$0] == nil })
        {
            // The outermost link counts. It can be removed as a whole, which leaves its target.
            guard
                let link = Array(sequence(first: path, next: \.parent)).last(where: { originals[$0]?.isLink == true }),
                changes.kinds[link] != nil
            else { continue }
            throw JobFailure(
                .permanent, code: "process.no-output",
                message: "the program has changed '\(path)', but '\(link)' is a link, and programs get only a copy; "
                    + "let it change the link's target, or only remove the link")
        }
    }

    /// Other programs wait for the directory's lock, but file jobs and people do not. We must not undo what they did meanwhile.
    ///
    /// - Throws: ``FileError/Reason/busy`` if somebody has changed an entry that the program has changed too.
    func checkConflicts(_ changes: Changes) async throws {
        if changes.written.isEmpty, changes.removed.isEmpty { return }
        var present: [RootedPath: EntryStatus] = [:]
        if try await files.status(changes.top) != nil {
            for entry in try await files.walk(changes.top, settings.stagedBounds) {
                present[changes.top.appending(entry.names)] = entry.status
            }
        }
        func version(_ status: EntryStatus?) -> String? { status.map { $0.kind == .file ? $0.version : "" } }
        let underRemoved = present.keys.filter(changes.isInRemovedDirectory)
        for path in changes.written.map(\.target) + Array(changes.removed) + underRemoved
        where version(present[path]) != version(changes.snapshot.originals[path]?.status) {
            throw FileError(.busy, "\(path)", "was changed by somebody else while the program ran")
        }
    }

    func save(_ changes: Changes, at place: SaveJournal.Place, _ journals: inout [SaveJournal]) async throws
        -> SavedOutput
    {
        // Only the top of a removed tree is removed. If that is a link, the files of its target stay.
        let tops = changes.removed.filter { !changes.isInRemovedDirectory($0) }
        let created = changes.kinds.filter {
            $0.value == .directory && $0.key != changes.top
                && changes.snapshot.originals[$0.key]?.status.kind != .directory
        }.keys.sorted { $0.components.count < $1.components.count }
        if !changes.written.isEmpty || !tops.isEmpty || !created.isEmpty {
            let removals = Array(tops)
            let journal = try await begin(at: place, changes.written, removals: removals, directories: created)
            journals.append(journal)
            for (number, path) in removals.enumerated() where changes.kinds[path] != nil {
                try await journal.remove(number)
            }
            for entry in changes.written { try await write(entry, journal) }
            for (number, path) in removals.enumerated() where changes.kinds[path] == nil {
                try await journal.remove(number)
            }
        }
        for path in changes.emptyDirectories { try await files.makeDirectory(path) }
        return SavedOutput(
            path: "\(changes.top)", bytes: changes.written.reduce(0) { $0 + $1.status.bytes },
            files: changes.written.count,
            removed: changes.removed.count)
    }
}
