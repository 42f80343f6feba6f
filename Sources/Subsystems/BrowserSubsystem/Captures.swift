import FleetModel
import SubsystemKit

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
            description:
                "the file, as root:path; a JPEG if it ends with .jpg or .jpeg; when absent, a path derived from the job's key",
            format: JSONSchema.Mark.writePath.rawValue),
    ]

    var isJPEG: Bool { ["jpg", "jpeg"].contains(formatEnding(of: file)) }

    func validate(_ name: String) throws(InvalidParameters) {
        try ParameterCheck.path(file, "\(name).file")
        guard let ending = formatEnding(of: file), ending != "png", !isJPEG else { return }
        throw InvalidParameters("'\(name).file' ends with .\(ending), but a screenshot is a .png or a .jpg")
    }
}

/// The ending of a path in lower case, if it names a format for pictures or documents.
private func formatEnding(of path: String?) -> String? {
    ["png", "jpg", "jpeg", "webp", "gif", "bmp", "tif", "tiff", "avif", "heic", "svg", "pdf", "html"].first {
        path?.lowercased().hasSuffix(".\($0)") == true
    }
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

    /// `a4` when absent. Without this and `landscape`, a size in the page's own style sheet (`@page`) has priority.
    package var paper: Paper?
    package var landscape: Bool?
    /// Whether to print background colours and images; true when absent.
    package var background: Bool?
    /// The file, as `root:path`; when absent, a path derived from the job's key.
    package var file: String?

    static let members: [String: JSONSchema] = [
        "paper": .string(
            description: "when this and landscape are absent, the page's own size, or else a4",
            values: Paper.allCases.map(\.rawValue)),
        "landscape": .boolean(),
        "background": .boolean(description: "print background colours and images; true when absent"),
        "file": .string(
            description: "the file, as root:path; when absent, a path derived from the job's key",
            format: JSONSchema.Mark.writePath.rawValue),
    ]

    func validate(_ name: String) throws(InvalidParameters) {
        try ParameterCheck.path(file, "\(name).file")
        guard let ending = formatEnding(of: file), ending != "pdf" else { return }
        throw InvalidParameters("'\(name).file' ends with .\(ending), but gets a PDF; let it end with .pdf")
    }
}
