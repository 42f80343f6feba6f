import FleetModel
import Testing

@Suite("Canonical JSON")
struct CanonicalJSONTests {
    @Test("Members are sorted by name at every level")
    func order() {
        #expect(canonical(#"{"b":1,"a":{"d":2,"c":[{"z":0,"y":1}]}}"#) == #"{"a":{"c":[{"y":1,"z":0}],"d":2},"b":1}"#)
        #expect(canonical(#"{"b":1,"B":2,"é":3,"":4}"#) == #"{"":4,"B":2,"b":1,"é":3}"#)
        #expect(canonical(#"{"a":1,"a b":2,"a!":3,"a.":4}"#) == canonical(#"{"a.":4,"a!":3,"a":1,"a b":2}"#))
    }

    @Test("Space between tokens is removed, space in strings is kept")
    func space() {
        #expect(canonical(" \r\n\t{ \"a b\" : [ 1 , \" x \\n\" , { } , [ ] ] } \n") == #"{"a b":[1," x \n",{},[]]}"#)
        #expect(flaw("\u{00A0}1") != "")
        #expect(flaw("\u{FEFF}1") != "", "a byte order mark is no space")
    }

    @Test("The example of RFC 8785 matches, except for the number that the RFC rounds")
    func example() {
        let document = #"""
            {
              "numbers": [333333333.33333329, 1E30, 4.50, 2e-3, 0.000000000000000000000000001],
              "string": "\u20ac$\u000F\u000aA'\u0042\u0022\u005c\\\"\/",
              "literals": [null, true, false]
            }
            """#
        #expect(
            canonical(document)
                == #"{"literals":[null,true,false],"numbers":[333333333.33333329,1e+30,4.5,0.002,1e-27],"#
                + #""string":"€$\u000f\nA'B\"\\\\\"/"}"#)
    }

    @Test("Names are sorted by UTF-16 code units, as in RFC 8785's example")
    func orderOfUnits() throws {
        let names = [#"\r"#, "1", #"\u0080"#, #"\u00f6"#, #"\u20ac"#, #"\ud83d\ude00"#, #"\ufb33"#]
        var random = SplitMix64(seed: 8_785)
        for _ in 0..<20 {
            let members = names.enumerated().map { #""\#($1)":\#($0)"# }.shuffled(using: &random)
            let text = try #require(canonical("{\(members.joined(separator: ","))}"))
            #expect(RawJSON(unchecked: text).members?.map(\.value.text) == ["0", "1", "2", "3", "4", "5", "6"])
        }
    }

    /// Appendix B.
    @Test(
        "Numbers that a double can represent exactly match RFC 8785",
        arguments: [
            (0x0000_0000_0000_0000, "0"), (0x8000_0000_0000_0000, "0"), (0x0000_0000_0000_0001, "5e-324"),
            (0x8000_0000_0000_0001, "-5e-324"), (0x7fef_ffff_ffff_ffff, "1.7976931348623157e+308"),
            (0x4340_0000_0000_0000, "9007199254740992"), (0xc340_0000_0000_0000, "-9007199254740992"),
            (0x4430_0000_0000_0000, "295147905179352830000"), (0x44b5_2d02_c7e1_4af5, "9.999999999999997e+22"),
            (0x44b5_2d02_c7e1_4af6, "1e+23"), (0x44b5_2d02_c7e1_4af7, "1.0000000000000001e+23"),
            (0x444b_1ae4_d6e2_ef4e, "999999999999999700000"), (0x444b_1ae4_d6e2_ef4f, "999999999999999900000"),
            (0x444b_1ae4_d6e2_ef50, "1e+21"), (0x3eb0_c6f7_a0b5_ed8c, "9.999999999999997e-7"),
            (0x3eb0_c6f7_a0b5_ed8d, "0.000001"), (0x41b3_de43_5555_5553, "333333333.3333332"),
            (0x41b3_de43_5555_5554, "333333333.33333325"), (0x41b3_de43_5555_5555, "333333333.3333333"),
            (0x41b3_de43_5555_5556, "333333333.3333334"), (0x41b3_de43_5555_5557, "333333333.33333343"),
            (0xbecb_f647_612f_3696, "-0.0000033333333333333333"), (0x4314_3ff3_c1cb_0959, "1424953923781206.2"),
        ] as [(UInt64, String)])
    func doubles(_ pattern: UInt64, _ expected: String) {
        #expect(canonical("\(Double(bitPattern: pattern))") == expected)
        #expect(canonical(expected) == expected)
    }

    @Test("Numbers keep their exact value, even if a double cannot hold it")
    func exactNumbers() {
        for (number, expected) in [
            ("12345678901234567890", "12345678901234567890"), ("-12345678901234567890.10", "-12345678901234567890.1"),
            ("1234567890123456789012", "1.234567890123456789012e+21"), ("1e400", "1e+400"), ("1E-400", "1e-400"),
            ("0.1e999999999", "1e+999999998"), ("0e999999999", "0"), ("-0.0", "0"), ("100e-2", "1"),
            ("1e99999999999999999999", "1e99999999999999999999"),
        ] { #expect(canonical(number) == expected) }
    }

    @Test("Unpaired surrogates stay escaped")
    func halves() {
        #expect(canonical(#""\uD83D\uDE00\uDE00\uD83D\uD83D\u0041""#) == #""😀\ude00\ud83d\ud83dA""#)
        #expect(canonical(#"{"\uD801":1,"\uD800":2}"#) == #"{"\ud800":2,"\ud801":1}"#)
    }

    @Test("All spellings of a string or number have the same canonical form", arguments: 1...20)
    func spellings(seed: UInt64) throws {
        var random = SplitMix64(seed: seed &* 104_729)
        for _ in 0..<200 {
            let value = Spelling.random(using: &random)
            let (one, other) = (value.written(using: &random), value.written(using: &random))
            let text = try #require(canonical(one), "\(one)")
            #expect(canonical(other) == text, "\(one) and \(other)")
            #expect(canonical(text) == text)
            #expect(RawJSON.areSame("[\(one)]", "[\(other)]"))
            switch value {
            case .string(let units): #expect(RawJSON(unchecked: text).string == String(decoding: units, as: UTF16.self))
            case .number: #expect(Double(text) == Double(one))
            }
        }
    }

    @Test("100 levels of nesting are accepted, 101 and 10,000 are rejected")
    func depth() {
        func nested(_ depth: Int, _ open: String, _ close: String) -> String {
            String(repeating: open, count: depth) + "0" + String(repeating: close, count: depth)
        }
        for (open, close) in [("[", "]"), (#"{"a":"#, "}"), (#"[{"a":"#, "}]")] {
            let levels = open.utf8.filter { $0 == UInt8(ascii: "[") || $0 == UInt8(ascii: "{") }.count
            let full = nested(100 / levels, open, close)
            #expect(canonical(full) == full)
            #expect(flaw("[\(full)]").contains("nests deeper than 100 levels"))
            #expect(flaw(nested(10_000, open, close)).contains("nests deeper than 100 levels"))
            #expect(flaw(String(repeating: open, count: 10_000)).contains("nests deeper than 100 levels"))
        }
        #expect(
            canonical("[" + Array(repeating: "[]", count: 1_000).joined(separator: ",") + "]") != nil,
            "many siblings are not deep nesting")
    }

    @Test(
        "Duplicate names in an object are rejected",
        arguments: [
            #"{"a":1,"a":1}"#, #"{"a":1,"b":2,"a":3}"#, #"{"b":1,"a":2,"b":3}"#, #"{"z":{"b":[{"y":1,"x":2,"y":3}]}}"#,
            #"[0,{"":1,"":2}]"#, #"{"a":1,"\u0061":2}"#, #"{"é":1,"\u00E9":2}"#, #"{"x\/y":1,"x/y":2}"#,
            #"{"\ud83d\ude00":1,"😀":2}"#, #"{"\u00e9":1,"\u00E9":2}"#,
        ])
    func duplicates(_ text: String) { #expect(flaw(text).contains(" twice")) }

    @Test("The same name in different objects is allowed, and so are names that only look the same")
    func separateNames() {
        #expect(canonical(#"{"a":{"a":1},"b":{"a":1}}"#) == #"{"a":{"a":1},"b":{"a":1}}"#)
        // Swift's String treats these names as equal, but other languages do not.
        #expect(canonical("{\"e\u{301}\":1,\"\u{E9}\":2}") != nil)
    }

    @Test(
        "Text that is not JSON is rejected",
        arguments: [
            "", " ", "{", "}", "[", "]", "[1,]", "[,1]", "{,}", #"{"a"}"#, #"{"a":}"#, #"{"a":1,}"#, #"{a:1}"#,
            #"{"a":1 "b":2}"#, "[1 2]", "1 2", "tru", "truex", "True", "nul", "NaN", "Infinity", "01", "-", "-01", "+1",
            "1.",
            ".5", "1e", "1e+", "0x10", "1_000", "'a'", #"""#, #""\x""#, #""\u12""#, #""\u12G4""#, #""\"#, "\"a\nb\"",
            "\"\u{1}\"",
            "// no\n1", "[1]]", "{}{}", "\u{0}",
        ])
    func refused(_ text: String) {
        #expect(flaw(text).contains("the payload"))
    }

    @Test("Bytes that are not UTF-8 are rejected, in strings and between them")
    func encoding() {
        let cases: [[UInt8]] = [
            [0x22, 0xFF, 0x22], [0x22, 0xC3, 0x22], [0x22, 0xC0, 0x80, 0x22], [0x22, 0xED, 0xA0, 0x80, 0x22],
            [0x22, 0xF4, 0x90, 0x80, 0x80, 0x22], [0x80], [0x5B, 0x31, 0x2C, 0xFE, 0x5D], [0xFF, 0xFE, 0x31, 0x00],
        ]
        for bytes in cases { #expect(flaw(bytes).contains("not UTF-8"), "\(bytes)") }
    }

    @Test("A truncated document is rejected")
    func truncated() {
        let whole = Array(#"{"name":"Ä\u00e9\n","list":[1,-2.5e3,true,null,{"x":[]}],"b":{"c":"😀"}}"#.utf8)
        #expect(flaw(whole) == "")
        for length in whole.indices { #expect(flaw(Array(whole[..<length])) != "", "\(length) bytes") }
    }

    @Test("All spellings of a document have the same canonical form, which does not change again", arguments: 1...20)
    func oneForm(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        for _ in 0..<50 {
            let sample = Sample.random(depth: 4, using: &random)
            let first = try CanonicalJSON.text(of: Array(sample.written(using: &random).utf8))
            let second = try CanonicalJSON.text(of: Array(sample.written(using: &random).utf8))
            #expect(first == second)
            #expect(canonical(first) == first)
            // The ledger compares the texts of repeated jobs, so the order of the members must not matter.
            let raw = try RawJSON(sample.written(using: &random))
            #expect(try RawJSON(sample.written(using: &random)) == raw)
            #expect(try RawJSON(raw.text) == raw)
            #expect(canonical(raw.text) == first)
            #expect(AnyJSON.accepts(Array(first.utf8)), "\(first)")
        }
    }

    @Test("It accepts the same documents as JSONDecoder, except for trailing commas", arguments: 1...20)
    func agreement(seed: UInt64) {
        var random = SplitMix64(seed: seed &* 7_919)
        let inserts = Array(#"{}[]",:\/0123456789+-.eEutfnas "#.utf8)
        for _ in 0..<100 {
            var bytes = Array(Sample.random(depth: 3, using: &random).written(using: &random).utf8)
            let place = Int.random(in: 0..<bytes.count, using: &random)
            // Do not change bytes inside a character: invalid UTF-8 is tested elsewhere.
            guard bytes[place] < 0x80 else { continue }
            switch Int.random(in: 0..<3, using: &random) {
            case 0: bytes.remove(at: place)
            case 1: bytes.insert(random.pick(inserts), at: place)
            default: bytes[place] = random.pick(inserts)
            }
            let flaw = flaw(bytes)
            // Duplicates are rejected on purpose. The decoder uses one of the two values.
            if flaw.contains(" twice") { continue }
            // JSONDecoder accepts trailing commas, but JSON does not allow them.
            let tokens = bytes.filter { ![0x20, 0x09, 0x0A, 0x0D].contains($0) }
            let hasTrailingComma = zip(tokens, tokens.dropFirst()).contains {
                $0 == UInt8(ascii: ",") && ($1 == UInt8(ascii: "]") || $1 == UInt8(ascii: "}"))
            }
            if hasTrailingComma, flaw != "" { continue }
            #expect((flaw == "") == AnyJSON.accepts(bytes), "\(String(decoding: bytes, as: UTF8.self)): \(flaw)")
        }
    }
}

@Suite("JSONWriter")
struct JSONTextTests {
    @Test("Quotes, backslashes and control characters are escaped")
    func escapes() throws {
        var json = JSONWriter()
        json.beginObject()
        json.member("text", "\"\\/ \u{0}\u{1F}\n\t\u{7F}é😀\u{2028}")
        json.endObject()
        #expect(json.text == "{\"text\":\"\\\"\\\\/ \\u0000\\u001f\\u000a\\u0009\u{7F}é😀\u{2028}\"}")
        #expect(try RawJSON(json.bytes).text == json.text)
    }

    @Test("Members and objects are separated by commas")
    func commas() {
        var json = JSONWriter()
        json.beginObject()
        json.beginObject("empty")
        json.endObject()
        json.member("number", Int64.min)
        json.beginObject("inner")
        json.member("a", "1")
        json.member("b", json: "[1,2]")
        json.endObject()
        json.member("last", UInt8(7))
        json.endObject()
        #expect(json.text == #"{"empty":{},"number":-9223372036854775808,"inner":{"a":"1","b":[1,2]},"last":7}"#)
    }
}
