#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Reads and writes times in payloads and outputs, such as `2026-01-31T08:00:00.5+01:00` (JSON Schema's `format: date-time`).
package enum RFC3339 {
    /// Nil if the text is not a valid time, for example 30 February.
    package static func date(_ text: String) -> Date? {
        var rest = text.utf8[...]
        func number(_ digits: Int, _ range: ClosedRange<Int>) -> Int? {
            let part = rest.prefix(digits)
            guard part.count == digits, part.allSatisfy(isDigit), let value = Int(Substring(part)) else { return nil }
            rest = rest.dropFirst(digits)
            return range.contains(value) ? value : nil
        }
        func sign(_ letters: StaticString) -> UInt8? {
            guard let first = rest.first, letters.withUTF8Buffer({ $0.contains(first) }) else { return nil }
            rest = rest.dropFirst()
            return first
        }
        guard let year = number(4, 0...9_999), sign("-") != nil, let month = number(2, 1...12), sign("-") != nil,
            let day = number(2, 1...31), sign("Tt") != nil,
            let hour = number(2, 0...23), sign(":") != nil, let minute = number(2, 0...59), sign(":") != nil,
            // 60 is a leap second. Unix time counts it as the first second of the next minute.
            let second = number(2, 0...60)
        else { return nil }
        var fraction = 0.0
        if sign(".") != nil {
            let digits = rest.prefix(while: isDigit)
            guard let value = Double("0.\(Substring(digits))"), !digits.isEmpty else { return nil }
            fraction = value
            rest = rest.dropFirst(digits.count)
        }
        guard let zone = sign("Zz+-") else { return nil }
        var offset = 0
        if zone == UInt8(ascii: "+") || zone == UInt8(ascii: "-") {
            guard let hours = number(2, 0...23), sign(":") != nil, let minutes = number(2, 0...59) else { return nil }
            offset = (hours * 60 + minutes) * (zone == UInt8(ascii: "-") ? -60 : 60)
        }
        let time = CivilMinute(year: year, month: month, day: day, hour: hour, minute: minute)
        guard rest.isEmpty, time.day == day else { return nil }
        return Date(timeIntervalSince1970: Double(time.secondsSince1970 + second - offset) + fraction)
    }

    /// In UTC, with microseconds. Nil if the year does not have four digits.
    package static func text(_ date: Date) -> String? {
        let time = date.timeIntervalSince1970
        guard time.isFinite else { return nil }
        var second = time.rounded(.down)
        var microseconds = Int(((time - second) * 1e6).rounded())
        if microseconds == 1_000_000 { (second, microseconds) = (second + 1, 0) }
        // The years 0 to 9999.
        guard second >= -62_167_219_200, second < 253_402_300_800 else { return nil }
        let minute = CivilMinute(secondsSince1970: Int(second))
        let seconds = String(100 + Int(second) - minute.secondsSince1970).dropFirst()
        var fraction = microseconds == 0 ? "" : "." + String(1_000_000 + microseconds).dropFirst()
        while fraction.last == "0" { fraction.removeLast() }
        return "\(minute.text(separator: "T")):\(seconds)\(fraction)Z"
    }

    private static func isDigit(_ byte: UInt8) -> Bool { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }
}
