import FleetModel
import RootedFiles

/// The result of a step.
struct StepOutcome: Codable, Sendable {
    let kind: ScriptStep.Kind
    var milliseconds: Int64 = 0
    /// For `goto`: the page's URL after all redirects, and its status.
    var url: String?
    var status: Int?
    /// For `select`: the values of the selected options.
    var values: [String]?
    var picture: PagePicture?
    var pdf: FileReference?
    /// For `evaluate`: the value of the expression.
    var value: RawJSON?

    enum CodingKeys: String, CodingKey {
        case kind = "do"
        case milliseconds = "ms"
        case picture = "screenshot"
        case url, status, values, pdf, value
    }
}

/// The output of `browser.script.v1`.
struct ScriptOutput: Codable, Sendable {
    var finalURL: String
    var title: String
    var report = PageReport()
    var durationMilliseconds: Int64 = 0
    var steps: [StepOutcome]

    enum CodingKeys: String, CodingKey {
        case title, report, steps
        case finalURL = "final_url"
        case durationMilliseconds = "duration_ms"
    }
}
