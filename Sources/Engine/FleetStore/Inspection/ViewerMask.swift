import FleetModel
import JSONText

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Hides each value that looks like a credential, for people who can see a job without the grant `read`.
///
/// It changes only what such a person is shown, and never what is stored. It knows no secrets, and judges by names and shapes:
///
/// ```
///  json ──▶ a member, or a pair of name and value ──▶ SecretNames
///      └──▶ each other string ──▶ text ──▶ JSON in it ──▶ json
///                                     └──▶ URLs, forms, headers, options, tokens ──▶ SecretText
/// ```
package enum ViewerMask {
    static let hidden = "(hidden)"
    /// Deeper values are hidden whole, which bounds the time to copy them.
    private static let depthMax = 100
    /// The same for documents that are encoded in strings of each other.
    static let encodingsMax = 4

    /// If a text is cut or is not JSON, we cannot tell where its values are. If it may have a credential, only its valid start is shown.
    package static func json(_ json: String) -> String {
        let (masked, isValid, hasHidden) = scan(json, encodings: 0)
        if isValid { return masked }
        // A string that is cut was not decoded, so its colours are still in JSON's notation.
        let decoded = json.replacing("\\u001b", with: "\u{1B}").replacing("\\u001B", with: "\u{1B}")
        let plain = text(decoded)
        if masked.isEmpty { return plain == decoded ? json : plain }
        return hasHidden || plain != decoded ? masked + "…" : json
    }

    /// For an error message, a line of a log, or a note.
    package static func text(_ text: String) -> String { Self.text(text, encodings: 0) }

    static func text(_ text: String, encodings: Int) -> String {
        guard encodings < encodingsMax else { return hidden }
        if text.utf8.contains(0x1B) {
            // A terminal's escape sequences must not keep a secret from being recognised. One that moves the cursor can part two words.
            let parted = text.replacing(/\u{1B}\[[0-9;?]*[A-Za-ln-z]/.matchingSemantics(.unicodeScalar), with: " ")
            for variant in [parted, text] {
                let plain = TerminalText(variant).plain.replacing("\u{1B}", with: "?")
                let masked = Self.text(plain, encodings: encodings)
                if masked != plain { return masked }
            }
        }
        if let first = text.utf8.first(where: { $0 > 0x20 }), "{[\"".utf8.contains(first) {
            let (masked, isValid, hasHidden) = scan(text, encodings: encodings + 1)
            if isValid { return hasHidden ? masked : text }
            if hasHidden { return masked + "…" }
        }
        return SecretText.masking(text, encodings: encodings)
    }

    private static func scan(_ json: String, encodings: Int) -> (masked: String, isValid: Bool, hasHidden: Bool) {
        var (scanner, text) = (JSONScanner(Sink(encodings: encodings), depthMax: .max), json)
        let isValid = try? text.withUTF8 { bytes in
            _ = try scanner.feed(bytes)
            try scanner.finish()
            return true
        }
        var sink = scanner.sink
        while !sink.open.isEmpty { sink.close(isCut: true) }
        return (String(decoding: sink.output, as: UTF8.self), isValid == true, sink.hasHidden)
    }

    /// A member of an object, or an element of an array.
    private struct Item {
        /// Empty in an array.
        var name = ""
        /// The name as JSON, with its colon.
        var prefix: [UInt8] = []
        var json: [UInt8] = []
        /// Its value, if that is a string.
        var string: String?
        /// Whether it is an array with nothing but the names of credentials.
        var isListOfNames = false
    }

    private struct Container {
        let isObject: Bool
        var items: [Item] = []
        /// The member or element that is being read.
        var next = Item()
    }

    private struct Sink: JSONSink {
        struct Failure: Error {}

        let encodings: Int
        var output: [UInt8] = []
        var hasHidden = false
        var open: [Container] = []
        /// The name, string, number or word that is being read.
        var token: [UInt8]?
        /// How many values are open inside of one that is too deep, including itself.
        var skipped = 0

        var wantsText: Bool { true }
        var isSatisfied: Bool { false }
        static func failure(_ flaw: JSONFlaw) -> Failure { Failure() }

        mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(Failure) { token? += bytes }

        mutating func beginKey() { if skipped == 0 { token = [] } }

        mutating func endKey() {
            guard let key = token.take() else { return }
            let name = Self.value(of: key)
            let prefix = masking(name, key) + ":".utf8
            open[open.count - 1].next = Item(name: name, prefix: prefix)
        }

        mutating func beginValue(_ kind: JSONKind) {
            if skipped > 0 || open.count == depthMax {
                skipped += 1
            } else if kind == .object || kind == .array {
                open.append(Container(isObject: kind == .object))
            } else {
                token = []
            }
        }

        mutating func endValue(_ kind: JSONKind) throws(Failure) {
            if skipped > 0 {
                skipped -= 1
                if skipped == 0 { add(hide()) }
            } else if let token = token.take() {
                guard kind == .string else { return add(token) }
                let string = Self.value(of: token)
                add(masking(string, token), string: string)
            } else {
                close(isCut: false)
            }
        }

        /// Ends the innermost container. Only now do we know all of its names, and a name can come after its value.
        mutating func close(isCut: Bool) {
            let container = open.removeLast()
            let items = container.items
            let isListOfNames = !container.isObject && items.allSatisfy { $0.string.map(Self.isName) == true }
            let namesCredentials = isListOfNames && open.last?.next.name == "credentials"
            let hidesValue = container.isObject && (isCut || items.contains(where: Self.labelsSecret))
            var json = Array((container.isObject ? "{" : "[").utf8)
            for (index, item) in items.enumerated() {
                let isSecret =
                    container.isObject
                    ? isSecret(item) || hidesValue && SecretNames.values.contains(item.name.lowercased())
                    : !namesCredentials && index > 0 && Self.follows(items[index - 1], item)
                let isEmpty = ["null", "true", "false"].contains { item.json.elementsEqual($0.utf8) }
                if index > 0 { json += ",".utf8 }
                json += item.prefix
                json += isSecret && !isEmpty ? hide() : item.json
            }
            if !isCut { json += (container.isObject ? "}" : "]").utf8 }
            add(json, isListOfNames: isListOfNames)
        }

        private mutating func add(_ json: [UInt8], string: String? = nil, isListOfNames: Bool = false) {
            guard var item = open.last?.next else { return output = json }
            (item.json, item.string, item.isListOfNames) = (json, string, isListOfNames)
            open[open.count - 1].items.append(item)
            open[open.count - 1].next = Item()
        }

        private mutating func hide() -> [UInt8] {
            hasHidden = true
            return Array("\"\(hidden)\"".utf8)
        }

        /// A string keeps its spelling unless something in it is hidden.
        private mutating func masking(_ string: String, _ json: [UInt8]) -> [UInt8] {
            let shown = ViewerMask.text(string, encodings: encodings)
            if shown == string { return json }
            hasHidden = true
            return Array(JSONValue.string(shown).text().utf8)
        }

        private func isSecret(_ member: Item) -> Bool {
            // A job names the worker's credentials in these members, but not within the request that it sends.
            let namesCredentials =
                member.name == "credentials" && member.isListOfNames
                || member.name == "credential" && member.string.map(Self.isName) == true
            if namesCredentials, !open.contains(where: { ["json", "form", "headers"].contains($0.next.name) }) {
                return false
            }
            // The fleet's own events have the number of a session here. A cookie's session id is a long random text.
            if member.name == "session_id", Int64(String(decoding: member.json, as: UTF8.self)) != nil { return false }
            if SecretNames.isSecret(member.name) { return true }
            guard member.name.lowercased().hasSuffix("base64"),
                let bytes = member.string.flatMap({ Data(base64Encoded: $0) })
            else { return false }
            let text = String(decoding: bytes, as: UTF8.self)
            return ViewerMask.text(text, encodings: encodings + 1) != text
        }

        /// Whether a member says that the value beside it is a secret, as `"name": "password"` does. No selector tells us reliably
        /// which field a script types into, so all typed text counts.
        private static func labelsSecret(_ member: Item) -> Bool {
            guard let label = member.string else { return false }
            if member.name == "do" { return label == "type" }
            return SecretNames.labels.contains(member.name.lowercased()) && SecretNames.isMentioned(in: label)
        }

        /// Whether an element is a secret because of the one before it, as in `["Cookie", "…"]` and `["--password", "…"]`.
        private static func follows(_ previous: Item, _ element: Item) -> Bool {
            guard let name = previous.string, name.utf8.count <= 60, !name.contains(":"), !name.contains("=") else {
                return false
            }
            return SecretNames.isSecret(name)
                || SecretNames.userOptions.contains(name) && element.string?.contains(":") == true
        }

        private static func isName(_ text: String) -> Bool {
            SettingEntry.isName(text) && SecretText.masking(text, encodings: 0) == text
        }

        private static func value(of string: [UInt8]) -> String {
            String(decoding: JSONString.units(of: string[...]), as: UTF16.self)
        }
    }
}
