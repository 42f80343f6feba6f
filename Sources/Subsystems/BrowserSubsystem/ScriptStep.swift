import FleetModel
import Outbound
import SubsystemKit

/// One step of a script: `{"do": "click", "selector": "#send"}`.
package struct ScriptStep: Codable, Sendable, Hashable {
    package enum Action: Sendable, Hashable {
        /// Opens a page.
        case goto(url: String, until: VisitParameters.WaitCondition, selector: String?)
        /// Clicks the element; `count` 2 is a double click.
        case click(selector: String, count: Int)
        /// Clicks the element and types, key by key; a line break is Enter.
        case type(selector: String, text: String, clear: Bool)
        /// Replaces the content of a password field with a credential of the worker.
        case typePassword(selector: String, credential: String)
        /// Presses a key, or a combination such as `Control+A`, in the given element or the focused one.
        case press(key: String, selector: String?)
        /// Selects options of a `<select>`, by value or by text.
        case select(selector: String, values: [String])
        /// Gives a checkbox or a radio button this state, with a click if it needs one.
        case check(selector: String, isChecked: Bool)
        /// Gives files under a root to a file input, or to the file chooser that a click on the element opens.
        case upload(selector: String, files: [String])
        /// Returns the text of an element, or the value of a field.
        case read(selector: String)
        /// Closes a tab that an earlier step has followed, and returns to the tab before it.
        case closeTab
        /// Scrolls the element into view.
        case scroll(selector: String)
        case wait(Wait)
        /// Evaluates JavaScript in the page.
        case evaluate(expression: String)
        case screenshot(ScreenshotOptions)
        case pdf(PDFOptions)
    }

    package enum Wait: Sendable, Hashable {
        case selector(String, ElementState)
        /// Until the page shows this text.
        case text(String)
        case milliseconds(Int)
    }

    /// The state of an element to wait for.
    package enum ElementState: String, Codable, Sendable, CaseIterable {
        /// It has a size and is not hidden.
        case visible
        /// It is in the document.
        case attached
        /// It does not exist or is not visible.
        case hidden
    }

    package var action: Action
    /// The step runs in the `<iframe>` with this CSS selector, or else in the page itself.
    package var frame: String?
    /// `step_timeout_ms` of the script when absent.
    package var timeoutMilliseconds: Int?
    /// Set if the step must start a download.
    package var download: DownloadOptions?
    /// Whether the step must open a new tab. The script continues there.
    package var followsNewTab = false
    /// For `type`: what the field must have afterwards, if the page reformats the text.
    package var expected: String?
    /// For `type`, `select` and `check`: whether to check that the field keeps its new content.
    package var isVerified = true
    /// For `type`: whether to insert the whole text at once, without keys.
    package var pastes = false

    static let textBytesMax = 10_000
    static let pastedBytesMax = 512 << 10
    static let valuesMax = 1_000
    static let uploadsMax = 100
    static let waitMillisecondsMax = 600_000

    func validate(_ name: String) throws(InvalidParameters) {
        try PageScript.check(selector: frame, "\(name).frame")
        try ParameterCheck.range(timeoutMilliseconds, "\(name).timeout_ms", 1...ScriptParameters.timeoutMillisecondsMax)
        for selector in action.selectors { try PageScript.check(selector: selector, "\(name).selector") }
        try ParameterCheck.path(download?.file, "\(name).download.file")
        try ParameterCheck.size(expected?.utf8.count, "bytes", "\(name).expect", atMost: Self.pastedBytesMax)
        if expected != nil, !isVerified {
            throw InvalidParameters("'\(name).expect' has no effect if 'verify' is false; remove one of them")
        }
        switch action {
        case .goto(let url, let until, let selector):
            try PageURL.check(url, "\(name).url")
            if frame != nil { throw InvalidParameters("'\(name).frame' has no effect on a goto; remove it") }
            if (until == .selector) != (selector != nil) {
                throw InvalidParameters("'\(name)' needs both 'selector' and 'wait_until': 'selector', or neither")
            }
        case .click(_, let count): try ParameterCheck.range(count, "\(name).count", 1...3)
        case .type(_, let text, _):
            try ParameterCheck.size(text.utf8.count, "bytes", "\(name).text", atMost: Self.pastedBytesMax)
            if !pastes, text.utf8.count > Self.textBytesMax {
                throw InvalidParameters(
                    "'\(name).text' has more than \(Self.textBytesMax) bytes, too many to type key by key; add 'paste': true"
                )
            }
        case .typePassword(_, let credential): try CredentialStore.check([credential], "\(name).credential")
        case .press(let key, _):
            if KeyStroke(key) == nil {
                throw InvalidParameters(
                    "'\(name).key' is '\(key.prefix(40))'; use a character, or a name such as Enter, ArrowDown or Control+A"
                )
            }
            if KeyStroke(key)?.pastes == true {
                throw InvalidParameters(
                    "'\(name).key' would paste from a clipboard that all jobs of a browser share; "
                        + "use the step type with 'paste': true")
            }
        case .select(_, let values):
            try ParameterCheck.size(values.count, "members", "\(name).values", atMost: Self.valuesMax)
        case .upload(_, let files):
            guard (1...Self.uploadsMax).contains(files.count) else {
                throw InvalidParameters("'\(name).files' must have 1 to \(Self.uploadsMax) members")
            }
            for file in files { try ParameterCheck.path(file, "\(name).files") }
        case .check, .read, .closeTab, .scroll, .wait(.selector): break
        case .wait(.text(let text)):
            if text.isEmpty || text.utf8.count > Self.textBytesMax {
                throw InvalidParameters("'\(name).text' must have 1 to \(Self.textBytesMax) bytes")
            }
        case .wait(.milliseconds(let milliseconds)):
            try ParameterCheck.range(milliseconds, "\(name).ms", 0...Self.waitMillisecondsMax)
        case .evaluate(let expression): try PageScript.check(expression: expression, "\(name).expression")
        case .screenshot(let capture):
            try capture.validate(name)
            if frame != nil, capture.fullPage == true {
                throw InvalidParameters("'\(name).full_page' has no effect with 'frame'; remove one of them")
            }
        case .pdf(let capture): try capture.validate(name)
        }
    }

    /// The time that the step's text adds to the default time limits.
    var typingTime: Duration {
        guard case .type(_, let text, _) = action else { return .zero }
        // An editor makes an element of each line that is pasted.
        return .milliseconds(50) * (pastes ? text.count(where: \.isNewline) : text.count)
    }
}

