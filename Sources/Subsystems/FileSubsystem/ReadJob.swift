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
    /// `auto`, the name of an encoding, or `base64`; `auto` when absent.
    package var encoding: String?

    static let encodings = ["auto", "base64"] + TextEncoding.allCases.map(\.rawValue)

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema,
            "offset": .integer(description: "where to start, in bytes; 0 when absent", min: 0),
            "length": .integer(description: "maximum number of bytes; 262144 when absent", min: 1),
            "encoding": .string(
                description: "how to return the content; auto, when absent, detects it", values: encodings),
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
        let output = try await files.threads.run { [self] in
            let file = try files.roots.file(path)
            let bytes = try file.status().bytes
            let offset = offset ?? 0
            let piece = try file.read(at: offset, count: min(length ?? limit, max(0, Int(clamping: bytes - offset))))
            let (encoding, markBytes) = try encoding(of: file, bytes, offset, piece)
            return try self.output(path, bytes, offset, piece, encoding, markBytes)
        }
        files.metrics.read(output.length)
        return output
    }

    /// The encoding of the piece, and how many of its bytes are a byte order mark.
    private func encoding(
        of file: borrowing RegularFile, _ bytes: Int64, _ offset: Int64, _ piece: [UInt8]
    ) throws -> (TextEncoding?, Int) {
        if encoding == "base64" { return (nil, 0) }
        let named = encoding.flatMap { TextEncoding(rawValue: $0) }
        if let named, offset > 0 { return (named, 0) }
        // Always detected at the start of the file, so all parts of a file are read in the same encoding.
        let beginning = try file.read(at: 0, count: Int(min(bytes, Int64(RootedFiles.pieceBytes))))
        let detected = TextEncoding.detect(beginning, isWhole: Int64(beginning.count) == bytes)
        let isMarked = offset == 0 && (named == nil || named == detected.encoding)
        return (named ?? detected.encoding, isMarked ? min(detected.markBytes, piece.count) : 0)
    }

    private func output(
        _ path: RootedPath, _ bytes: Int64, _ offset: Int64, _ piece: [UInt8], _ encoding: TextEncoding?,
        _ markBytes: Int
    ) throws -> ReadOutput {
        func result(_ length: Int, _ content: String?, _ base64: String?, _ encoding: String) -> ReadOutput {
            let end = offset + Int64(length)
            return ReadOutput(
                path: "\(path)", bytes: bytes, offset: offset, length: length, content: content, contentBase64: base64,
                encoding: encoding, nextOffset: end < bytes ? end : nil)
        }
        if let encoding {
            // A character that is cut off at the end belongs to the next part, unless the file ends there.
            let isEnd = offset + Int64(piece.count) >= bytes
            let cutOff = isEnd ? 0 : encoding.cutOff(piece)
            let whole = cutOff < piece.count ? piece.dropLast(cutOff) : piece[...]
            if let text = encoding.decode(whole.dropFirst(markBytes)) {
                return result(whole.count, text, nil, encoding.rawValue)
            }
            if self.encoding == encoding.rawValue {
                throw JobFailure(
                    .permanent, code: "file.not-text",
                    message: "'\(path)' is not \(encoding.rawValue) text between bytes \(offset) and "
                        + "\(offset + Int64(piece.count)); leave 'encoding' out, or read it as base64")
            }
        }
        return result(piece.count, nil, Data(piece).base64EncodedString(), "base64")
    }
}
