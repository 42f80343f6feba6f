import FleetModel
import RootedFiles
import SubsystemKit

/// The parameters of `file.parse-xml.v1`.
package struct ParseXMLParameters: FileJob, ReadingParameters {
    package typealias Output = ParseXMLOutput
    package static let type: JobType = "file.parse-xml.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "finds what an XPath matches in an XML document"

    package var path: String
    /// ``XPath`` describes the supported subset.
    package var xpath: String
    /// Maximum number of findings.
    package var limit: Int?
    /// How many matches to skip; 0 when absent.
    package var skip: Int?
    /// Whether to read to the end of the document, to check it and to count all matches.
    package var whole: Bool?

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema(.readPath),
            "xpath": .string(
                description:
                    "such as //book[@lang='de']/title; docs/reference/jobs/file.md describes the supported subset"),
            "limit": .integer(description: "maximum number of findings", min: 1),
            "skip": .integer(description: "matches to skip; 0 when absent", min: 0),
            "whole": .boolean(
                description: "read the whole document, to check it and count all matches; false when absent"),
        ], required: ["path", "xpath"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        do throws(DocumentError) {
            _ = try XPath(xpath)
        } catch {
            throw InvalidParameters("'xpath': \(error.description)")
        }
        try ParameterCheck.range(limit, "limit", 1...Int(Int32.max))
        try ParameterCheck.range(skip, "skip", 0...Int(Int32.max))
    }
}

/// The output of `file.parse-xml.v1`.
package struct ParseXMLOutput: Codable, Sendable {
    package let path: String
    /// In document order.
    package let findings: [XMLFinding]
    /// Matches in the part of the document that was read. That is all of it if `whole` was set or `more` is false.
    package let matches: Int
    /// Whether there can be more matches; get them with `skip`.
    package let more: Bool
    package let bytesRead: Int64

    enum CodingKeys: String, CodingKey {
        case path, findings, matches, more
        case bytesRead = "bytes_read"
    }
}

extension ParseXMLParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> ParseXMLOutput {
        let path = try RootedPath(path)
        let settings = files.settings
        let reader = StepState(
            try XMLReader(
                XPath(xpath),
                XMLReader.Bounds(
                    findingsMax: min(limit ?? settings.entriesMax, settings.entriesMax), skip: skip ?? 0,
                    bytesMax: settings.selectionBytesMax, depthMax: settings.documentDepthMax,
                    readsToEnd: whole ?? false, parserBytesMax: settings.xmlParserBytesMax)))
        let document = try await files.document(path, context)
        let isEnough = try await files.feed(document, context) { piece in try reader.use { try $0.feed(piece) } }
        try await document.source.checkUnchanged()
        let output = try await files.parseThreads.run {
            try reader.use { reader in
                if !isEnough { try reader.finish() }
                let findings = reader.findings
                return ParseXMLOutput(
                    path: "\(path)", findings: findings, matches: reader.matches,
                    more: isEnough || reader.matches > (skip ?? 0) + findings.count, bytesRead: reader.bytes)
            }
        }
        files.metrics.bytesRead.increment(by: Int(output.bytesRead))
        return output
    }
}
