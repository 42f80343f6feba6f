import FleetModel
import FoundationEssentials
import RootedFiles
import SubsystemKit

/// The parameters of `file.read.v1`.
package struct ReadParameters: FileJob {
    package static let type: JobType = "file.read.v1"
    package static let outputSchema = JSONSchema.inferred(from: ReadOutput.self)
    static let summary = "reads a file, or a part of it, as text or in Base64"

    package var path: String
    /// Where to start, in bytes; 0 when absent.
    package var offset: Int64?
    /// Maximum number of bytes; when absent, the limit for results (256 KiB).
    package var length: Int?
    /// `auto`, `utf-8` or `base64`; `auto` when absent.
    package var encoding: String?

    static let encodings = ["auto", "utf-8", "base64"]

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema(.readPath),
            "offset": .integer(description: "where to start, in bytes; 0 when absent", min: 0),
            "length": .integer(description: "maximum number of bytes; 262144 when absent", min: 1),
            "encoding": .string(
                description: "how to return the content; auto, when absent, is base64 unless it is UTF-8 text",
                values: encodings),
        ], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        try FileParameters.check(offset: offset)
        try ParameterCheck.range(length, "length", 1...Int(Int32.max))
        if let encoding, !Self.encodings.contains(encoding) {
            throw InvalidParameters("'encoding' must be one of \(Self.encodings.joined(separator: ", "))")
        }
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
    /// `utf-8` or `base64`.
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
        let output = try await files.threads.run { [self] in
            let file = try files.roots.file(path)
            let bytes = try file.status().bytes
            let offset = offset ?? 0
            let piece = try file.read(at: offset, count: min(length ?? limit, max(0, Int(clamping: bytes - offset))))
            let isText = try self.isText(file, bytes)
            return try self.output(path, bytes, offset, piece, isText: isText)
        }
        files.metrics.bytesRead.increment(by: output.length)
        return output
    }

    /// Whether to return the file as text. With `auto`, the start of the file decides, so that all its parts are returned alike.
    private func isText(_ file: borrowing RegularFile, _ bytes: Int64) throws -> Bool {
        if let encoding, encoding != "auto" { return encoding == "utf-8" }
        let beginning = try file.read(at: 0, count: Int(min(bytes, Int64(RootedFiles.pieceBytes))))
        let cutOff = Int64(beginning.count) == bytes ? 0 : beginning.cutCharacterBytes
        if beginning.contains(where: Self.isControl) { return false }
        return String(validating: beginning.dropLast(cutOff), as: UTF8.self) != nil
    }

    /// Whether a byte is a control character that text files do not have. They can have tab, line feed, form feed and carriage
    /// return, and saved terminal output has escape.
    private static func isControl(_ byte: UInt8) -> Bool {
        byte < 0x20 && ![0x09, 0x0A, 0x0C, 0x0D, 0x1B].contains(byte) || byte == 0x7F
    }

    private static let byteOrderMark: [UInt8] = [0xEF, 0xBB, 0xBF]

    private func output(
        _ path: RootedPath, _ bytes: Int64, _ offset: Int64, _ piece: [UInt8], isText: Bool
    ) throws -> ReadOutput {
        func result(_ length: Int, _ content: String?, _ base64: String?, _ encoding: String) -> ReadOutput {
            let end = offset + Int64(length)
            return ReadOutput(
                path: "\(path)", bytes: bytes, offset: offset, length: length, content: content, contentBase64: base64,
                encoding: encoding, nextOffset: end < bytes ? end : nil)
        }
        if isText {
            // A character that is cut off at the end belongs to the next part, unless the file ends there.
            let isEnd = offset + Int64(piece.count) >= bytes
            let cutOff = isEnd ? 0 : piece.cutCharacterBytes
            let whole = cutOff < piece.count ? piece.dropLast(cutOff) : piece[...]
            let markBytes = offset == 0 && whole.starts(with: Self.byteOrderMark) ? Self.byteOrderMark.count : 0
            if let text = String(validating: whole.dropFirst(markBytes), as: UTF8.self) {
                return result(whole.count, text, nil, "utf-8")
            }
            if encoding == "utf-8" {
                throw JobFailure(
                    .permanent, code: "file.not-text",
                    message: "'\(path)' is not UTF-8 text between bytes \(offset) and "
                        + "\(offset + Int64(piece.count)); leave 'encoding' out, or read it as base64")
            }
        }
        return result(piece.count, nil, Data(piece).base64EncodedString(), "base64")
    }
}
