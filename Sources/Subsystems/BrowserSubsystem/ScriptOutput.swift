import FleetModel
import RootedFiles

/// The result of a step.
struct StepOutcome: Encodable, Sendable {
    let kind: ScriptStep.Kind
    var milliseconds: Int64 = 0
    /// For `goto`: the page's URL after all redirects, and its status.
    var url: String?
    var status: Int?
    /// For `select`: the values of the selected options.
    var values: [String]?
    var picture: PagePicture?
    var pdf: FileReference?
    /// For `evaluate`: the value of the expression, as JSON.
    var value: String?

    init(_ kind: ScriptStep.Kind) { self.kind = kind }

    enum CodingKeys: String, CodingKey {
        case kind = "do"
        case milliseconds = "ms"
        case picture = "screenshot"
        case url, status, values, pdf
    }

    static let schema = JSONSchema.object(
        [
            "do": .inferred(from: ScriptStep.Kind.self), "ms": .integer(), "url": .string(), "status": .integer(),
            "values": .array(of: .string()), "screenshot": .inferred(from: PagePicture.self),
            "pdf": .inferred(from: FileReference.self), "value": .any(),
        ], required: ["do", "ms"])

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(kind, forKey: .kind)
        try container.encode(milliseconds, forKey: .milliseconds)
        try container.encodeIfPresent(url, forKey: .url)
        try container.encodeIfPresent(status, forKey: .status)
        try container.encodeIfPresent(values, forKey: .values)
        try container.encodeIfPresent(picture, forKey: .picture)
        try container.encodeIfPresent(pdf, forKey: .pdf)
    }
}

/// The output of `browser.script.v1`: an object with these members. Each entry of `steps` has `do`, `ms` and the step's result.
package struct ScriptOutput: EncodedOutput {
    var finalURL: String
    var title: String
    var report = PageReport()
    var durationMilliseconds: Int64 = 0
    var steps: [StepOutcome]

    enum CodingKeys: String, CodingKey {
        case title, report
        case finalURL = "final_url"
        case durationMilliseconds = "duration_ms"
    }

    static let schema = JSONSchema.object(
        [
            "final_url": .string(), "title": .string(), "report": .inferred(from: PageReport.self),
            "duration_ms": .integer(), "steps": .array(of: StepOutcome.schema),
        ], required: ["final_url", "title", "report", "duration_ms", "steps"])

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(finalURL, forKey: .finalURL)
        try container.encode(title, forKey: .title)
        try container.encode(report, forKey: .report)
        try container.encode(durationMilliseconds, forKey: .durationMilliseconds)
    }

    package var json: String {
        let steps = steps.map { Rendering.object($0, with: "value", $0.value) }
        return Rendering.object(self, with: "steps", "[\(steps.joined(separator: ","))]")
    }
}
