import JSONText

extension String {
    /// The text as the ledger stores it: cut, and with U+FFFD for NUL, which PostgreSQL refuses. Texts that come with an outcome are
    /// repaired like this, because refusing them would lose the outcome.
    ///
    /// - Parameter lengthMax: in Unicode code points. A `Character` can have any size.
    package func repaired(lengthMax: Int) -> String {
        if utf8.count <= lengthMax, !utf8.contains(0) { return self }
        return String(UnicodeScalarView(unicodeScalars.prefix(lengthMax).map { $0 == "\0" ? "\u{FFFD}" : $0 }))
    }
}

extension RawJSON {
    /// Reads a document whose strings can be damaged. Bytes that are not UTF-8 become U+FFFD, and control characters are escaped.
    package init(repairing bytes: [UInt8]) throws(InvalidJSON) {
        var repaired: [UInt8] = []
        repaired.reserveCapacity(bytes.count)
        var (isInString, isEscaped) = (false, false)
        for byte in String(decoding: bytes, as: UTF8.self).utf8 {
            if isInString, byte < 0x20 {
                repaired += #"\u00"#.utf8
                repaired += [JSONWriter.digits[Int(byte >> 4)], JSONWriter.digits[Int(byte & 15)]]
            } else {
                repaired.append(byte)
            }
            if byte == UInt8(ascii: "\""), !isEscaped { isInString.toggle() }
            isEscaped = !isEscaped && byte == UInt8(ascii: "\\")
        }
        try self.init(repaired)
    }
}

/// Finds the escapes in JSON text that are half of a surrogate pair, such as `\ud83d`. JSON allows them, but no `String` can hold them.
package struct UnpairedSurrogates {
    /// The document with U+FFFD in their place.
    package private(set) var repaired: [UInt8]
    /// The first of them, as it is written; nil if there is none.
    package private(set) var first: String?

    package init(in json: [UInt8]) {
        repaired = json
        func unit(at index: Int) -> UInt16? {
            guard index + 6 <= json.count, json[index...].starts(with: #"\u"#.utf8) else { return nil }
            return JSONString.unit(json[index + 2..<index + 6])
        }
        var index = 0
        while index < json.count {
            guard let half = unit(at: index), UTF16.isSurrogate(half) else {
                index += json[index] == UInt8(ascii: "\\") ? 2 : 1
                continue
            }
            if UTF16.isLeadSurrogate(half), let next = unit(at: index + 6), UTF16.isTrailSurrogate(next) {
                index += 12
                continue
            }
            first = first ?? String(decoding: json[index..<index + 6], as: UTF8.self)
            repaired.replaceSubrange(index..<index + 6, with: #"\ufffd"#.utf8)
            index += 6
        }
    }
}
