/// Decodes strings of valid JSON.
package enum JSONString {
    /// The value of a string. Nil if it contains an unpaired surrogate.
    package static func text(_ string: Substring.UTF8View) -> String? {
        string.contains(UInt8(ascii: "\\"))
            ? String(validating: units(of: string), as: UTF16.self) : String(Substring(string.dropFirst().dropLast()))
    }

    /// The value of a string as UTF-16.
    package static func units<String: BidirectionalCollection<UInt8>>(of string: String) -> [UInt16]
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
    package static func unit(_ digits: some Sequence<UInt8>) -> UInt16? {
        var unit: UInt16 = 0
        for digit in digits {
            guard let value = Character(Unicode.Scalar(digit)).hexDigitValue else { return nil }
            unit = unit << 4 | UInt16(value)
        }
        return unit
    }

    /// The code unit for the letter after a backslash. Nil if JSON has no such escape.
    private static func unit(escapedBy letter: UInt8) -> UInt16? {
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
