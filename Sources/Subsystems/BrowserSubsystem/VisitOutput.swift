import FleetModel
import FoundationEssentials
import RootedFiles

/// Text from a page. It is in `text`, or in a file if it is too long.
package struct PageText: Codable, Sendable, Hashable {
    package let text: String?
    package let bytes: Int
    package let file: FileReference?

    init(_ text: String) { (self.text, bytes, file) = (text, text.utf8.count, nil) }
    init(_ file: FileReference) { (text, bytes, self.file) = (nil, Int(file.bytes), file) }
}

/// A screenshot that was taken.
package struct PagePicture: Codable, Sendable, Hashable {
    package let file: FileReference
    /// Device pixels.
    package let width: Int
    package let height: Int
    /// Whether the page is larger than the screenshot.
    package let cut: Bool
}

/// The output of `browser.visit.v1`.
package struct VisitOutput: EncodedOutput {
    package var finalURL: String
    /// The HTTP status; nil if there is none.
    package var status: Int?
    package var title: String
    package var text: PageText?
    package var html: PageText?
    package var links: [PageLink]?
    package var linksTotal: Int?
    package var timings: PageTimings?
    package var screenshot: PagePicture?
    package var pdf: FileReference?
    /// The value of the expression, as JSON.
    package var value: String?
    package var report = PageReport()
    package var durationMilliseconds: Int64 = 0

    enum CodingKeys: String, CodingKey {
        case status, title, text, html, links, timings, screenshot, pdf, report
        case finalURL = "final_url"
        case linksTotal = "links_total"
        case durationMilliseconds = "duration_ms"
    }

    static let schema = JSONSchema.object(
        [
            "final_url": .string(), "status": .integer(), "title": .string(), "text": .inferred(from: PageText.self),
            "html": .inferred(from: PageText.self), "links": .inferred(from: [PageLink].self),
            "links_total": .integer(),
            "timings": .inferred(from: PageTimings.self), "screenshot": .inferred(from: PagePicture.self),
            "pdf": .inferred(from: FileReference.self), "value": .any(), "report": .inferred(from: PageReport.self),
            "duration_ms": .integer(),
        ], required: ["final_url", "title", "report", "duration_ms"])

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(finalURL, forKey: .finalURL)
        try container.encodeIfPresent(status, forKey: .status)
        try container.encode(title, forKey: .title)
        try container.encodeIfPresent(text, forKey: .text)
        try container.encodeIfPresent(html, forKey: .html)
        try container.encodeIfPresent(links, forKey: .links)
        try container.encodeIfPresent(linksTotal, forKey: .linksTotal)
        try container.encodeIfPresent(timings, forKey: .timings)
        try container.encodeIfPresent(screenshot, forKey: .screenshot)
        try container.encodeIfPresent(pdf, forKey: .pdf)
        try container.encode(report, forKey: .report)
        try container.encode(durationMilliseconds, forKey: .durationMilliseconds)
    }

    package var json: String { Rendering.object(self, with: "value", value) }
}

/// Builds outputs that contain JSON which must not be changed.
enum Rendering {
    /// Encodes an object, and adds a member whose value is already JSON, unless it is nil.
    static func object(_ object: some Encodable, with member: String, _ value: String?) -> String {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        // Encoding cannot fail: outputs only have strings and finite numbers.
        guard let data = try? encoder.encode(object) else { preconditionFailure("an output that cannot be encoded") }
        let text = String(decoding: data, as: UTF8.self)
        return value.map { "\(text.dropLast())\(text == "{}" ? "" : ",")\"\(member)\":\($0)}" } ?? text
    }
}
