import FleetModel

/// The scripts that run in pages: `Page.js` with `Clicks.js` and `Actions.js`, and the expressions of jobs.
enum PageScript {
    /// Evaluates to an object with functions that read the page and wait for its elements.
    static let source =
        "Object.assign(\n\(EmbeddedText.Page_js),\n\(EmbeddedText.Clicks_js),\n\(EmbeddedText.Actions_js))"
    /// The name of the isolated world in which it runs.
    static let world = "gaia"

    /// Converts the value of the last expression, which the browser keeps as `$_`. See ``OpenPage/evaluate(_:in:)``.
    static let lastValue = "(\n\(EmbeddedText.Values_js))($_)"

    static let selectorBytesMax = 4 << 10
    static let expressionBytesMax = 256 << 10

    /// Checks only the length. Only the page can check the syntax.
    static func check(selector: String?, _ name: String) throws(InvalidParameters) {
        guard let selector else { return }
        guard (1...selectorBytesMax).contains(selector.utf8.count), selector.contains(where: { !$0.isWhitespace })
        else {
            throw InvalidParameters(
                "'\(name)' must be a CSS selector of 1 to \(selectorBytesMax) bytes, but has \(selector.utf8.count)")
        }
    }

    static func check(expression: String?, _ name: String) throws(InvalidParameters) {
        guard let expression else { return }
        guard (1...expressionBytesMax).contains(expression.utf8.count) else {
            throw InvalidParameters(
                "'\(name)' must have 1 to \(expressionBytesMax) bytes, but has \(expression.utf8.count)")
        }
    }
}
