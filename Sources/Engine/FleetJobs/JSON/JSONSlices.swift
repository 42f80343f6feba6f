import JSONText

/// Splits the text of a ``RawJSON`` into its parts without decoding them. If the text is not valid JSON, the parts end at
/// the flaw.
enum JSONSlices {
    typealias Text = Substring.UTF8View

    /// The names and values of an object. Nil if it is not an object.
    static func members(of text: Text) -> [(name: String, value: Text, whole: Text)]? {
        guard text.first == UInt8(ascii: "{") else { return nil }
        return parts(of: text).map { name, value in
            let quoted = slice(text, name)
            return (
                JSONString.text(quoted) ?? String(decoding: JSONString.units(of: quoted), as: UTF16.self),
                slice(text, value), slice(text, name.lowerBound..<value.upperBound)
            )
        }
    }

    /// The elements of an array. Nil if it is not an array.
    static func elements(of text: Text) -> [Text]? {
        text.first == UInt8(ascii: "[") ? parts(of: text).map { slice(text, $0.value) } : nil
    }

    private static func parts(of text: Text) -> [(name: Range<Int>, value: Range<Int>)] {
        var parts: [(name: Range<Int>, value: Range<Int>)] = []
        var text = Substring(text)
        _ = text.withUTF8 { bytes in
            JSONParts.split(bytes, 0..<bytes.count, isObject: bytes.first == UInt8(ascii: "{")) {
                parts.append(($0, $1))
            }
        }
        return parts
    }

    private static func slice(_ text: Text, _ range: Range<Int>) -> Text {
        let start = text.index(text.startIndex, offsetBy: range.lowerBound)
        return text[start..<text.index(start, offsetBy: range.count)]
    }
}
