import PortableC

/// A point in time in microseconds, like `timestamptz`. A `timestamp` without time zone is read as UTC.
///
/// `infinity` and `-infinity` are the largest and smallest values.
package struct PostgresTimestamp: Decodable, Sendable, Hashable, Comparable, CustomStringConvertible {
    /// Microseconds since 1970-01-01T00:00:00Z; negative before.
    package var microsecondsSinceUnixEpoch: Int64

    package init(microsecondsSinceUnixEpoch: Int64) { self.microsecondsSinceUnixEpoch = microsecondsSinceUnixEpoch }

    package static func < (left: Self, right: Self) -> Bool {
        left.microsecondsSinceUnixEpoch < right.microsecondsSinceUnixEpoch
    }

    package static let distantFuture = PostgresTimestamp(microsecondsSinceUnixEpoch: .max)
    package static let distantPast = PostgresTimestamp(microsecondsSinceUnixEpoch: .min)

    /// PostgreSQL's binary format counts from 2000-01-01.
    private static let wireEpochMicroseconds: Int64 = 946_684_800_000_000

    var wireValue: Int64 {
        if self == .distantFuture || self == .distantPast { return microsecondsSinceUnixEpoch }
        let (value, overflow) = microsecondsSinceUnixEpoch.subtractingReportingOverflow(Self.wireEpochMicroseconds)
        return overflow ? .min : value
    }

    init(wireValue: Int64) {
        if wireValue == .max || wireValue == .min {
            microsecondsSinceUnixEpoch = wireValue
        } else {
            let (value, overflow) = wireValue.addingReportingOverflow(Self.wireEpochMicroseconds)
            microsecondsSinceUnixEpoch = overflow ? .max : value
        }
    }

    /// `2024-02-29T12:34:56.000789Z`. Always UTC with six decimals, so that the strings sort by time.
    package var iso8601: String {
        if self == .distantFuture { return "infinity" }
        if self == .distantPast { return "-infinity" }
        var (seconds, fraction) = Int(microsecondsSinceUnixEpoch).quotientAndRemainder(dividingBy: 1_000_000)
        if fraction < 0 { (seconds, fraction) = (seconds - 1, fraction + 1_000_000) }
        var parts = tm()
        _ = gmtime_r(&seconds, &parts)
        let year = (parts.tm_year < -1900 ? "-" : "") + Self.padded(abs(parts.tm_year + 1900), to: 4)
        let day = "\(year)-\(Self.padded(parts.tm_mon + 1))-\(Self.padded(parts.tm_mday))"
        let time = "\(Self.padded(parts.tm_hour)):\(Self.padded(parts.tm_min)):\(Self.padded(parts.tm_sec))"
        return "\(day)T\(time).\(Self.padded(Int32(fraction), to: 6))Z"
    }

    package var description: String { iso8601 }

    private static func padded(_ number: Int32, to width: Int = 2) -> String {
        let digits = String(number)
        return String(repeating: "0", count: max(0, width - digits.utf8.count)) + digits
    }
}
