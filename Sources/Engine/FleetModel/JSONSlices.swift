/// Splits the text of a ``RawJSON`` into its parts without decoding them. If the text is not valid JSON, the parts are
/// meaningless, but never out of bounds.
enum JSONSlices {
    typealias Text = Substring.UTF8View

    /// The names and values of an object. Nil if it is not an object.
    static func members(of text: Text) -> [(name: String, value: Text, whole: Text)]? {
        guard text.first == UInt8(ascii: "{") else { return nil }
        return split(text).map { part in
            let end = stringEnd(in: part)
            let name = part[..<end]
            return (
                JSONString.text(name) ?? String(decoding: JSONString.units(of: name), as: UTF16.self),
                part[end...].drop { $0 == UInt8(ascii: ":") || isSpace($0) }, part
            )
        }
    }

    /// The elements of an array. Nil if it is not an array.
    static func elements(of text: Text) -> [Text]? {
        text.first == UInt8(ascii: "[") ? split(text) : nil
    }

    private static func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || (0x09...0x0D).contains(byte) }

    /// The parts between the outermost commas.
    private static func split(_ text: Text) -> [Text] {
        var parts: [Text] = []
        func add(_ part: Text) {
            var part = part.drop(while: isSpace)
            while let last = part.last, isSpace(last) { part.removeLast() }
            if !part.isEmpty { parts.append(part) }
        }
        var depth = 0
        var index = text.startIndex
        var start = text.index(after: index)
        while index < text.endIndex {
            switch text[index] {
            case UInt8(ascii: "\""):
                index = stringEnd(in: text[index...])
                continue
            case UInt8(ascii: "{"), UInt8(ascii: "["): depth += 1
            case UInt8(ascii: "}"), UInt8(ascii: "]"):
                depth -= 1
                if depth == 0 { add(text[start..<index]) }
            case UInt8(ascii: ",") where depth == 1:
                add(text[start..<index])
                start = text.index(after: index)
            default: break
            }
            index = text.index(after: index)
        }
        return parts
    }

    /// The index after the string at the start of `text`.
    private static func stringEnd(in text: Text) -> Text.Index {
        func after(_ index: Text.Index, _ count: Int = 1) -> Text.Index {
            text.index(index, offsetBy: count, limitedBy: text.endIndex) ?? text.endIndex
        }
        var index = after(text.startIndex)
        while index < text.endIndex, text[index] != UInt8(ascii: "\"") {
            index = after(index, text[index] == UInt8(ascii: "\\") ? 2 : 1)
        }
        return after(index)
    }
}

/// Decodes strings of valid JSON.
enum JSONString {
    /// The value of a string. Nil if it contains an unpaired surrogate.
    static func text(_ string: Substring.UTF8View) -> String? {
        string.contains(UInt8(ascii: "\\"))
            ? String(validating: units(of: string), as: UTF16.self) : String(Substring(string.dropFirst().dropLast()))
    }

    /// The value of a string as UTF-16.
    static func units<String: BidirectionalCollection<UInt8>>(of string: String) -> [UInt16]
    where String.SubSequence == String {
        var units: [UInt16] = []
        var rest = string.dropFirst().dropLast()
        while let escape = rest.firstIndex(of: UInt8(ascii: "\\")) {
            units.append(contentsOf: Swift.String(decoding: rest[..<escape], as: UTF8.self).utf16)
            rest = rest[escape...].dropFirst()
            guard let letter = rest.popFirst() else { break }
            if letter == UInt8(ascii: "u") {
                units.append(unit(rest.prefix(4)) ?? 0xFFFD)
                rest = rest.dropFirst(4)
            } else {
                units.append(unit(escapedBy: letter) ?? 0xFFFD)
            }
        }
        units.append(contentsOf: Swift.String(decoding: rest, as: UTF8.self).utf16)
        return units
    }

    /// The code unit for four hexadecimal digits. Nil if they are not digits.
    static func unit(_ digits: some Sequence<UInt8>) -> UInt16? {
        var unit: UInt16 = 0
        for digit in digits {
            switch digit {
            case UInt8(ascii: "0")...UInt8(ascii: "9"): unit = unit << 4 | UInt16(digit - UInt8(ascii: "0"))
            case UInt8(ascii: "a")...UInt8(ascii: "f"): unit = unit << 4 | UInt16(digit - UInt8(ascii: "a") + 10)
            case UInt8(ascii: "A")...UInt8(ascii: "F"): unit = unit << 4 | UInt16(digit - UInt8(ascii: "A") + 10)
            default: return nil
            }
        }
        return unit
    }

    /// The code unit for the letter after a backslash. Nil if JSON has no such escape.
    static func unit(escapedBy letter: UInt8) -> UInt16? {
        switch letter {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): UInt16(letter)
        case UInt8(ascii: "b"): 0x08
        case UInt8(ascii: "f"): 0x0C
        case UInt8(ascii: "n"): 0x0A
        case UInt8(ascii: "r"): 0x0D
        case UInt8(ascii: "t"): 0x09
        default: nil
        }
    }
}
