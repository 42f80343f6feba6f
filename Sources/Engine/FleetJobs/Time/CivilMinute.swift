#if canImport(Darwin)
import Darwin
#else
import Glibc
#endif

/// A date and time of day, to the minute, without a time zone.
package struct CivilMinute: Sendable, Comparable, CustomStringConvertible {
    let year, month, day, hour, minute: Int
    /// 0 is Sunday.
    package let weekday: Int
    /// As if the time were in UTC.
    let secondsSince1970: Int

    /// The minute that contains this second.
    init(secondsSince1970 seconds: Int) {
        var (seconds, time) = (seconds, tm())
        gmtime_r(&seconds, &time)
        (year, month, day) = (Int(time.tm_year) + 1_900, Int(time.tm_mon) + 1, Int(time.tm_mday))
        (hour, minute, weekday) = (Int(time.tm_hour), Int(time.tm_min), Int(time.tm_wday))
        secondsSince1970 = seconds - Int(time.tm_sec)
    }

    /// A number that is too large is carried over: 32 January is 1 February.
    init(year: Int, month: Int, day: Int = 1, hour: Int = 0, minute: Int = 0) {
        // On macOS, `timegm` fails for the years before 1900, so we count the days ourselves.
        func floored(_ number: Int, by divisor: Int) -> Int { number / divisor - (number % divisor < 0 ? 1 : 0) }
        // These years begin in March, so that a leap day is the last day of its year.
        let months = year * 12 + month - 3
        let years = floored(months, by: 12)
        let leapDays = floored(years, by: 4) - floored(years, by: 100) + floored(years, by: 400)
        // From March on, each five months have 153 days.
        let daysBeforeMonth = (153 * (months - years * 12) + 2) / 5
        let daysBefore1970 = 719_468
        let days: Int = years * 365 + leapDays + daysBeforeMonth + day - 1 - daysBefore1970
        let minutes: Int = (days * 24 + hour) * 60 + minute
        self.init(secondsSince1970: minutes * 60)
    }

    /// Reads `2024-03-31 02:30`. Text after the minute is ignored.
    package init?(_ text: String) {
        let numbers = text.split { "-: T".contains($0) }.prefix(5).compactMap { Int($0) }
        guard numbers.count == 5 else { return nil }
        self.init(year: numbers[0], month: numbers[1], day: numbers[2], hour: numbers[3], minute: numbers[4])
    }

    package var description: String { text(separator: " ") }

    /// - Parameter separator: stands between the date and the time of day.
    func text(separator: String) -> String {
        func two(_ number: Int) -> String { number < 10 ? "0\(number)" : "\(number)" }
        return "\(two(year / 100))\(two(year % 100))-\(two(month))-\(two(day))\(separator)\(two(hour)):\(two(minute))"
    }

    package static func < (left: Self, right: Self) -> Bool { left.secondsSince1970 < right.secondsSince1970 }

    func adding(minutes: Int) -> CivilMinute { CivilMinute(secondsSince1970: secondsSince1970 + 60 * minutes) }
}