extension ScriptStep.Action {
    /// Whether the step can change something outside of the browser. Opening a page does not count, as in a visit.
    var mayHaveEffect: Bool {
        switch self {
        case .click, .type, .typePassword, .press, .select, .check, .upload, .evaluate: true
        case .goto, .read, .closeTab, .scroll, .wait, .screenshot, .pdf: false
        }
    }

    var selectors: [String] {
        switch self {
        case .goto(_, _, let selector), .press(_, let selector): selector.map { [$0] } ?? []
        case .click(let selector, _), .type(let selector, _, _), .typePassword(let selector, _),
            .select(let selector, _), .check(let selector, _), .upload(let selector, _), .read(let selector),
            .scroll(let selector), .wait(.selector(let selector, _)):
            [selector]
        case .wait, .closeTab, .evaluate, .screenshot, .pdf: []
        }
    }

    /// The file to write, if the parameters name one.
    var file: String? {
        switch self {
        case .screenshot(let capture): capture.file
        case .pdf(let capture): capture.file
        default: nil
        }
    }

    /// Describes the step for people. Typed text is left out, because it can be a secret.
    var words: String {
        switch self {
        case .goto(let url, _, _): "goto \(url.prefix { $0 != "?" && $0 != "#" }.prefix(120))"
        case .wait(.text(let text)): "wait for '\(text.prefix(60))'"
        case .wait(.milliseconds(let milliseconds)): "wait \(milliseconds) ms"
        case .press(let key, let selector):
            key.count > 1 ? "press \(key)" + (selector.map { " at \($0.prefix(80))" } ?? "") : "press a key"
        default: ([kind.rawValue] + selectors.map { String($0.prefix(80)) }).joined(separator: " ")
        }
    }
}
