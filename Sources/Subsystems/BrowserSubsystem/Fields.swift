import FleetModel

/// Fills in the fields of a page, and checks that they have what the step asked for.
///
/// No error repeats typed text or the content of a field, because these can be secrets.
extension OpenPage {
    /// How long a page can take to show a change.
    private var updateTime: JSONValue {
        .number(Double(deadline.half(atMost: .seconds(2)).milliseconds))
    }

    // MARK: Typing

    /// What a step `type` enters.
    struct Typing: Sendable {
        let selector: String
        let text: String
        let clears: Bool
        /// What the field must have afterwards, if the page changes the text.
        let expected: String?
        let isVerified: Bool
        /// Whether the whole text is inserted at once, without keys.
        let pastes: Bool

        /// Tab and Enter can move the focus or send the form, so each text between them is checked on its own.
        var pieces: [(text: String, key: Character?)] {
            if pastes { return [(text, nil)] }
            var pieces: [(text: String, key: Character?)] = [("", nil)]
            for character in text {
                if ["\t", "\n", "\r\n"].contains(character) {
                    pieces[pieces.count - 1].key = character
                    pieces.append(("", nil))
                } else {
                    pieces[pieces.count - 1].text.append(character)
                }
            }
            return pieces
        }
    }

    /// An answer of `Actions.js` about a field.
    private struct Field: Decodable {
        var takesValue: Bool?
        var isSet: Bool?
        var why: String?
        var detail: String?
    }

    /// Checks what can be known before the step has any effect.
    ///
    /// - Returns: whether the field gets its value at once, as a date does.
    func prepare(_ typing: Typing, in frame: Frame) async throws -> Bool {
        let arguments: [JSONValue] = [.string(typing.selector), .string(typing.pieces[0].text)]
        let field = try await call("prepareTyping", arguments, in: frame, as: Field.self)
        // A mask can make a text shorter.
        let isCertain =
            field.takesValue == true || typing.isVerified && (field.why != "maxlength" || typing.expected == nil)
        if isCertain { try refuse(field, typing) }
        return field.takesValue == true
    }

    /// - Parameter point: where to click first; nil for a field that gets its value at once, because a click would open its picker.
    func enter(_ typing: Typing, at point: Point?, in frame: Frame) async throws {
        if let point { try await click(typing.selector, at: point, in: frame) }
        let start = try await call("startTyping", [.bool(point == nil)], in: frame, as: Field.self, isRepeatable: false)
        if typing.isVerified { try refuse(start, typing) }
        if typing.clears, point != nil, try await call("selectAll", [], in: frame, as: Bool.self, isRepeatable: false),
            let delete = KeyStroke("Delete")
        {
            try await press(delete)
        }
        let pieces = typing.pieces
        let last = pieces.lastIndex { !$0.text.isEmpty } ?? 0
        // The last text is checked before the line breaks that follow it.
        var expected = typing.expected
        for piece in pieces[last...] where piece.key?.isNewline == true && expected?.last?.isNewline == true {
            expected?.removeLast()
        }
        var isNextLine = false
        for (index, piece) in pieces.enumerated() {
            let exact = (index == last ? expected : nil) ?? (index == 0 && typing.clears ? piece.text : nil)
            // `expect` has all lines, as the page has reformatted them.
            let isCheckedLater = expected != nil && index < last && piece.key?.isNewline == true
            if !piece.text.isEmpty || exact != nil {
                try await enter(piece.text, typing, isNextLine: isNextLine && expected == nil, in: frame)
                if typing.isVerified, !isCheckedLater { try await verifyText(exact, typing, in: frame) }
                isNextLine = true
            }
            if let key = piece.key { try await type(key) }
            if piece.key == "\t" { isNextLine = false }
        }
    }

    /// - Parameter isNextLine: whether only Enter was pressed since the last text.
    private func enter(_ text: String, _ typing: Typing, isNextLine: Bool, in frame: Frame) async throws {
        let documents = watch.page.documents
        let field = try await call(
            "beginText", [.string(text), .bool(typing.isVerified), .bool(isNextLine)], in: frame, as: Field.self,
            isRepeatable: false)
        try refuse(field, typing)
        if field.isSet == true || text.isEmpty { return }
        if typing.pastes {
            let hasStart = try await call(
                "insertStart", [.string(String(text.dropLast()))], in: frame, as: Bool.self, isRepeatable: false)
            return try await send("Input.insertText", ["text": hasStart ? String(text.suffix(1)) : text])
        }
        for character in text {
            if typing.isVerified, watch.page.documents != documents { try refuse(Field(why: "changed"), typing) }
            try await type(character)
        }
    }

    /// - Parameter exact: the whole content that the field must have; nil if the text was added to what it had.
    private func verifyText(_ exact: String?, _ typing: Typing, in frame: Frame) async throws {
        // If the document is gone, the page has taken the text. Some do that at the last digit of a code.
        guard
            let end = try await callOnce(
                "endText", [exact.map { .string($0) } ?? .null, updateTime], in: frame, as: Field.self)
        else { return }
        try refuse(end, typing)
    }

