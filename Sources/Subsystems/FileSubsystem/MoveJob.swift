import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// The parameters of `file.move.v1`.
package struct MoveParameters: FileJob {
    package typealias Output = MoveOutput
    package static let type: JobType = "file.move.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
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
    /// Whether the file was copied and the source deleted, because a root is a bucket or the file systems differ.
    package let copied: Bool
    /// Whether an earlier attempt of this job had already moved it.
    package let repeated: Bool
}

extension MoveParameters {
    func run(_ access: FileAccess, _ context: JobContext) async throws -> MoveOutput {
        let (from, to) = (try RootedPath(from), try RootedPath(to))
        let output = try await access.exclusively(exclusive, to, context) { try await move(from, to, access, context) }
        access.metrics.wrote(output.copied ? Int(output.bytes) : 0, isRepeat: output.repeated)
        return output
    }

    private func move(
        _ from: RootedPath, _ to: RootedPath, _ access: FileAccess, _ context: JobContext
    ) async throws -> MoveOutput {
        func output(_ bytes: Int64, copied: Bool = false, repeated: Bool = false) -> MoveOutput {
            MoveOutput(from: "\(from)", to: "\(to)", bytes: bytes, copied: copied, repeated: repeated)
        }
        let life = try await context.life()
        func mark(source version: String? = nil) -> FileMark {
            FileMark(key: context.key, life: life, effect: "move \(from) \(to)", source: version)
        }
        let files = access.roots.files(for: context)
        try access.roots.checkWritable(from)
        // The source is deleted, so the target of a link must allow that too.
        let real = try await files.resolve(from, for: .writing, followingLast: false)
        switch try await files.status(real)?.kind {
        case nil:
            guard let moved = try await files.earlierFile(at: to, with: mark(), context) else {
                throw FileError(.notFound, "\(from)", "does not exist")
            }
            return output(moved.bytes, repeated: true)
        case .symlink:
            throw FileError(.symlink, "\(from)", "is a symbolic link; move the file itself, or copy the link's target")
        case .directory:
            throw FileError(
                .isDirectory, "\(from)", "is a directory; to move it, copy it and then delete it, both with 'recursive'"
            )
        default: break
        }
        let source = try await files.open(real)
        var options = WriteOptions(
            placement: when ?? .any, parents: parents ?? false, access: .moved(source), mark: mark())
        let copyMark = try await files.markOfCopy(of: source, at: to, context, mark: mark)
        if context.token > 1, try await source.hasMark(copyMark) {
            throw FileError(
                .invalidPath, "\(to)", "is the same file as '\(from)', because their roots have the same place")
        }
        // An earlier attempt can have copied the file, and not deleted the source.
        if try await files.earlierFile(at: to, with: copyMark, context) == nil,
            try await files.rename(source, to: to, options)
        {
            return output(source.bytes)
        }
        try access.check(size: source.bytes, of: from)
        options.mark = copyMark
        let isCopied = try await files.writeOnce(to, options, context) {
            try await $0.copy(source) { context.progress($0) }
        }
        try await files.remove(source)
        return output(source.bytes, copied: true, repeated: !isCopied)
    }
}
