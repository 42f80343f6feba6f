import FoundationEssentials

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
            let day = number(2, 1...days(in: month, of: year)), sign("Tt") != nil,
            let hour = number(2, 0...23), sign(":") != nil, let minute = number(2, 0...59), sign(":") != nil,
            // 60 is a leap second, which Unix time does not count.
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
        guard rest.isEmpty else { return nil }
        let seconds = daysSince1970(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + min(second, 59) - offset
        return Date(timeIntervalSince1970: Double(seconds + (second == 60 ? 1 : 0)) + fraction)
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
        let days = Int((second / 86_400).rounded(.down))
        let clock = Int(second) - days * 86_400
        // A first estimate, which is never too high.
        var year = 1970 + (days < 0 ? days / 365 - 1 : days / 366)
        while daysSince1970(year + 1, 1, 1) <= days { year += 1 }
        var month = 1
        while month < 12, daysSince1970(year, month + 1, 1) <= days { month += 1 }
        func two(_ number: Int) -> Substring { String(100 + number).dropFirst() }
        var fraction = microseconds == 0 ? "" : "." + String(1_000_000 + microseconds).dropFirst()
        while fraction.last == "0" { fraction.removeLast() }
        return "\(String(10_000 + year).dropFirst())-\(two(month))-\(two(days - daysSince1970(year, month, 1) + 1))"
            + "T\(two(clock / 3_600)):\(two(clock / 60 % 60)):\(two(clock % 60))\(fraction)Z"
    }

    private static func isDigit(_ byte: UInt8) -> Bool { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }

    static func days(in month: Int, of year: Int) -> Int {
        switch month {
        case 2: year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) ? 29 : 28
        case 4, 6, 9, 11: 30
        default: 31
        }
    }

    /// In the proleptic Gregorian calendar.
    private static func daysSince1970(_ year: Int, _ month: Int, _ day: Int) -> Int {
        // Count years from March, so that the leap day is the last day of the year. Start in year -400 to avoid negative numbers.
        let (year, month) = month > 2 ? (year + 400, month - 3) : (year + 399, month + 9)
        let leapDays = year / 4 - year / 100 + year / 400
        return year * 365 + leapDays + (153 * month + 2) / 5 + day - 1 - 865_565
    }
}
