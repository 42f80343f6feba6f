import FleetModel
import FoundationEssentials
import RootedFiles
import Roots
import SubsystemKit
import TextEncodings

/// The parameters of `file.read.v1`.
package struct ReadParameters: FileJob, ReadingParameters {
    package typealias Output = ReadOutput
    package static let type: JobType = "file.read.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "reads a file, or a part of it, as text or in Base64"

    package var path: String
    /// Where to start, in bytes; 0 when absent.
    package var offset: Int64?
    /// Maximum number of bytes; when absent, the limit for results (256 KiB).
    package var length: Int?
    /// `auto`, `base64` or the name of an encoding; `auto` when absent.
    package var encoding: String?

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema(.readPath),
            "offset": .integer(description: "where to start, in bytes; 0 when absent", min: 0),
            "length": .integer(description: "maximum number of bytes; 262144 when absent", min: 1),
            "encoding": .string(
                description:
                    "the file's encoding, such as windows-1252, or base64; auto, when absent, is base64 unless it is UTF-8 text"
            ),
        ], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        try FileParameters.check(offset: offset)
        try ParameterCheck.range(length, "length", 1...Int(Int32.max))
        _ = try namedEncoding()
    }

    /// Nil for `auto` and `base64`.
    private func namedEncoding() throws(InvalidParameters) -> TextEncoding? {
        let others = ["auto", "base64"]
        return others.contains(encoding ?? "auto") ? nil : try FileParameters.encoding(encoding, or: others)
    }
}

/// The output of `file.read.v1`.
package struct ReadOutput: Codable, Sendable {
    package let path: String
    /// The size of the whole file.
    package let bytes: Int64
    package let offset: Int64
    /// How many bytes of the file this result covers, including a byte order mark.
    package let length: Int
    /// The content, if it is text.
    package let content: String?
    /// The content in Base64, if it is not text.
    package let contentBase64: String?
    /// The encoding of the text in the file, or `base64`.
    package let encoding: String
    /// Where to continue reading; absent at the end of the file. Never in the middle of a character.
    package let nextOffset: Int64?

    enum CodingKeys: String, CodingKey {
        case path, bytes, offset, length, content, encoding
        case contentBase64 = "content_base64"
        case nextOffset = "next_offset"
    }
}

extension ReadParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> ReadOutput {
        let limit = files.settings.readBytesMax
        if let length, length > limit {
            throw JobFailure(
                .permanent, code: "file.too-large",
                message: "'length' is \(length); the limit for results is \(limit) bytes")
        }
        let path = try RootedPath(path)
        let file = try await files.roots.files(for: context).open(path)
        let offset = offset ?? 0
        let piece = try await file.read(at: offset, count: length ?? limit)
        var text = try await text(of: piece, at: offset, in: file)
        // In JSON a control character takes six bytes, and the output must not become too large. The next part has the rest.
        if let content = text?.content.utf8, content.count + 5 * content.count(where: { $0 < 0x20 }) > 3 * limit + 64 {
            text = try await self.text(of: Array(piece.prefix(limit / 2)), at: offset, in: file)
        }
        let count = text?.bytes ?? piece.count
        let end = offset + Int64(count)
        files.metrics.bytesRead.increment(by: count)
        return ReadOutput(
            path: "\(path)", bytes: file.bytes, offset: offset, length: count, content: text?.content,
            contentBase64: text == nil ? Data(piece).base64EncodedString() : nil,
            encoding: text?.encoding.name ?? "base64", nextOffset: end < file.bytes ? end : nil)
    }

    private typealias Text = (content: String, bytes: Int, encoding: TextEncoding)

    /// Nil if the piece is returned in Base64. With `auto`, the start of the file decides, so that its parts are returned alike.
    private func text(of piece: [UInt8], at offset: Int64, in file: FileSource) async throws -> Text? {
        if encoding == "base64" { return nil }
        let named = try namedEncoding()
        let count = named == nil ? RootedFiles.pieceBytes : TextEncoding.characterBytesMax
        let isAtHand = offset == 0 && piece.count >= min(Int64(count), file.bytes)
        let beginning = isAtHand ? Array(piece.prefix(count)) : try await file.read(at: 0, count: count)
        let isLast = offset + Int64(piece.count) >= file.bytes
        if let named { return try Self.decode(piece, at: offset, isLast: isLast, as: named, beginning) }
        // `try?`: with `auto`, what is not UTF-8 is returned in Base64.
        guard !beginning.contains(where: Self.isControl),
            (try? TextEncoding.utf8.decode(beginning, isWhole: beginning.count == file.bytes)) != nil
        else { return nil }
        return try? Self.decode(piece, at: offset, isLast: isLast, as: .utf8, beginning)
    }

    /// A character that is cut off at the end belongs to the next part, unless the file ends there.
    private static func decode(
        _ piece: [UInt8], at offset: Int64, isLast: Bool, as named: TextEncoding, _ beginning: [UInt8]
    ) throws -> Text {
        let (encoding, markBytes) = try named.start(of: beginning)
        let skipped = max(0, markBytes - Int(offset))
        let (content, bytes) = try encoding.decode(
            part: piece.dropFirst(skipped), at: Int(offset) + skipped, isLast: isLast)
        guard piece.isEmpty || (skipped + bytes > 0 && Int(offset) % encoding.unitBytes == 0) else {
            throw JobFailure(
                .permanent, code: "file.not-text",
                message: "'offset' and 'length' must cover a whole character of \(encoding), which can have 4 bytes")
        }
        return (content, skipped + bytes, encoding)
    }

    /// Whether a byte is a control character that text files do not have. They can have tab, line feed, form feed and carriage
    /// return, and saved terminal output has escape.
    private static func isControl(_ byte: UInt8) -> Bool {
        byte < 0x20 && ![0x09, 0x0A, 0x0C, 0x0D, 0x1B].contains(byte) || byte == 0x7F
    }
}
