/// Recognizes a secret in the ways that servers write it: in another case, and with the escapes of URLs, JSON and HTML.
///
/// For example, `a/b` is also found as `A%2Fb`, `a\/b`, `a\u002fb` and `a&#47;b`. Each character can have a spelling of its own.
struct SecretSpelling: Sendable, Equatable {
    /// For each character its spellings, with ASCII letters in lower case.
    private let characters: [[[UInt8]]]

    init(_ secret: Substring) {
        characters = secret.unicodeScalars.map { $0.isASCII ? Self.ascii[Int($0.value)] : Self.spellings(of: $0) }
    }

    /// The length of the longest spelling.
    var bytesMax: Int { characters.reduce(0) { $0 + ($1.map(\.count).max() ?? 0) } }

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

    private static let shortEscapes: [Unicode.Scalar: [String]] = [
        "\n": [#"\n"#], "\r": [#"\r"#], "\t": [#"\t"#], "\u{8}": [#"\b"#], "\u{c}": [#"\f"#], "\\": [#"\\"#],
        "/": [#"\/"#], "\"": [#"\""#, "&quot;"], "'": [#"\'"#, "&apos;", "&#039;"], "&": ["&amp;"], "<": ["&lt;"],
        ">": ["&gt;"], " ": ["+"],
    ]

    private static func spellings(of scalar: Unicode.Scalar) -> [[UInt8]] {
        let url = scalar.utf8.map { "%" + digits($0, count: 2) }.joined()
        let json = scalar.utf16.map { #"\u"# + digits($0, count: 4) }.joined()
        let html = ["&#\(scalar.value);", "&#x\(digits(scalar.value, count: 2));"]
        return ([String(scalar), url, json] + html + shortEscapes[scalar, default: []]).map { $0.utf8.map(lower) }
    }

    /// At least `count` hexadecimal digits.
    private static func digits(_ number: some BinaryInteger, count: Int) -> String {
        let text = String(number, radix: 16)
        return String(repeating: "0", count: max(0, count - text.count)) + text
    }

    private static func lower(_ byte: UInt8) -> UInt8 { byte >= 0x41 && byte <= 0x5a ? byte | 0x20 : byte }
}
