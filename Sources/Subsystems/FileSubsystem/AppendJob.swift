import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// The parameters of `file.append.v1`.
package struct AppendParameters: FileJob {
    package typealias Output = AppendOutput
    package static let type: JobType = "file.append.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "appends to a file, once per key"

    package var path: String
    package var content: String?
    package var contentBase64: String?
    package var encoding: String?
    /// Whether to create a missing file; true when absent.
    package var create: Bool?
    package var mode: String?
    package var parents: Bool?
    package var exclusive: Bool?

    enum CodingKeys: String, CodingKey {
        case path, content, encoding, create, mode, parents, exclusive
        case contentBase64 = "content_base64"
    }

    package static let schema = JSONSchema.object(
        FileContent.schemas.merging([
            "path": FileParameters.pathSchema(.writePath),
            "create": .boolean(description: "create a missing file; true when absent"),
            "mode": .string(description: "permissions of a new file, in octal; 0640 when absent"),
            "parents": FileParameters.parentsSchema, "exclusive": FileParameters.exclusiveSchema,
        ]) { $1 }, required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        guard try !FileContent.bytes(content, contentBase64, encoding).isEmpty else {
            throw InvalidParameters("there is no content to append; give at least one byte")
        }
        if try FileParameters.encoding(encoding).writesMark {
            throw InvalidParameters(
                "'encoding': each append would repeat the byte order mark; name utf-16le or utf-16be")
        }
        _ = try FileParameters.mode(mode)
    }
}

/// The output of `file.append.v1`.
package struct AppendOutput: Codable, Sendable {
    package let path: String
    /// Where the appended bytes begin.
    package let offset: Int64
    /// Bytes appended.
    package let length: Int
    /// The size of the file after appending.
    package let bytes: Int64
    /// Whether an earlier attempt of this job had already appended them.
    package let repeated: Bool
}

extension AppendParameters {
    static let bucketsLack = "cannot append; write a new file with file.write.v1, or use a root that is a directory"

    /// How long to wait while other processes append to the same file. Each needs a few milliseconds.
    private static let retryLoop = RetryLoop(initial: .milliseconds(2), cap: .milliseconds(50), limit: .seconds(10))

    func run(_ files: FileAccess, _ context: JobContext) async throws -> AppendOutput {
        let path = try RootedPath(path)
        let content = try FileContent.bytes(content, contentBase64, encoding)
        let life = try await context.life()
        let output = try await files.exclusively(exclusive, path, context) {
            try await files.pathLocks.withLock("\(path)") { try await append(content, to: path, files, context, life) }
        }
        files.metrics.wrote(output.length, isRepeat: output.repeated)
        return output
    }

    private func append(
        _ content: [UInt8], to path: RootedPath, _ files: FileAccess, _ context: JobContext, _ life: JobLife
    ) async throws -> AppendOutput {
        let held = try await Self.retryLoop(isHopeless: { ($0 as? FileError)?.reason != .busy }) {
            try await files.roots.files(for: context).inDirectory(path, for: .writing, lack: Self.bucketsLack) {
                roots, path in
                try open(path, for: content, in: roots, files, context, life)
            }
        }
        // A thread can keep `held` for a moment after its work has ended, and the lock must be free when the job ends.
        defer { held.use { $0 = nil } }
        func output(_ entry: AppendJournal.Entry, _ bytes: Int64, repeated: Bool) -> AppendOutput {
            AppendOutput(
                path: "\(path)", offset: entry.offset, length: content.count, bytes: bytes, repeated: repeated)
        }
        let bytes = try held.use { try $0?.bytes() } ?? 0
        if let entry = held.use({ $0?.present }) { return output(entry, bytes, repeated: true) }
        if bytes + Int64(content.count) > files.settings.fileBytesMax {
            throw FileError(.tooLarge, "\(path)", "would be larger than \(files.settings.fileBytesMax) bytes")
        }
        try await context.confirmClaim()
        return try await files.threads.run {
            guard let entry = try held.use({ try $0?.append() }) else { throw CancellationError() }
            return output(entry, entry.offset + entry.count, repeated: false)
        }
    }

    private func open(
        _ path: RootedPath, for content: [UInt8], in roots: FileRoots, _ files: FileAccess, _ context: JobContext,
        _ life: JobLife
    ) throws -> StepState<AppendJournal?> {
        guard let name = path.name else { throw FileError(.isDirectory, "\(path)", "is the root itself") }
        let directory = try roots.parent(of: path, for: .writing, creating: parents ?? false)
        guard
            let journal = try AppendJournal.open(
                name, for: content, key: context.key, life: life, in: directory,
                mode: try FileParameters.mode(mode) ?? 0o640,
                creates: create ?? true, files.settings)
        else { throw FileError(.busy, "\(path)", "is locked: another job is appending to it") }
        return StepState(journal)
    }
}
