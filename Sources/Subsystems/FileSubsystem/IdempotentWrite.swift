import FleetModel
import RootedFiles

/// Creates or replaces a file atomically, once per job. Used to write, to copy, and to move between file systems.
struct IdempotentWrite: Sendable {
    let path: RootedPath
    let when: AtomicFile.Placement
    let access: AtomicFile.Access
    /// Whether to create missing directories.
    let parents: Bool
    /// Identifies this write of this job.
    let mark: FileMark
    let context: JobContext

    /// - Parameter fill: writes the next piece of the file; called until it returns `.done`.
    /// - Returns: false if an earlier attempt of the job had already written the file.
    /// - Throws: ``FileError`` if the path does not meet `when`; `ClaimLost`, in which case nothing was changed.
    func run(
        _ files: FileAccess, fill: @escaping @Sendable (inout AtomicFile) throws -> FileThreads.Step<Void>
    ) async throws -> Bool {
        guard let draft = try await files.threads.run({ try begin(files) }) else { return false }
        do {
            try await files.threads.inSteps {
                try draft.use { file -> FileThreads.Step<Void> in
                    guard case .done = try fill(&file) else { return .more }
                    try file.setMark(mark)
                    try file.sync()
                    return .done(())
                }
            }
            try await context.confirmClaim()
            try await files.threads.run { try draft.use { try $0.commit(when) } }
        } catch {
            draft.use { $0.discard() }
            throw error
        }
        return true
    }

    /// Opens the temporary file; nil if an earlier attempt has finished the file.
    private func begin(_ files: FileAccess) throws -> StepState<AtomicFile>? {
        guard let name = path.name else { throw FileError(.isDirectory, "\(path)", "is the root itself") }
        let directory = try files.roots.parent(of: path, for: .writing, creating: parents)
        if let present = try directory.status(name), present.kind == .file {
            // Ignore marks on the first attempt. They are from an earlier job with the same key that is no longer known.
            if context.token > 1, try directory.file(name).hasMark(mark) { return nil }
            // Fail now, and not only after copying a gigabyte.
            if when == .absent { throw FileError(.exists, "\(path)", "exists already") }
        }
        return StepState(
            try AtomicFile.open(
                name, in: directory, writer: FileWriter(key: context.key, token: context.token), access: access))
    }
}
