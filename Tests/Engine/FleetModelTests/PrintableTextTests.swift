import FleetModel
import Foundation
import Testing

@Suite("Printable text")
struct PrintableTextTests {
    @Test(
        "Control characters are escaped, other text is not changed",
        arguments: [
            ("plain", "plain"), ("Grüße, 世界 👩‍👩‍👧 e\u{301} العربية", "Grüße, 世界 👩‍👩‍👧 e\u{301} العربية"),
            ("\u{1B}[31m", "\\u001b[31m"), ("a\nb\r\nc\td", "a\\nb\\r\\nc\\td"), ("\u{0}\u{7F}", "\\u0000\\u007f"),
            // Some terminals treat U+009B as ESC [.
            ("\u{85}\u{9B}2J\u{A0}", "\\u0085\\u009b2J\u{A0}"), ("\u{2028}\u{2029}", "\\u2028\\u2029"),
            ("\u{202E}\u{2066}\u{200F}\u{61C}", "\\u202e\\u2066\\u200f\\u061c"), ("C:\\new", "C:\\new"),
        ])
    func escapes(_ text: String, _ expected: String) {
        #expect(PrintableText(text).description == expected)
        #expect(PrintableText.escaped(text) == expected)
    }

    @Test(
        "A duration is rounded in every kind of text",
        arguments: [
            (0, "0 s"), (0.0204, "20 ms"), (0.25, "250 ms"), (0.8883014569999998, "0.9 s"), (0.96, "1 s"),
            (-4.52, "-4.5 s"),
            (9.97, "10 s"), (99.4, "99 s"), (150, "2 min 30 s"), (3_599.7, "1 h"), (5_400, "1 h 30 min"),
            (187_200, "2 d 4 h"),
        ] as [(Double, String)])
    func durations(_ seconds: Double, _ expected: String) {
        let duration = Duration.seconds(seconds)
        #expect("\(duration)" == expected)
        #expect(("\(duration)" as PrintableText).description == expected)
    }

    @Test("Interpolated values cannot start a new line, but literals can")
    func interpolation() {
        let value = "a\nb"
        let inner: PrintableText = "1\n\(value)"
        let text: PrintableText = "x: \(value)\ny: \(inner)" + "\n\(7)"
        #expect(text.description == "x: a\\nb\ny: 1\na\\nb\n7")
        #expect([inner, "2"].joined(separator: "\n").description == "1\na\\nb\n2")
        #expect(PrintableText(lines: "a\nb\u{1B}").description == "a\nb\\u001b")
    }

    @Test("JSON stays valid and keeps its meaning")
    func json() throws {
        let value = ["k\u{9B}": "a\u{7F}\u{202E}\n\u{1B}ü"]
        let encoder = JSONEncoder()
        encoder.outputFormatting = .prettyPrinted
        let document = "\t" + String(decoding: try encoder.encode(value), as: UTF8.self) + "\r\n"
        let text = PrintableText(json: document).description
        #expect(text.contains("\\u009b") && text.contains("\\u007f") && text.contains("ü"))
        #expect(!text.unicodeScalars.contains { $0.properties.generalCategory == .control && $0 != "\n" })
        #expect(try JSONDecoder().decode([String: String].self, from: Data(text.utf8)) == value)
    }
}

@Suite("Misspelt names")
struct ClosestNameTests {
    @Test(
        "The most similar name is suggested",
        arguments: [
            ("GAIA_WORKER_DRAIN", "GAIA_WORKER_DRAIN_MS"), ("gaia_log_levle", "GAIA_LOG_LEVEL"), ("GAIA_SHELL", nil),
            ("x", nil),
        ] as [(String, String?)])
    func closest(_ name: String, _ expected: String?) {
        #expect(["GAIA_LOG_LEVEL", "GAIA_LOG_FORMAT", "GAIA_WORKER_DRAIN_MS"].closest(to: name) == expected)
    }
}
