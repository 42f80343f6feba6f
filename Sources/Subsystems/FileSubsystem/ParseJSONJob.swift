import FleetModel
import RootedFiles
import SubsystemKit

/// The parameters of `file.parse-json.v1`.
package struct ParseJSONParameters: FileJob {
    package static let type: JobType = "file.parse-json.v1"
    package static let outputSchema = ParseJSONOutput.schema
    static let summary = "reads the value at a JSON pointer from a JSON document, or from each line of NDJSON"

    package enum Format: String, Sendable, Codable, CaseIterable {
        case json, ndjson
    }

    package var path: String
    /// RFC 6901; the whole document when absent.
    package var pointer: String?
    /// `json` when absent.
    package var format: Format?
    /// Whether to check the rest of the document after the value was found.
    package var whole: Bool?
    /// For NDJSON: where to start, in bytes; it must be the start of a line.
    package var offset: Int64?
    /// For NDJSON: maximum number of values.
    package var limit: Int?
    /// For NDJSON: whether to count and skip lines that are not valid JSON.
    package var skipMalformed: Bool?

    enum CodingKeys: String, CodingKey {
        case path, pointer, format, whole, offset, limit
        case skipMalformed = "skip_malformed"
    }

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema(.readPath),
            "pointer": .string(description: "RFC 6901, such as /packages/0/name; the whole document when absent"),
            "format": .string(description: "json when absent", values: Format.allCases.map(\.rawValue)),
            "whole": .boolean(
                description: "check the rest of the document after the value was found; false when absent"),
            "offset": .integer(
                description: "ndjson: the byte to start at: next_offset of the previous page", min: 0),
            "limit": .integer(description: "ndjson: maximum number of values", min: 1),
            "skip_malformed": .boolean(
                description: "ndjson: count and skip lines that are not valid JSON; false when absent"),
        ], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        do throws(DocumentError) {
            _ = try JSONPointer(pointer ?? "")
        } catch {
            throw InvalidParameters("'pointer': \(error.description)")
        }
        try FileParameters.check(offset: offset)
        try ParameterCheck.range(limit, "limit", 1...Int(Int32.max))
        if format != .ndjson, offset != nil || limit != nil || skipMalformed != nil {
            throw InvalidParameters("'offset', 'limit' and 'skip_malformed' are for 'format': 'ndjson'")
        }
        if format == .ndjson, whole != nil {
            throw InvalidParameters("'whole' is for 'format': 'json'; lines of NDJSON are always checked to their end")
        }
    }
}

/// The output of `file.parse-json.v1`. It is rendered as JSON text, so that values are exactly as in the document.
package struct ParseJSONOutput: EncodedOutput {
    package let json: String

    static let schema = JSONSchema.object(
        [
            "path": .string(), "bytes_read": .integer(), "found": .boolean(), "kind": .string(), "value": .any(),
            "values": .array(of: .any()), "lines": .integer(), "missing": .integer(), "malformed": .integer(),
            "next_offset": .integer(),
        ], required: ["path", "bytes_read"])

    /// For one document: whether the value exists, and the value.
    init(_ path: RootedPath, _ finding: JSONFinding?, bytesRead: Int) {
        json =
            JSONWriter.object { text in
                text.member("path", "\(path)")
                text.member("found", json: finding == nil ? "false" : "true")
                if let finding {
                    text.member("kind", finding.kind.rawValue)
                    text.member("value", json: finding.json)
                }
                text.member("bytes_read", bytesRead)
            }.text
    }

    /// For a page of NDJSON lines.
    init(_ path: RootedPath, _ lines: JSONLines, start: Int64, isLast: Bool) {
        json =
            JSONWriter.object { text in
                text.member("path", "\(path)")
                text.member("values", json: "[\(lines.values.joined(separator: ","))]")
                text.member("lines", lines.lines)
                text.member("missing", lines.missing)
                text.member("malformed", lines.malformed)
                text.member("bytes_read", lines.nextOffset)
                if !isLast { text.member("next_offset", start + Int64(lines.nextOffset)) }
            }.text
    }
}

extension ParseJSONParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> ParseJSONOutput {
        let path = try RootedPath(path)
        let pointer = try JSONPointer(pointer ?? "")
        let settings = files.settings
        let document = try await files.document(path, from: offset ?? 0)
        if format == .ndjson {
            let bounds = JSONLines.Bounds(
                valuesMax: min(limit ?? settings.entriesMax, settings.entriesMax), bytesMax: settings.selectionBytesMax,
                depthMax: settings.documentDepthMax, skipsMalformed: skipMalformed ?? false)
            let reader = StepState(JSONLines(pointer, bounds))
            let isEnough = try await files.feed(document, context) { piece in try reader.use { try $0.feed(piece) } }
            if !isEnough { try await files.parseThreads.run { try reader.use { try $0.finish() } } }
            let lines = reader.use { $0 }
            files.metrics.bytesRead.increment(by: lines.nextOffset)
            let end = (offset ?? 0) + Int64(lines.nextOffset)
            return ParseJSONOutput(path, lines, start: offset ?? 0, isLast: end >= document.bytes)
        }
        let reader = StepState(
            JSONReader(
                pointer, bytesMax: settings.selectionBytesMax, depthMax: settings.documentDepthMax,
                readsToEnd: whole ?? false))
        _ = try await files.feed(document, context) { piece in try reader.use { try $0.feed(piece) } }
        let (finding, bytes) = try await files.parseThreads.run {
            try reader.use { (try $0.finish(), $0.bytes) }
        }
        files.metrics.bytesRead.increment(by: bytes)
        return ParseJSONOutput(path, finding, bytesRead: bytes)
    }
}
