import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// The parameters of `file.stat.v1`.
package struct StatParameters: FileJob, ReadingParameters {
    package typealias Output = StatOutput
    package static let type: JobType = "file.stat.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "returns type, size, time and permissions of a file or directory"

    package var path: String

    package static let schema = JSONSchema.object(
        ["path": FileParameters.pathSchema(.readPath)], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) { try FileParameters.path(path, "path", of: .any) }
}

/// The output of `file.stat.v1`. A path that does not exist is not an error.
package struct StatOutput: Codable, Sendable {
    package let path: String
    package let exists: Bool
    /// This and the other members are absent if the path does not exist.
    package let type: FileStatus.Kind?
    package let bytes: Int64?
    /// Milliseconds since 1970.
    package let modifiedMilliseconds: Int64?
    /// Permissions in octal. This and the members below are absent in a bucket.
    package let mode: String?
    /// The number of hard links.
    package let links: UInt64?
    package let userID: UInt32?
    package let groupID: UInt32?

    enum CodingKeys: String, CodingKey {
        case path, exists, type, bytes, mode, links
        case modifiedMilliseconds = "modified_ms"
        case userID = "user_id"
        case groupID = "group_id"
    }
}

extension StatParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> StatOutput {
        let path = try RootedPath(path)
        let status = try await files.roots.files(for: context).status(path)
        let onDisk = status?.onDisk
        return StatOutput(
            path: "\(path)", exists: status != nil, type: status?.kind, bytes: status?.bytes,
            modifiedMilliseconds: status?.modifiedMilliseconds, mode: onDisk?.modeDigits, links: onDisk?.linkCount,
            userID: onDisk?.userID, groupID: onDisk?.groupID)
    }
}

extension FileStatus {
    /// Four octal digits.
    var modeDigits: String {
        let digits = String(mode, radix: 8)
        return String(repeating: "0", count: max(0, 4 - digits.utf8.count)) + digits
    }
}
