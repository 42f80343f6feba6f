import FleetHost
import FleetModel
import Foundation

/// Percentiles of measured times, in milliseconds.
package struct Spread: Encodable, Sendable {
    package let rounds: Int
    package let fastest, p50, p95, p99, slowest: Double

    package init(_ times: [Duration]) {
        let sorted = times.map { $0.inSeconds * 1_000 }.sorted()
        func percentile(_ part: Double) -> Double {
            sorted.isEmpty ? 0 : sorted[min(sorted.count - 1, Int((Double(sorted.count) * part).rounded(.up)) - 1)]
        }
        rounds = sorted.count
        (fastest, slowest) = (sorted.first ?? 0, sorted.last ?? 0)
        (p50, p95, p99) = (percentile(0.5), percentile(0.95), percentile(0.99))
    }

    private var cells: [String] {
        ["\(rounds)"] + [fastest, p50, p95, p99, slowest].map { String(format: $0 < 20 ? "%.1f ms" : "%.0f ms", $0) }
    }
    private static let head = ["rounds", "fastest", "p50", "p95", "p99", "slowest"]

    package var text: PrintableText { Terminal.table(Self.head, [cells]) }

    /// A table with one row for each.
    package static func table(_ spreads: [(name: String, spread: Spread)]) -> PrintableText {
        Terminal.table(["measurement"] + head, spreads.map { [$0.name] + $0.spread.cells })
    }
}
