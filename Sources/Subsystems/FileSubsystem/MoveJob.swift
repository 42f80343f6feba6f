import FleetModel
import RootedFiles

/// The parameters of `file.move.v1`.
package struct MoveParameters: FileJob {
    package static let type: JobType = "file.move.v1"
    package static let outputSchema = JSONSchema.inferred(from: MoveOutput.self)
    static let summary = "moves or renames a file"

    package var from: String
    package var to: String
    package var when: AtomicFile.Placement?
    package var parents: Bool?
    package var exclusive: Bool?

    package static let schema = JSONSchema.object(
        [
            "from": FileParameters.pathSchema(.writePath), "to": FileParameters.pathSchema(.writePath),
            "when": FileParameters.whenSchema,
            "parents": FileParameters.parentsSchema, "exclusive": FileParameters.exclusiveSchema,
        ], required: ["from", "to"], additional: false)

    package func validate() throws(InvalidParameters) { try FileParameters.check(from: from, to: to) }
}

/// The output of `file.move.v1`.
package struct MoveOutput: Codable, Sendable {
    package let from: String
    package let to: String
    package let bytes: Int64
    /// Whether the file was copied and the source deleted, because they are on different file systems.
    package let copied: Bool
    /// Whether an earlier attempt of this job had already moved it.
    package let repeated: Bool
}

extension MoveParameters {
    /// What is left to do.
    private enum Remaining: Sendable {
        /// Nothing: an earlier attempt has moved the file of this size.
        case moved(Int64)
        /// Everything: the source is marked and ready to be moved.
        case ready(SourceFile, isOnOtherFileSystem: Bool)
        /// An earlier attempt copied the file to another file system, but did not delete the source.
        case copied(SourceFile)
    }

    func run(_ files: FileAccess, _ context: JobContext) async throws -> MoveOutput {
        let (from, to) = (try RootedPath(from), try RootedPath(to))
        // The source is marked before it is renamed, so the moved file has the mark.
        let mark = FileMark(key: context.key, effect: "move \(from) \(to)")
        let output = try await files.exclusively(exclusive, to, context) {
            try await move(from, to, mark, files, context)
        }
        files.metrics.wrote(output.copied ? Int(output.bytes) : 0, isRepeat: output.repeated)
        return output
    }

    private func move(
        _ from: RootedPath, _ to: RootedPath, _ mark: FileMark, _ files: FileAccess, _ context: JobContext
    ) async throws -> MoveOutput {
        func output(_ bytes: Int64, copied: Bool = false, repeated: Bool = false) -> MoveOutput {
            MoveOutput(from: "\(from)", to: "\(to)", bytes: bytes, copied: copied, repeated: repeated)
        }
        switch try await files.threads.run({ [self] in try remaining(from, to, mark, files, context) }) {
        case .moved(let bytes): return output(bytes, repeated: true)
        case .copied(let source):
            try await context.confirmClaim()
            try await files.threads.run { try Self.remove(source, from, files) }
            return output(source.status.bytes, copied: true, repeated: true)
        case .ready(let source, isOnOtherFileSystem: false):
            try await context.confirmClaim()
            try await files.threads.run { [self] in try rename(source, from, to, files) }
            return output(source.status.bytes)
        case .ready(let source, isOnOtherFileSystem: true):
            let write = IdempotentWrite(
                path: to, when: when ?? .any, access: .moved(source.permissions), parents: parents ?? false, mark: mark,
                context: context)
            _ = try await write.run(files) { try source.copyStep(to: &$0, context) }
            try await context.confirmClaim()
            try await files.threads.run { try Self.remove(source, from, files) }
            return output(source.status.bytes, copied: true)
        }
    }

    private func remaining(
        _ from: RootedPath, _ to: RootedPath, _ mark: FileMark, _ files: FileAccess, _ context: JobContext
    ) throws -> Remaining {
        try files.roots.checkWritable(from)
        let isRepeat = context.token > 1
        let source: SourceFile
        do {
            source = try SourceFile(from, to: to, files)
        } catch let error as FileError where error.reason == .notFound && isRepeat {
            guard let target = try Self.target(to, files), target.hasMark(mark) else { throw error }
            return .moved(try target.status().bytes)
        }
        let directory = try files.roots.parent(of: to, for: .writing, creating: parents ?? false)
        if isRepeat, let target = try Self.target(to, files) {
            let status = try target.status()
            // On the same device the file would have been renamed. Then the source is a new file, and must not be deleted.
            if target.hasMark(mark), status.device != source.status.device,
                status.bytes == source.status.bytes, status.modifiedNanoseconds >= source.status.modifiedNanoseconds
            {
                return .copied(source)
            }
        }
        try source.file.setMark(mark)
        let isOther = try directory.device() != source.status.device
        return .ready(source, isOnOtherFileSystem: isOther)
    }

    /// The file at the target path; nil if there is none.
    private static func target(_ path: RootedPath, _ files: FileAccess) throws -> RegularFile? {
        do {
            return try files.roots.file(path)
        } catch  where error.reason == .notFound {
            return nil
        }
    }

    private func rename(_ source: SourceFile, _ from: RootedPath, _ to: RootedPath, _ files: FileAccess) throws {
        guard let name = from.name, let newName = to.name else {
            throw FileError(.isDirectory, "\(from)", "or '\(to)' is the root itself")
        }
        let directory = try files.roots.parent(of: from, for: .writing)
        let target = try files.roots.parent(of: to, for: .writing)
        try AtomicFile.checkTarget(newName, in: target, when ?? .any)
        guard try directory.status(name)?.inode == source.status.inode else {
            throw FileError(.busy, "\(from)", "was replaced during the move")
        }
        let before = try source.file.permissions()
        let after = try files.roots.permissions(of: source.file, goingTo: to)
        try source.file.setPermissions(after.narrowed(to: try target.permissions(newName)))
        do {
            try directory.rename(name, to: target, newName, replacing: when != .absent)
        } catch {
            // If this fails too, the job still reports why the file was not moved.
            try? source.file.setPermissions(before)
            throw error
        }
        try target.sync()
        try directory.sync()
    }

    /// Deletes the source after it was copied, unless it has changed.
    private static func remove(_ source: SourceFile, _ from: RootedPath, _ files: FileAccess) throws {
        guard let name = from.name else { return }
        let directory = try files.roots.parent(of: from, for: .writing)
        guard let status = try directory.status(name) else { return }
        guard status.inode == source.status.inode, status.modifiedNanoseconds == source.status.modifiedNanoseconds
        else {
            throw FileError(.busy, "\(from)", "changed during the move")
        }
        try directory.remove(name)
        try directory.sync()
    }
}
