import FleetModel
import ProcessRunner
import RootedFiles
import Roots

/// Copies the inputs and the working directory of a job into the private directory of its run.
struct Staging: Sendable {
    /// The working directory as it was copied. With it we can tell what the program has changed.
    struct Snapshot: Sendable {
        /// What the root had, by the path that the job would write.
        var originals: [RootedPath: JobFiles.TreeEntry] = [:]
        /// The copy of each file, by the same path.
        var copies: [RootedPath: FileStatus] = [:]
        /// Whether the root did not have the directory.
        var isNew = false
    }

    let run: RunFiles
    let files: JobFiles
    let settings: ProcessSettings

    /// How many files are copied at once. In a bucket, most of the time for a small file is spent waiting.
    static let width = 8

    /// - Parameter createsDirectory: whether a missing working directory counts as an empty one.
    func copyIn(createsDirectory: Bool) async throws -> Snapshot {
        var budget = StagingBudget(settings, for: "the inputs and the directory")
        var trees: [(copy: RunFiles.Copy, entries: [JobFiles.TreeEntry])] = []
        var singles: [(source: FileSource, place: RootedPath)] = []
        // Everything is counted first, so that a job that is too large copies nothing.
        for input in run.inputs.values.sorted(by: { $0.member < $1.member }) {
            if try await files.status(input.original, followingLast: true)?.kind == .directory {
                trees.append((input, try await entries(of: input.original, &budget)))
            } else {
                let source = try await files.open(input.original)
                try budget.take(bytes: source.bytes)
                singles.append((source, input.place))
            }
        }
        var snapshot = Snapshot()
        if let directory = run.directory {
            snapshot.isNew = try await files.status(directory.original) == nil && createsDirectory
            let entries = snapshot.isNew ? [] : try await entries(of: directory.original, &budget)
            for entry in entries { snapshot.originals[directory.original.appending(entry.names)] = entry }
            snapshot.copies = try await copy(entries, to: directory)
        }
        for (source, place) in singles { _ = try await copy(source, to: place) }
        for (input, entries) in trees {
            try await makeDirectory(input.place)
            _ = try await copy(entries, to: input)
        }
        return snapshot
    }

    private func entries(of path: RootedPath, _ budget: inout StagingBudget) async throws -> [JobFiles.TreeEntry] {
        let entries: [JobFiles.TreeEntry]
        do { entries = try await files.walk(path, settings.stagedBounds) } catch let error as FileError
            where error.reason == .tooLarge
        {
            throw budget.exceeded("\(error) (the setting process.staged_entries limits the entries)")
        }
        for entry in entries { try budget.take(bytes: entry.status.kind == .file ? entry.status.bytes : 0) }
        return entries
    }

    private func copy(_ entries: [JobFiles.TreeEntry], to top: RunFiles.Copy) async throws -> [RootedPath: FileStatus] {
        for entry in entries where entry.status.kind == .directory {
            try await makeDirectory(top.place.appending(entry.names))
        }
        let copies = try await entries.filter { $0.status.kind == .file }.map(width: Self.width) { entry in
            let source = try await files.open(entry.path)
            // Otherwise it could have any size, and the files might not belong together.
            guard source.status.version == entry.status.version else {
                throw FileError(.busy, "\(entry.path)", "changed while it was being copied for the program")
            }
            return (top.original.appending(entry.names), try await copy(source, to: top.place.appending(entry.names)))
        }
        return Dictionary(copies) { $1 }
    }

    private func makeDirectory(_ place: RootedPath) async throws {
        try await locally(place) {
            let parent = try run.local.parent(of: place, for: .writing)
            try parent.makeDirectory(place.name ?? "")
            try parent.directory(place.name ?? "").give(to: run.account.map { ($0.userID, $0.groupID) }, mode: 0o755)
        }
    }

    /// The copy keeps the mode and the time of its original, because `git`, `tar` and `make` look at them.
    private func copy(_ source: FileSource, to place: RootedPath) async throws -> FileStatus {
        let file = try await locally(source.path) {
            let parent = try run.local.parent(of: place, for: .writing)
            let file = try parent.file(place.name ?? "", .creating(mode: 0o600))
            if source.bytes > 0 { try file.allocate(source.bytes) }
            return StepState(OpenCopy(file: file))
        }
        try await source.stream { piece in
            try await locally(source.path) {
                try file.use { copy in
                    try piece.withUnsafeBytes { try copy.file.write($0, at: copy.bytes) }
                    copy.bytes += Int64(piece.count)
                }
            }
        }
        let mode = source.status.onDisk.map { $0.mode & 0o777 | 0o600 } ?? (source.isExecutable ? 0o755 : 0o644)
        return try await locally(source.path) {
            try file.use { copy in
                try copy.file.give(to: run.account.map { ($0.userID, $0.groupID) }, mode: mode)
                try copy.file.setModified(nanoseconds: source.modifiedNanoseconds)
                return try copy.file.status()
            }
        }
    }

    private struct OpenCopy: ~Copyable {
        let file: RegularFile
        var bytes: Int64 = 0
    }

    /// Runs `body` on a thread for files. Its errors are about the private directory, and must not blame the root.
    private func locally<Value: Sendable>(
        _ path: RootedPath, _ body: @escaping @Sendable () throws -> Value
    ) async throws -> Value {
        do { return try await files.roots.threads.run(body) } catch let error as FileError {
            throw FileError(error.reason, "\(path)", "has a copy in process.temporary_directory, which \(error.detail)")
        }
    }
}

/// Counts what is copied for one run in one direction.
struct StagingBudget: Sendable {
    private let settings: ProcessSettings
    private let what: String
    private var bytes: Int64 = 0
    private var entries = 0

    init(_ settings: ProcessSettings, for what: String) { (self.settings, self.what) = (settings, what) }

    /// Counts one file or directory.
    mutating func take(bytes more: Int64) throws(JobFailure) {
        guard more <= Int64(settings.stagedBytesMax) - bytes else {
            throw exceeded("they have more than \(settings.stagedBytesMax) bytes (the setting process.staged_bytes)")
        }
        guard entries < settings.stagedEntriesMax else {
            throw exceeded(
                "they have more than \(settings.stagedEntriesMax) entries (the setting process.staged_entries)")
        }
        bytes += more
        entries += 1
    }

    func exceeded(_ reason: String) -> JobFailure {
        JobFailure(.permanent, code: "process.too-large", message: "\(what) cannot be copied: \(reason)")
    }
}
