import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// The parameters of `file.delete.v1`.
package struct DeleteParameters: FileJob {
    package typealias Output = DeleteOutput
    package static let type: JobType = "file.delete.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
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

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path", of: .entry)
        // No file has the name `*.log`, so the job would succeed and delete nothing.
        if missing == nil, path.utf8.contains(UInt8(ascii: "*")) {
            throw InvalidParameters(
                "'path' cannot be a pattern; find the files with file.list.v1, and delete each. If the name has a *, set 'missing'"
            )
        }
    }
}

/// The output of `file.delete.v1`.
package struct DeleteOutput: Codable, Sendable {
    package let path: String
    /// How many files and directories were deleted; 0 if the path did not exist.
    package let removed: Int
}

extension DeleteParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> DeleteOutput {
        let (path, namesDirectory) = (try RootedPath(path), RootedPath.namesDirectory(path))
        if namesDirectory, let kind = try await files.roots.files(for: context).status(path)?.kind, kind != .directory {
            throw FileError(.notDirectory, "\(path)", "is not a directory; to delete it, remove the slash at the end")
        }
        let options = RemoveOptions(
            isRecursive: recursive ?? false,
            TreeBounds(entriesMax: files.settings.entriesExaminedMax, depthMax: files.settings.deletedDepthMax),
            companion: path.name.map { (AppendJournal.name(of: $0), AppendJournal.prefix) })
        let removed = try await files.exclusively(exclusive, path, context, followingLast: false) {
            try await files.roots.files(for: context).remove(path, options)
        }
        if removed == nil, missing == .error { throw FileError(.notFound, "\(path)", "does not exist") }
        return DeleteOutput(path: "\(path)", removed: removed ?? 0)
    }
}
