import FleetModel
import RootedFiles

/// The parameters of `file.copy.v1`.
package struct CopyParameters: FileJob {
    package static let type: JobType = "file.copy.v1"
    package static let outputSchema = JSONSchema.inferred(from: CopyOutput.self)
    static let summary = "copies a file; the copy appears complete or not at all"

    package var from: String
    package var to: String
    package var when: AtomicFile.Placement?
    package var mode: String?
    package var parents: Bool?
    package var exclusive: Bool?

    package static let schema = JSONSchema.object(
        [
            "from": FileParameters.pathSchema(.readPath), "to": FileParameters.pathSchema(.writePath),
            "when": FileParameters.whenSchema,
            "mode": FileParameters.modeSchema, "parents": FileParameters.parentsSchema,
            "exclusive": FileParameters.exclusiveSchema,
        ], required: ["from", "to"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.check(from: from, to: to)
        _ = try FileParameters.mode(mode)
    }
}

/// The output of `file.copy.v1`.
package struct CopyOutput: Codable, Sendable {
    package let from: String
    package let to: String
    package let bytes: Int64
    /// Whether an earlier attempt of this job had already copied it.
    package let repeated: Bool
}

extension CopyParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> CopyOutput {
        let (from, to) = (try RootedPath(from), try RootedPath(to))
        let source = try await files.threads.run { try SourceFile(from, to: to, files) }
        let write = IdempotentWrite(
            path: to, when: when ?? .any,
            access: try FileParameters.mode(mode).map { .mode($0) } ?? .copy(of: source.permissions),
            parents: parents ?? false,
            // Includes the state of the source, so a repeat copies the file again if it has changed since.
            mark: FileMark(
                key: context.key,
                effect:
                    "copy \(from) \(to) \(source.status.inode) \(source.status.bytes) \(source.status.modifiedNanoseconds)"
            ),
            context: context)
        let isPlaced = try await files.exclusively(exclusive, to, context) {
            try await write.run(files) { try source.copyStep(to: &$0, context) }
        }
        files.metrics.wrote(Int(source.status.bytes), isRepeat: !isPlaced)
        return CopyOutput(from: "\(from)", to: "\(to)", bytes: source.status.bytes, repeated: !isPlaced)
    }
}

/// The file to copy, and its status when it was opened.
final class SourceFile: Sendable {
    let file: RegularFile
    let status: FileStatus
    /// Without the rights of those whom its directories keep out.
    let permissions: FilePermissions

    /// - Throws: if it is not a regular file, or is larger than a job can copy.
    init(_ path: RootedPath, to target: RootedPath, _ files: FileAccess) throws {
        file = try files.roots.file(path)
        status = try file.status()
        permissions = try files.roots.permissions(of: file, goingTo: target)
        if status.bytes > files.settings.fileBytesMax {
            throw FileError(
                .tooLarge, "\(path)",
                "has \(status.bytes) bytes; a job copies at most \(files.settings.fileBytesMax)")
        }
    }

    /// Copies the next piece.
    ///
    /// - Throws: if the file has changed since it was opened, because the copy would mix two versions.
    func copyStep(to target: inout AtomicFile, _ context: JobContext) throws -> FileThreads.Step<Void> {
        let count = try target.append(from: file, at: target.bytes, count: FileAccess.stepBytes)
        if status.bytes > 0 { context.progress(Double(target.bytes) / Double(status.bytes)) }
        if target.bytes > status.bytes { throw FileError(.busy, "\(file.path)", "grew during the copy") }
        guard count < FileAccess.stepBytes else { return .more }
        let now = try file.status()
        guard target.bytes == status.bytes, now.modifiedNanoseconds == status.modifiedNanoseconds else {
            throw FileError(.busy, "\(file.path)", "changed during the copy")
        }
        return .done(())
    }
}
