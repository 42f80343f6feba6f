/// # DurationText
///
/// Formats a duration for errors, log lines and commands. Without it, Swift prints `0.8883014569999998 seconds`.
///
/// `FleetJobs` and `SystemThreads` export this module, so `"\(duration)"` has this form in all targets of the package.
extension Duration {
    /// Rounded for people: `250 ms`, `0.9 s`, `45 s`, `2 min 30 s`, `3 h`, `2 d 4 h`.
    package var text: String {
        let seconds = abs(self / .seconds(1))
        return (self < .zero && seconds >= 0.0005 ? "-" : "") + Self.text(seconds: Swift.min(seconds, 1e15))
    }

    private static func text(seconds: Double) -> String {
        func rounded(_ number: Double) -> Int { Int(number.rounded()) }
        if seconds == 0 { return "0 s" }
        if rounded(seconds * 1_000) < 500 { return "\(rounded(seconds * 1_000)) ms" }
        let tenths = rounded(seconds * 10)
        if tenths < 100, tenths % 10 != 0 { return "\(tenths / 10).\(tenths % 10) s" }
        if rounded(seconds) < 100 { return "\(rounded(seconds)) s" }
        func pair(_ count: Int, _ unit: String, of size: Int, in larger: String) -> String {
            "\(count / size) \(larger)" + (count % size == 0 ? "" : " \(count % size) \(unit)")
        }
        if rounded(seconds) < 3_600 { return pair(rounded(seconds), "s", of: 60, in: "min") }
        if rounded(seconds / 60) < 48 * 60 { return pair(rounded(seconds / 60), "min", of: 60, in: "h") }
        return pair(rounded(seconds / 3_600), "h", of: 24, in: "d")
    }
}

extension DefaultStringInterpolation {
    package mutating func appendInterpolation(_ duration: Duration) { appendLiteral(duration.text) }
}
