import Digests
import FleetModel
import FoundationEssentials
import RootedFiles
import Roots
import SubsystemKit
import TextEncodings

/// The parameters of `file.write.v1`.
package struct WriteParameters: FileJob {
    package typealias Output = WriteOutput
    package static let type: JobType = "file.write.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "writes a file; it appears complete or not at all"

    package var path: String
    package var content: String?
    package var contentBase64: String?
    package var encoding: String?
    /// Whether the file must exist, must not exist, or either; `any` when absent.
    package var when: AtomicFile.Placement?
    package var mode: String?
    package var parents: Bool?
    package var exclusive: Bool?

    enum CodingKeys: String, CodingKey {
        case path, content, encoding, when, mode, parents, exclusive
        case contentBase64 = "content_base64"
    }

    package static let schema = JSONSchema.object(
        FileContent.schemas.merging([
            "path": FileParameters.pathSchema(.writePath), "when": FileParameters.whenSchema,
            "mode": FileParameters.modeSchema,
            "parents": FileParameters.parentsSchema, "exclusive": FileParameters.exclusiveSchema,
        ]) { $1 }, required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        _ = try FileContent.bytes(content, contentBase64, encoding)
        _ = try FileParameters.mode(mode)
    }
}

/// The output of `file.write.v1`.
package struct WriteOutput: Codable, Sendable {
    package let path: String
    package let bytes: Int64
    package let sha256: String
    /// Whether an earlier attempt of this job had already written it.
    package let repeated: Bool
}

extension WriteParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> WriteOutput {
        let path = try RootedPath(path)
        let bytes = try FileContent.bytes(content, contentBase64, encoding)
        let sha256 = Digest.sha256(bytes)
        let options = WriteOptions(
            placement: when ?? .any, parents: parents ?? false,
            access: try FileParameters.mode(mode).map { .mode($0) } ?? .usual,
            mark: FileMark(key: context.key, life: try await context.life(), effect: "write \(path) \(sha256)"))
        let isPlaced = try await files.exclusively(exclusive, path, context) {
            try await files.roots.files(for: context).writeOnce(path, options, context) { try await $0.write(bytes) }
        }
        files.metrics.wrote(bytes.count, isRepeat: !isPlaced)
        return WriteOutput(path: "\(path)", bytes: Int64(bytes.count), sha256: sha256, repeated: !isPlaced)
    }
}

/// The members `content` and `content_base64`.
enum FileContent {
    static let schemas: [String: JSONSchema] = [
        "content": .string(description: "text to write; give either this or content_base64"),
        "encoding": FileParameters.encodingSchema,
        "content_base64": .string(description: "bytes to write, in Base64"),
    ]

    /// - Throws: unless exactly one of the two is given and valid.
    static func bytes(_ content: String?, _ base64: String?, _ encoding: String?) throws(InvalidParameters) -> [UInt8] {
        switch (content, base64) {
        case (let content?, nil):
            let encoding = try FileParameters.encoding(encoding)
            do throws(TextError) { return try encoding.encode(content) } catch {
                throw InvalidParameters("'content': \(error)")
            }
        case (nil, let base64?):
            if encoding != nil { throw InvalidParameters("'encoding' is for 'content'; bytes are written as they are") }
            guard let data = Data(base64Encoded: base64) else {
                throw InvalidParameters("'content_base64' must be Base64 with padding and without line breaks")
            }
            return Array(data)
        default: throw InvalidParameters("give one of 'content' and 'content_base64'")
        }
    }
}
