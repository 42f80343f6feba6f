/// JSON encoders can write the same text in several ways. A search in payloads looks for each of them.
enum JSONSpellings {
    /// Encoders differ in what they escape: Python writes ü as `\u00fc`, and PHP writes / as `\/`. The text can also be a piece of
    /// the document itself, as pages show it with a space after each name.
    ///
    /// - Returns: a list that can have repeats.
    static func of(_ text: String) -> [String] {
        var spellings: [String] = []
        for plain in [withoutSpacesAfterNames(text), text, quoted(text)] {
            for spelling in [plain, inASCII(plain)] { spellings += [spelling, withEscapedSlashes(spelling)] }
        }
        return spellings
    }

    private static func withoutSpacesAfterNames(_ text: String) -> String {
        let bytes = Array(text.utf8)
        let nameEnd = Array("\": ".utf8)
        let kept = bytes.indices.filter { !bytes[...$0].suffix(nameEnd.count).elementsEqual(nameEnd) }
        return String(decoding: kept.map { bytes[$0] }, as: UTF8.self)
    }

    /// The text as it is between the quotes of a JSON string.
    private static func quoted(_ text: String) -> String {
        let short: [Unicode.Scalar: String] = [
            "\"": #"\""#, "\\": #"\\"#, "\u{8}": #"\b"#, "\u{C}": #"\f"#, "\n": #"\n"#, "\r": #"\r"#, "\t": #"\t"#,
        ]
        return replacing(in: text) { short[$0] ?? ($0.value < 0x20 ? escaped($0) : nil) }
    }

    private static func inASCII(_ text: String) -> String { replacing(in: text) { $0.isASCII ? nil : escaped($0) } }

    private static func withEscapedSlashes(_ text: String) -> String {
        replacing(in: text) { $0 == "/" ? #"\/"# : nil }
    }

    private static func escaped(_ scalar: Unicode.Scalar) -> String {
        var text = ""
        for unit in scalar.utf16 {
            let digits = String(unit, radix: 16)
            text += "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
        }
        return text
    }

    /// Replaces each scalar for which `replacement` returns a text.
    private static func replacing(in text: String, _ replacement: (Unicode.Scalar) -> String?) -> String {
        text.unicodeScalars.map { replacement($0) ?? String($0) }.joined()
    }
}
