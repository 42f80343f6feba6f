import FleetModel
import Testing

@Suite("Text that was written for a terminal")
struct TerminalTextTests {
    @Test(
        "Colours and emphasis stay, and all other sequences go",
        arguments: [
            ("^[1;31mFAILED^[0m a", "^[1;31mFAILED^[0m a"), ("^[92mok^[m", "^[32mok^[0m"),
            ("^[31ma^[39mb", "^[31ma^[0mb"),
            ("^[38;5;196ma^[38;2;0;200;10;1mb", "^[31ma^[0m^[1;32mb^[0m"), ("^[38:2::0:0:255ma", "^[34ma^[0m"),
            ("^[48;5;1;4ma", "^[4ma^[0m"), ("^[8mhidden^[2K^[1A^[?25l^(B", "hidden"), ("^]0;title\u{7}a", "a"),
            (#"^]8;;https://example.org^\link^]8;;^\"#, "link"),
            ("^[38m^[38;5m^[38;5;999m^[99999999999999999999ma", "a"),
            ("a^[31", #"a\u001b[31"#), ("^]0;a\nb", #"\u001b]0;a\nb"#), ("^", #"\u001b"#),
        ])
    func sequences(given: String, shown: String) {
        let text = TerminalText(given.replacing("^", with: "\u{1B}"))
        #expect(text.printable(hasColours: true).description == shown.replacing("^", with: "\u{1B}"))
        #expect(!text.printable(hasColours: false).description.utf8.contains(0x1B))
    }

    @Test("A colour goes on in the next line")
    func lines() {
        let lines = TerminalText("a\u{1B}[31mb\nc\td\ne").lines(atMost: 2)
        #expect(lines.map(\.plain) == ["ab", "c    d\ne"] && lines[1].runs.map(\.style.colour) == [.red])
        #expect(TerminalText("10%\r50%\r\ndone").lines().map(\.plain) == ["10%", "50%", "done"])
    }
}
