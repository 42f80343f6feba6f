import FleetModel
import RootedFiles

/// The parameters of `file.delete.v1`.
package struct DeleteParameters: FileJob {
    package static let type: JobType = "file.delete.v1"
    package static let outputSchema = JSONSchema.inferred(from: DeleteOutput.self)
    static let summary = "deletes a file or a directory"

    /// What happens if the path does not exist.
    package enum Missing: String, Sendable, Codable, CaseIterable {
        case done, error
    }

    package var path: String
    /// Whether to delete a directory with its contents. An empty directory is always deleted.
    package var recursive: Bool?
    package var missing: Missing?
    package var exclusive: Bool?

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema(.writePath),
            "recursive": .boolean(description: "delete a directory with its contents; false when absent"),
            "missing": .string(
                description:
                    "if the path does not exist: done, the default, means that the job succeeds; error, that it fails",
                values: Missing.allCases.map(\.rawValue)),
            "exclusive": FileParameters.exclusiveSchema,
        ], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) { try FileParameters.path(path, "path") }
}

/// The output of `file.delete.v1`.
package struct DeleteOutput: Codable, Sendable {
    package let path: String
    /// How many files and directories were deleted; 0 if the path did not exist.
    package let removed: Int
}

extension DeleteParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> DeleteOutput {
        let path = try RootedPath(path)
        guard let name = path.name else { throw FileError(.isDirectory, "\(path)", "is the root itself") }
        return try await files.exclusively(exclusive, path, context) {
            try await context.confirmClaim()
            let removal = try await files.threads.run { () -> StepState<Removal>? in
                do {
                    let parent = try files.roots.parent(of: path, for: .writing)
                    guard try parent.status(name) != nil else {
                        throw FileError(.notFound, "\(path)", "does not exist")
                    }
                    return StepState(Removal(name, in: parent, isRecursive: recursive ?? false, files.settings))
                } catch let error as FileError where error.reason == .notFound && missing != .error {
                    return nil
                }
            }
            guard let removal else { return DeleteOutput(path: "\(path)", removed: 0) }
            let count = try await files.threads.inSteps { try removal.use { try $0.step() } }
            return DeleteOutput(path: "\(path)", removed: count)
        }
    }
}

/// Deletes a file or directory tree in steps. Symbolic links are deleted, not followed.
struct Removal: ~Copyable, Sendable {
    private let parent: RootedDirectory
    private let name: String
    private let isRecursive: Bool
    private let depthMax: Int
    private let entriesMax: Int
    private var removed = 0

    /// How many entries one step deletes before other jobs can use the thread.
    private static let stepEntries = 256

    init(_ name: String, in parent: consuming RootedDirectory, isRecursive: Bool, _ settings: FileSettings) {
        self.parent = parent
        self.name = name
        self.isRecursive = isRecursive
        depthMax = settings.depthMax
        entriesMax = settings.entriesExaminedMax
    }

    mutating func step() throws -> FileThreads.Step<Int> {
        let stepEnd = min(removed + Self.stepEntries, entriesMax)
        var count = removed
        defer { removed = count }
        guard try remove(name, in: parent, depth: 0, counting: &count, until: stepEnd) else {
            guard count < entriesMax else {
                throw FileError(
                    .tooLarge, "\(parent.path.appending(name))",
                    "has more than \(entriesMax) entries; these were deleted. Delete the rest with another job")
            }
            return .more
        }
        try parent.sync()
        return .done(count)
    }

    /// - Returns: false if there is more to delete.
    private func remove(
        _ name: String, in directory: borrowing RootedDirectory, depth: Int, counting removed: inout Int,
        until stepEnd: Int
    ) throws -> Bool {
        guard let status = try directory.status(name) else { return true }
        if removed >= stepEnd { return false }
        guard status.kind == .directory else {
            try directory.remove(name)
            removed += 1
            // Append jobs leave a journal next to the file.
            if depth == 0 { try directory.removeIfPresent(AppendJournal.name(of: name)) }
            return true
        }
        if isRecursive {
            guard depth < depthMax else {
                throw FileError(
                    .tooLarge, "\(directory.path.appending(name))", "is more than \(depthMax) levels deep")
            }
            let inner = try directory.directory(name)
            // At most as many names as one step deletes, all read before the first is deleted: while entries are being deleted,
            // readdir may or may not return them.
            var names: [String] = []
            try inner.names(reserved: true) { (name) throws(FileError) in
                names.append(name)
                return names.count < Self.stepEntries
            }
            for name in names {
                guard try remove(name, in: inner, depth: depth + 1, counting: &removed, until: stepEnd) else {
                    return false
                }
            }
            // There can be more names than were read.
            if names.count == Self.stepEntries { return false }
        }
        try directory.removeDirectory(name)
        removed += 1
        return true
    }
}
