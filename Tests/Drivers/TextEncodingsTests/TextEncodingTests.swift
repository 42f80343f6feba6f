import Testing
import TextEncodings

@Suite("Text encodings")
struct TextEncodingTests {
    private func named(_ name: String) throws -> TextEncoding { try #require(TextEncoding(named: name)) }

    /// The bytes are those of Python's codecs.
    static let examples: [(name: String, text: String, bytes: [UInt8])] = [
        ("Latin1", "é\u{80}", [0xE9, 0x80]), ("CP1252", "€é", [0x80, 0xE9]), ("cp850", "ü", [0x81]),
        ("KOI8-R", "я", [0xD1]), ("Shift_JIS", "表\\", [0x95, 0x5C, 0x5C]), ("gb2312", "中", [0xD6, 0xD0]),
        ("gb18030", "😀", [0x94, 0x39, 0xFC, 0x36]), ("utf-16be", "a😀", [0, 0x61, 0xD8, 0x3D, 0xDE, 0]),
        ("utf-16", "a", [0xFF, 0xFE, 0x61, 0]), ("utf8", "é", [0xC3, 0xA9]),
    ]

    @Test("It decodes and encodes", arguments: examples)
    func example(name: String, text: String, bytes: [UInt8]) throws {
        #expect(try named(name).decode(bytes) == text)
        #expect(try named(name).encode(text) == bytes)
    }

    @Test("This machine has every encoding, and each keeps ASCII", arguments: TextEncoding.names)
    func ascii(name: String) throws {
        let text = String(decoding: 0...127, as: UTF8.self)
        #expect(try named(name).decode(named(name).encode(text)) == text)
        #expect(try named(name).decode([]) == "")
    }

    @Test(
        "Other names are unknown", arguments: ["", "cp", "utf-7", "iso-2022-jp", "latin1//TRANSLIT", "utf-8//IGNORE"])
    func unknown(name: String) { #expect(TextEncoding(named: name) == nil) }

    @Test("An error names the first invalid byte")
    func invalid() throws {
        let cases: [(name: String, bytes: [UInt8], offset: Int)] = [
            ("utf-8", [0xC3, 0xA9, 0xE9, 0x20], 2), ("utf-8", [0x61, 0xC3], 1),
            ("windows-1252", [0x80, 0xE9, 0x81], 2),
            ("us-ascii", [0x80], 0), ("shift_jis", [0x95, 0x5C, 0x95], 2),
            ("utf-16", [0xFF, 0xFE, 0x61, 0, 0x3D, 0xD8, 0x61, 0], 4), ("utf-16le", [0x61, 0, 0x61], 2),
        ]
        for (name, bytes, offset) in cases {
            let encoding = try named(name)
            #expect(#expect(throws: TextError.self) { try encoding.decode(bytes) }?.offset == offset, "\(name)")
        }
    }

    @Test("A character that is cut off is left for the next part", arguments: ["utf-8", "utf-16le", "gb18030"])
    func cut(name: String) throws {
        let bytes = try named(name).encode("a😀")
        for missing in 1...3 { #expect(try named(name).decode(bytes.dropLast(missing), isWhole: false) == "a") }
    }

    @Test("A byte order mark is not text, and must not name another encoding")
    func marks() throws {
        #expect(try TextEncoding.utf8.decode([0xEF, 0xBB, 0xBF, 0x61]) == "a")
        #expect(try named("utf-16").decode([0xFE, 0xFF, 0, 0x61]) == "a")
        let cases: [(String, [UInt8])] = [
            ("latin1", [0xEF, 0xBB, 0xBF]), ("utf-16le", [0xFE, 0xFF]), ("utf-8", [0xFF, 0xFE]), ("utf-16", [0x61, 0]),
        ]
        for (name, bytes) in cases {
            let encoding = try named(name)
            #expect(throws: TextError.self) { try encoding.decode(bytes) }
        }
    }

    @Test("A character that the encoding lacks is neither dropped nor replaced")
    func lacking() throws {
        for (name, text, code) in [("latin1", "é€", "20AC"), ("sjis", "a¥", "00A5"), ("ascii", "a\u{E0041}b", "E0041")]
        {
            let encoding = try named(name)
            let error = #expect(throws: TextError.self) { try encoding.encode(text) }
            #expect(error?.description.contains("U+\(code)") == true, "\(name)")
        }
    }
}
