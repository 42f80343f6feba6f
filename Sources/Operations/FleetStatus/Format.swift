import FleetModel
import FleetStore
import Foundation

/// Formats numbers, durations and names for display.
package enum Format {
    package static let unknown = "–"

    package static func count(_ number: Int) -> String {
        var text = ""
        for (index, digit) in String(number.magnitude).reversed().enumerated() {
            if index > 0, index % 3 == 0 { text.append(",") }
            text.append(digit)
        }
        return (number < 0 ? "-" : "") + String(text.reversed())
    }

    package static func count(_ number: Int?) -> String { number.map(count) ?? unknown }

    package static func jobs(_ number: Int) -> String { number == 1 ? "1 job" : "\(count(number)) jobs" }

    package static func messages(_ number: Int) -> String { number == 1 ? "1 message" : "\(count(number)) messages" }

    /// For example "2 of 10". A step can have more attempts than its job, and then the job's limit says nothing.
    package static func attempt(_ number: Int, of limit: Int) -> String {
        number > limit ? "\(number)" : "\(number) of \(limit)"
    }

    package static func steps(_ number: Int) -> String { number == 1 ? "1 step" : "\(count(number)) steps" }

    /// A count that stops at `FleetStore.countMax`.
    package static func capped(_ number: Int) -> String {
        number >= FleetStore.countMax ? count(FleetStore.countMax) + "+" : count(number)
    }

    package static func weight(_ weight: Double) -> String { Int(exactly: weight).map { "\($0)" } ?? "\(weight)" }

    /// A fraction from 0 to 1.
    package static func percent(_ fraction: Double) -> String { "\(fraction > 0 ? Int(min(fraction, 1) * 100) : 0) %" }

    /// A number per second.
    package static func rate(_ rate: Double?) -> String {
        guard let rate else { return unknown }
        return rate >= 99.95 ? count(Int(rate.rounded())) : tenths(rate)
    }

    package static func tenths(_ number: Double) -> String {
        let tenths = Int((number * 10).rounded())
        return "\(tenths / 10).\(tenths % 10)"
    }

    /// A duration in seconds, with three digits at most.
    package static func time(_ seconds: Double?) -> String {
        guard let seconds else { return unknown }
        if seconds < 0.00995 { return tenths(seconds * 1_000) + " ms" }
        if seconds < 0.9995 { return "\(Int((seconds * 1_000).rounded())) ms" }
        return Duration.seconds(seconds).text
    }

    /// A duration in one unit, such as `45 s`, `12 min`, `3 h` or `2 d`.
    package static func span(_ seconds: Double) -> String {
        let whole = Int(max(0, seconds).rounded())
        if whole < 100 { return "\(whole) s" }
        if whole < 2 * 3_600 { return "\(whole / 60) min" }
        return whole < 48 * 3_600 ? "\(whole / 3_600) h" : "\(whole / 86_400) d"
    }

    /// Sorts numbers in names by value: `worker-2` comes before `worker-10`.
    package static func precedes(_ one: String, _ other: String) -> Bool {
        switch one.compare(other, options: .numeric) {
        case .orderedAscending: true
        case .orderedDescending: false
        // Equal numbers, as in `w1` and `w01`.
        case .orderedSame: one < other
        }
    }

    /// The first names in order, and the number of the others.
    package static func list(_ names: [String]) -> String {
        list(inOrder: names.sorted(by: precedes), atMost: Thresholds.namesMax)
    }

    static func list(inOrder names: [String], atMost limit: Int) -> String {
        let shown = names.prefix(limit).joined(separator: ", ")
        return names.count > limit ? "\(shown) and \(names.count - limit) more" : shown
    }

    /// A sparkline of the last `width` points, scaled to the highest. A negative point counts as 0.
    package static func curve(_ points: [Double], width: Int) -> String {
        let shown = points.suffix(max(0, width)).map { max(0, $0) }
        let highest = shown.max() ?? 0
        let steps = Array("▁▂▃▄▅▆▇█")
        return String(
            shown.map {
                highest > 0 ? steps[min(steps.count - 1, Int($0 / highest * Double(steps.count - 1) + 0.5))] : "▁"
            })
    }
}
