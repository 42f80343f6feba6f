import FleetModel

/// The options of a screenshot.
package struct ScreenshotOptions: Codable, Sendable, Hashable {
    /// Whether to capture the whole page instead of the viewport. A page that is larger than ``heightMax`` is cut, and the output
    /// says so.
    package var fullPage: Bool?
    /// The file, as `root:path`; when absent, a path derived from the job's key.
    package var file: String?

    enum CodingKeys: String, CodingKey {
        case file
        case fullPage = "full_page"
    }

    /// The maximum height and width in device pixels. Chromium cannot draw more in one piece.
    static let heightMax = 16_384

    static let members: [String: JSONSchema] = [
        "full_page": .boolean(
            description: "capture the whole page, up to \(heightMax) pixels, instead of the viewport"),
        "file": .string(
            description: "the file, as root:path; when absent, a path derived from the job's key",
            format: JSONSchema.Mark.writePath.rawValue),
    ]
}

/// The options of a PDF.
package struct PDFOptions: Codable, Sendable, Hashable {
    package enum Paper: String, Codable, Sendable, CaseIterable {
        case a3, a4, a5, letter, legal

        /// In inches, in portrait format.
        var size: (width: Double, height: Double) {
            switch self {
            case .a3: (11.7, 16.54)
            case .a4: (8.27, 11.7)
            case .a5: (5.83, 8.27)
            case .letter: (8.5, 11)
            case .legal: (8.5, 14)
            }
        }
    }

    /// `a4` when absent. A size in the page's own style sheet (`@page`) has priority.
    package var paper: Paper?
    package var landscape: Bool?
    /// Whether to print background colours and images; true when absent.
    package var background: Bool?
    /// The file, as `root:path`; when absent, a path derived from the job's key.
    package var file: String?

    static let members: [String: JSONSchema] = [
        "paper": .string(description: "a4 when absent", values: Paper.allCases.map(\.rawValue)),
        "landscape": .boolean(),
        "background": .boolean(description: "print background colours and images; true when absent"),
        "file": .string(
            description: "the file, as root:path; when absent, a path derived from the job's key",
            format: JSONSchema.Mark.writePath.rawValue),
    ]
}
