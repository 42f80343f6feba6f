/// # TextEncodings
///
/// Converts text from and to named encodings, with the C library's `iconv`. It never guesses an encoding, and never replaces a
/// character.
///
/// No encoding here has a state, as ISO-2022-JP has. So a reader can start at any character of a file.
package struct TextEncoding: Sendable, Hashable, CustomStringConvertible {
    /// The usual name, in lower case.
    package let name: String
    /// The name that `iconv` knows.
    let systemName: String

    private init(_ name: String, _ systemName: String? = nil) {
        self.name = name
        self.systemName = systemName ?? name
    }

    package static let utf8 = TextEncoding("utf-8")
    /// Its byte order mark says which of the next two it is.
    private static let utf16 = TextEncoding("utf-16")
    private static let utf16LittleEndian = TextEncoding("utf-16le")
    private static let utf16BigEndian = TextEncoding("utf-16be")

    /// For Shift_JIS and EUC-KR we use Microsoft's supersets, as browsers do. In plain Shift_JIS, a backslash would be a yen sign.
    private static let all: [TextEncoding] =
        [utf8, utf16, utf16LittleEndian, utf16BigEndian, TextEncoding("us-ascii")]
        + [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 13, 14, 15, 16].map { TextEncoding("iso-8859-\($0)") }
        + [874, 1250, 1251, 1252, 1253, 1254, 1256, 1257].map { TextEncoding("windows-\($0)") }
        + ["ibm437", "ibm850", "ibm866", "koi8-r", "koi8-u", "macintosh"].map { TextEncoding($0) }
        + ["euc-jp", "gbk", "gb18030", "big5"].map { TextEncoding($0) }
        + [TextEncoding("shift_jis", "cp932"), TextEncoding("euc-kr", "cp949")]

    private static let aliases = [
        "ascii": "us-ascii", "latin1": "iso-8859-1", "latin2": "iso-8859-2", "latin9": "iso-8859-15",
        "macroman": "macintosh", "sjis": "shift_jis", "cp932": "shift_jis", "windows31j": "shift_jis", "gb2312": "gbk",
        "cp936": "gbk", "cp949": "euc-kr", "ksc56011987": "euc-kr", "tis620": "windows-874",
    ]

    package static let names = all.map(\.name)
    package var description: String { name }

    /// Finds an encoding by its name or a usual alias, such as `latin1` or `cp1252`. Case, `-` and `_` do not matter.
    package init?(named text: String) {
        func plain(_ name: String) -> String { name.lowercased().filter { $0 != "-" && $0 != "_" } }
        let wanted = plain(Self.aliases[plain(text)] ?? text)
        let spellings =
            wanted.hasPrefix("cp") ? ["windows\(wanted.dropFirst(2))", "ibm\(wanted.dropFirst(2))"] : [wanted]
        guard let found = Self.all.first(where: { spellings.contains(plain($0.name)) }) else { return nil }
        self = found
    }

    /// The size of the smallest character.
    package var unitBytes: Int { name.hasPrefix("utf-16") ? 2 : 1 }
    /// The size of the largest character, and of the largest byte order mark, in any encoding.
    package static let characterBytesMax = 4

    // MARK: Byte order marks

    private static let marks: [(encoding: TextEncoding, bytes: [UInt8])] = [
        (utf8, [0xEF, 0xBB, 0xBF]), (utf16LittleEndian, [0xFF, 0xFE]), (utf16BigEndian, [0xFE, 0xFF]),
    ]

    /// Reads the byte order mark of a text, if it has one.
    ///
    /// - Parameter beginning: at least the first ``characterBytesMax`` bytes, or all.
    /// - Returns: the encoding of the bytes after the mark, and the mark's size.
    /// - Throws: if the mark names another encoding, or if `utf-16` has none.
    package func start(of beginning: [UInt8]) throws(TextError) -> (encoding: TextEncoding, markBytes: Int) {
        guard let mark = Self.marks.first(where: { beginning.starts(with: $0.bytes) }) else {
            guard self == Self.utf16 else { return (self, 0) }
            if beginning.isEmpty { return (Self.utf16LittleEndian, 0) }
            throw TextError(offset: 0, "it has no byte order mark, which utf-16 needs; name utf-16le or utf-16be")
        }
        guard mark.encoding == self || (self == Self.utf16 && mark.encoding != .utf8) else {
            throw TextError(offset: 0, "it starts with the byte order mark of \(mark.encoding), so it is not \(self)")
        }
        return (mark.encoding, mark.bytes.count)
    }

    // MARK: Decoding

    /// Decodes a text from its start, without its byte order mark.
    ///
    /// - Parameter isWhole: false if more bytes follow. Then a character that is cut off at the end is left out.
    package func decode(_ bytes: [UInt8], isWhole: Bool = true) throws(TextError) -> String {
        let (encoding, markBytes) = try start(of: bytes)
        return try encoding.decode(part: bytes[markBytes...], at: markBytes, isLast: isWhole).text
    }

    /// Decodes a part of a text. Call it on the encoding that ``start(of:)`` has returned.
    ///
    /// - Parameter offset: where the part starts in the text, for errors.
    /// - Returns: the text, and how many bytes it had. Unless `isLast`, a character that is cut off is left for the next part.
    package func decode(part: ArraySlice<UInt8>, at offset: Int, isLast: Bool) throws(TextError)
        -> (text: String, bytes: Int)
    {
        let (converted, bytes) = try toUTF8(part, isLast: isLast)
        if let text = String(validating: converted, as: UTF8.self) { return (text, bytes) }
        let invalid = try offset + toUTF8(part, isLast: isLast, bytesMax: Self.validCount(ofUTF8: converted)).bytes
        throw TextError(offset: invalid, "byte \(invalid) is not valid in \(self)")
    }

    /// Converts a part of a text for a reader that checks UTF-8 itself. Bytes that are invalid here are also invalid in the result.
    /// So that reader can name their row, and continue with the next one.
    ///
    /// - Parameter bytesMax: where to stop in the result. With it, you can find the place in `part` that belongs to a place there.
    /// - Returns: the result, and how many bytes of `part` it covers.
    package func toUTF8(_ part: ArraySlice<UInt8>, isLast: Bool, bytesMax: Int = .max) throws(TextError)
        -> (utf8: [UInt8], bytes: Int)
    {
        if self == .utf8 {
            let whole = part.dropLast(isLast ? 0 : part.cutCharacterBytes).prefix(bytesMax)
            return (Array(whole), whole.count)
        }
        let converter = try Converter(from: self, to: .utf8)
        // A byte becomes at most three.
        var output = [UInt8](repeating: 0, count: min(bytesMax, part.count * 3))
        var (rest, count) = (part, 0)
        while true {
            let stop = converter.convert(&rest, into: &output, at: &count)
            guard stop == .invalid || (stop == .cut && isLast), count < output.count else { break }
            output[count] = Self.neverInUTF8
            count += 1
            rest = rest.dropFirst(unitBytes)
        }
        output.removeLast(output.count - count)
        return (output, part.count - rest.count)
    }

    private static let neverInUTF8: UInt8 = 0xFF

    private static func validCount(ofUTF8 bytes: [UInt8]) -> Int {
        var (parser, iterator, count) = (UTF8.ForwardParser(), bytes.makeIterator(), 0)
        while case .valid(let scalar) = parser.parseScalar(from: &iterator) { count += scalar.count }
        return count
    }

    // MARK: Encoding

    /// Whether ``encode(_:)`` starts with a byte order mark. Such a text cannot continue another one.
    package var writesMark: Bool { self == Self.utf16 }

    /// - Throws: if the encoding lacks one of the characters.
    package func encode(_ text: String) throws(TextError) -> [UInt8] {
        if self == .utf8 { return Array(text.utf8) }
        if writesMark { return try Self.utf16LittleEndian.encode("\u{FEFF}" + text) }
        let original = Array(text.utf8)
        var output = [UInt8](repeating: 0, count: original.count * 2)
        var (rest, count) = (original[...], 0)
        _ = try Converter(from: .utf8, to: self).convert(&rest, into: &output, at: &count)
        output.removeLast(output.count - count)
        // `iconv` drops some characters without an error, and replaces others by similar ones. So we decode its result again.
        let again = try toUTF8(output[...], isLast: true).utf8
        if again == original { return output }
        var offset = zip(original, again).prefix { $0 == $1 }.count
        while offset > 0, offset == original.count || UTF8.isContinuation(original[offset]) { offset -= 1 }
        let scalar = String(decoding: original[offset...].prefix(4), as: UTF8.self).unicodeScalars.first?.value ?? 0
        let digits = String(scalar, radix: 16, uppercase: true)
        let code = String(repeating: "0", count: max(0, 4 - digits.count)) + digits
        throw TextError(offset: offset, "\(self) has no character U+\(code), which is at byte \(offset) of the text")
    }
}

/// Why a text cannot be converted.
package struct TextError: Error, Sendable, Equatable, CustomStringConvertible {
    /// The first byte that cannot be converted.
    package let offset: Int
    package let description: String

    init(offset: Int, _ description: String) {
        self.offset = offset
        self.description = description
    }
}
