import FleetModel
import FoundationEssentials

/// Recognizes a secret in the ways that servers write it: in another case, with the escapes of URLs, JSON and HTML, and encoded.
///
/// For example, `a/b` is also found as `A%2Fb`, `a\/b`, `a\u002fb` and `a&#47;b`. Each character can have a spelling of its own.
struct SecretSpelling: Sendable, Equatable {
    /// For each character its spellings, with ASCII letters in lower case. An empty spelling lets the text go on without it.
    private let characters: [[[UInt8]]]

    /// The secret as text, and in UTF-16, Base64 and hexadecimal.
    static func all(of secret: Substring) -> [SecretSpelling] {
        let text = secret.unicodeScalars.map { $0.isASCII ? ascii[Int($0.value)] : spellings(of: $0) }
        var all = [SecretSpelling(characters: text)]
        // An encoding would make a short text so short, or so common, that it would be found by chance.
        guard secret.utf8.count >= UsedSecrets.bytesMin else { return all }
        all += wide(secret)
        // A server can encode a whole document or URL, in which the secret has escapes.
        let plain = String(secret)
        let json = plain.unicodeScalars.map { jsonEscapes[$0] ?? String($0) }.joined()
        let asciiJSON = json.utf16.map { $0 < 0x80 ? String(Unicode.Scalar(UInt8($0))) : #"\u"# + digits($0, count: 4) }
        for form in Set([plain, json, asciiJSON.joined(), plain.percentEncoded, FormEncoding.encoded(plain)]).sorted() {
            let bytes = Array(form.utf8)
            all.append(SecretSpelling(bytes.map { hexadecimal[Int($0)] }, separatedBy: byteGap))
            all += (0..<3).map { base64(bytes, after: $0) }
        }
        return all
    }

    /// In both byte orders. The last byte is left out if it is zero, so for ASCII either one finds both.
    private static func wide(_ secret: Substring) -> [SecretSpelling] {
        let little = secret.utf16.flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }
        let big = secret.utf16.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] }
        return [little.dropLast(little.last == 0 ? 1 : 0), big.dropFirst(big.first == 0 ? 1 : 0)].map { bytes in
            SecretSpelling(characters: bytes.map { single[Int($0)] })
        }
    }

    /// Base64 takes three bytes at a time, so the digits depend on how many bytes of a group come before the secret. The digits at
    /// both ends that also have bits of other bytes are left out.
    private static func base64(_ bytes: [UInt8], after offset: Int) -> SecretSpelling {
        let digits = Array(Data([UInt8](repeating: 0, count: offset) + bytes).base64EncodedString().utf8)
        let own = digits[((offset * 8 + 5) / 6)..<((offset + bytes.count) * 8 / 6)]
        return SecretSpelling(own.map { base64Digits[Int($0)] }, separatedBy: lineGap)
    }

    private init(characters: [[[UInt8]]]) { self.characters = characters }

    private init(_ characters: [[[UInt8]]], separatedBy gap: [[UInt8]]) {
        self.characters = Array(characters.flatMap { [$0, gap] }.dropLast())
    }

    /// The length of the longest spelling.
    var bytesMax: Int { characters.reduce(0) { sum, spellings in sum + spellings.reduce(0) { max($0, $1.count) } } }

    /// The first two bytes of each spelling, in lower case. Nil if a spelling has only one byte.
    var beginnings: [(UInt8, UInt8)]? {
        var (pairs, open): ([(UInt8, UInt8)], [[UInt8]]) = ([], [[]])
        for spellings in characters {
            let longer = open.flatMap { start in spellings.map { start + $0 } }
            pairs += longer.filter { $0.count >= 2 }.map { ($0[0], $0[1]) }
            open = longer.filter { $0.count < 2 }
            if open.isEmpty { return pairs }
        }
        return nil
    }

    /// Where the secret ends if it begins at `start`; nil if it does not begin there.
    func end(in bytes: [UInt8], from start: Int) -> Int? {
        // This decides for nearly all positions, and allocates nothing.
        guard characters[0].contains(where: { Self.has(bytes, $0, at: start) }) else { return nil }
        // A secret can itself contain `%25` or `\\`, so a character can end in more than one place.
        var positions = [start]
        for spellings in characters {
            var next: [Int] = []
            for position in positions {
                for spelling in spellings where Self.has(bytes, spelling, at: position) {
                    if !next.contains(position + spelling.count) { next.append(position + spelling.count) }
                }
            }
            if next.isEmpty { return nil }
            positions = next
        }
        return positions.max()
    }

    private static func has(_ bytes: [UInt8], _ spelling: [UInt8], at start: Int) -> Bool {
        start + spelling.count <= bytes.count
            && spelling.indices.allSatisfy { lower(bytes[start + $0]) == spelling[$0] }
    }

    private static let ascii = (0..<128).map { spellings(of: Unicode.Scalar(UInt8($0))) }

    private static let jsonEscapes: [Unicode.Scalar: String] = [
        "\"": #"\""#, "\\": #"\\"#, "\n": #"\n"#, "\r": #"\r"#, "\t": #"\t"#,
    ]
    private static let single = (UInt8.min...UInt8.max).map { [[lower($0)]] }
    private static let hexadecimal = (UInt8.min...UInt8.max).map { [Array(digits($0, count: 2).utf8)] }
    /// The alphabet for URLs has `-` and `_` in place of `+` and `/`.
    private static let base64Digits = ascii.indices.map { byte -> [[UInt8]] in
        let other: UInt8? = [UInt8(ascii: "+"): UInt8(ascii: "-"), UInt8(ascii: "/"): UInt8(ascii: "_")][UInt8(byte)]
        return ascii[byte] + (other.map { [[$0]] } ?? [])
    }

    /// What can be between two digits, since encoders break their lines.
    private static let lineGap = ["", "\n", "\r\n", #"\n"#, #"\r\n"#].map { Array($0.utf8) }
    private static let byteGap = lineGap + [" ", "  ", "\n ", ":", "-", #"\x"#].map { Array($0.utf8) }

    private static let shortEscapes: [Unicode.Scalar: [String]] = [
        "\n": [#"\n"#], "\r": [#"\r"#], "\t": [#"\t"#], "\u{8}": [#"\b"#], "\u{c}": [#"\f"#], "\\": [#"\\"#],
        "/": [#"\/"#], "\"": [#"\""#, "&quot;"], "'": [#"\'"#, "&apos;", "&#039;"], "&": ["&amp;"], "<": ["&lt;"],
        ">": ["&gt;"], " ": ["+"],
    ]

    private static func spellings(of scalar: Unicode.Scalar) -> [[UInt8]] {
        let url = scalar.utf8.map { "%" + digits($0, count: 2) }.joined()
        let json = scalar.utf16.map { #"\u"# + digits($0, count: 4) }.joined()
        let html = ["&#\(scalar.value);", "&#x\(digits(scalar.value, count: 2));"]
        let latin1 = (0x80...0xFF).contains(scalar.value) ? [[UInt8(scalar.value)]] : []
        let texts = [String(scalar), url, json] + html + shortEscapes[scalar, default: []]
        return texts.map { $0.utf8.map(lower) } + latin1
    }

    /// At least `count` hexadecimal digits.
    private static func digits(_ number: some BinaryInteger, count: Int) -> String {
        let text = String(number, radix: 16)
        return String(repeating: "0", count: max(0, count - text.count)) + text
    }

    static func lower(_ byte: UInt8) -> UInt8 { byte >= 0x41 && byte <= 0x5a ? byte | 0x20 : byte }
}