    private func type(_ character: Character) async throws {
        if let stroke = KeyStroke(typing: character) { return try await press(stroke) }
        try await send("Input.insertText", ["text": String(character)])
    }

    private func refuse(_ field: Field, _ typing: Typing) throws(JobFailure) {
        guard let why = field.why else { return }
        let detail = field.detail ?? ""
        let words =
            switch why {
            case "select": "is a <select>; use the step select"
            case "checkbox": "is a checkbox or a radio button; use the step check"
            case "file": "is a file input; use the step upload"
            case "readonly": "is read-only"
            case "maxlength": "takes at most \(detail) characters"
            case "format":
                "is an input of the type \(detail); write \(Self.formats[detail] ?? "a number that it allows")"
            case "focus": "does not take the focus, so the text would go to \(detail)"
            case "changed": "was replaced by another page before it had the text"
            case "other":
                "leaves the focus on \(detail), which is no text field; to send the keys anyway, set 'verify' to false"
            case _ where typing.expected != nil:
                "does not have the text of 'expect', but another one of \(detail) characters"
            default:
                "does not have the typed text, but another one of \(detail) characters; "
                    + "if the page reformats it, give the result in 'expect'"
                    + (typing.pastes ? "" : ". If an editor reacts to the keys, set 'paste' to true")
            }
        throw JobFailure(.permanent, code: "browser.not-typed", message: "'\(typing.selector.prefix(80))' \(words)")
    }

    private static let formats = [
        "date": "YYYY-MM-DD", "time": "HH:MM", "datetime-local": "YYYY-MM-DDTHH:MM", "month": "YYYY-MM",
        "week": "YYYY-Www", "color": "#RRGGBB",
    ]

    // MARK: Selects and checkboxes

    private struct Choice: Decodable {
        var values: [String]?
        var why: String?
        var missing: String?
        var note: String?
    }

    /// - Returns: the values of the selected options, and a note for ``verifyChoice(_:in:in:)``.
    func choose(_ values: [String], in selector: String, in frame: Frame) async throws -> (
        values: [String], note: String
    ) {
        let choice = try await call(
            "choose", [.string(selector), .array(values.map { .string($0) })], in: frame, as: Choice.self,
            isRepeatable: false)
        if let values = choice.values, let note = choice.note { return (values, note) }
        let words =
            switch choice.why {
            case "no-select": "is not a <select>"
            case "not-multiple": "needs exactly one option"
            default: "has no option '\(choice.missing?.prefix(80) ?? "")', or it is disabled"
            }
        throw JobFailure(.permanent, code: "browser.no-option", message: "'\(selector.prefix(80))' \(words)")
    }

    private struct Checkbox: Decodable {
        var isChecked: Bool?
        var isRadio: Bool?
        var note: String?
    }

    /// - Returns: a note for ``verifyChoice(_:in:in:)``; nil if the checkbox has this state, and so needs no click.
    func prepareCheck(_ selector: String, toBe wanted: Bool, in frame: Frame) async throws -> String? {
        try await wait(for: selector, .attached, in: frame)
        let box = try await call("prepareCheck", [.string(selector), .bool(wanted)], in: frame, as: Checkbox.self)
        if box.isChecked == wanted { return nil }
        if box.isChecked != nil, wanted || box.isRadio != true { return box.note }
        let words =
            box.isChecked == nil
            ? "is no checkbox, radio button or label of one" : "is a radio button; check another one of its group"
        throw JobFailure(.permanent, code: "browser.no-option", message: "'\(selector.prefix(80))' \(words)")
    }

    /// Call it when the page that a choice has opened is loaded, because that page can show the element again.
    func verifyChoice(_ note: String, in selector: String, in frame: Frame) async throws {
        do {
            if try await call("keepsChoice", [.string(note), updateTime], in: frame, as: Bool.self) { return }
        } catch let failure as JobFailure where failure == BrowserFailure.frameGone {
            return
        }
        throw JobFailure(
            .permanent, code: "browser.not-chosen",
            message: "the page has undone the change of '\(selector.prefix(80))'; if it should, set 'verify' to false")
    }

    // MARK: Reading

    private struct Reading: Decodable {
        var text: String?
        var isChecked: Bool?
        var values: [String]?
        var isFrame: Bool?
    }

    /// The text of an element, the value of a field, whether a box is checked, or the values of a multiple select.
    func read(_ selector: String, in frame: Frame) async throws -> JSONValue {
        try await wait(for: selector, .attached, in: frame)
        let reading = try await call("read", [.string(selector)], in: frame, as: Reading.self)
        if let text = reading.text { return .string(text) }
        if let isChecked = reading.isChecked { return .bool(isChecked) }
        if let values = reading.values { return .array(values.map { .string($0) }) }
        if reading.isFrame == true {
            throw JobFailure(
                .permanent, code: "browser.no-frame",
                message: "'\(selector.prefix(80))' is an iframe; give it as 'frame', with the selector body")
        }
        throw JobFailure(
            .transient, code: "browser.no-element", message: "'\(selector.prefix(80))' is gone, or is a password field")
    }
}
