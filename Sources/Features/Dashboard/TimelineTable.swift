import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

/// Rows of bars on one time axis. The bars are SVG, because the pages' security policy allows no widths in styles.
struct TimelineTable {
    struct Row {
        let name, state: HTML
        /// The spans of one job, attempt or step. A row for many jobs has a lane for each.
        let lanes: [[TimeSpan]]
        /// 1 or 2 for a part of the row above.
        var depth = 0
        var isOnLongestPath = false
    }

    private let rows: [Row]
    /// Where the axis starts, and the time between two of its marks, in seconds.
    private let origin, step: Double

    /// The style sheet draws as many lines behind the bars.
    private static let intervals = 4

    init(_ rows: [Row]) {
        self.rows = rows
        let spans = rows.flatMap { $0.lanes.joined() }
        let start = spans.map(\.start).min() ?? 0
        // A blocked job can wait for days after the last work was done. That must not squeeze the other bars.
        let end = spans.filter { $0.kind != .waiting }.map(\.end).max() ?? spans.map(\.end).max() ?? 0
        let least = max(end, spans.map(\.start).max() ?? 0) - start
        let (units, counts): ([Double], [Double]) = (
            [0.001, 0.1, 1, 60, 3_600, 86_400], [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 15, 20, 25, 30]
        )
        let steps = units.flatMap { unit in counts.map { $0 * unit } }
        origin = start
        step = steps.filter { $0 * Double(Self.intervals) >= least }.min() ?? least / Double(Self.intervals)
    }

    func html(title: String) -> HTML {
        let marks = (0...Self.intervals).map { (mark: Int) -> HTML in
            let label: String = mark == 0 ? "0" : Format.time(Double(mark) * step)
            return "<text x='\(100 * mark / Self.intervals)%' y='12'>\(label)</text>"
        }
        let legend: [HTML] = TimeSpan.Kind.allCases.map {
            "<span><svg aria-hidden='true'>\(Self.line($0, from: 0, to: 80, at: 50))</svg>\($0.rawValue)</span>"
        }
        return """
            <table id='spans' class='spans'><thead><tr><th>\(title)</th><th>State</th><th class='number'>Took</th>\
            <th><svg aria-hidden='true'>\(for: marks, { $0 })</svg></th></tr></thead><tbody>\(for: rows, { markup(of: $0) })</tbody></table>\
            <p class='hint key'>\(for: legend, { $0 })\(if: rows.contains { $0.isOnLongestPath }, "<span>◆ longest path</span>")</p>
            """
    }

    private func markup(of row: Row) -> HTML {
        let work = row.lanes.joined().filter { $0.name != nil }
        var took = Format.unknown
        if let start = work.map(\.start).min(), let end = work.map(\.end).max() { took = Format.time(end - start) }
        let isFolded = row.lanes.count > 1
        let bars: [HTML] = row.lanes.enumerated().map { (lane: Int, spans: [TimeSpan]) -> HTML in
            let height = 100 * (Double(lane) + 0.5) / Double(row.lanes.count)
            return "\(for: spans, { bar($0, at: height, hasTitle: !isFolded) })"
        }
        return """
            <tr class='depth-\(row.depth)\(if: row.isOnLongestPath, " longest")\(if: isFolded, " folded")'>\
            <td>\(row.name)\(if: row.isOnLongestPath, "<i role='img' aria-label='on the longest path'>◆</i>")</td>\
            <td>\(row.state)</td><td class='number'>\(took)</td><td><svg>\(for: bars, { $0 })</svg></td></tr>
            """
    }

    private func bar(_ span: TimeSpan, at height: Double, hasTitle: Bool) -> HTML {
        func percent(_ time: Double) -> Double { min(100, 100 * (time - origin) / (step * Double(Self.intervals))) }
        let (start, end) = (percent(span.start), percent(span.end))
        // An attempt or a step stays visible, however short it was.
        let width = max(end - start, span.name == nil ? 0 : 0.3)
        if width < 0.1 { return "" }
        let (length, offset) = (Format.time(span.end - span.start), Format.time(span.start - origin))
        let title: HTML =
            "<title>\(with: span.name, { "\($0): " })\(span.kind.rawValue), \(length) from \(offset)</title>"
        return Self.line(span.kind, from: start, to: start + width, at: height, title: hasTitle ? title : "")
    }

    private static func line(
        _ kind: TimeSpan.Kind, from start: Double, to end: Double, at height: Double, title: HTML = ""
    )
        -> HTML
    {
        let (left, right, middle) = (Format.tenths(start), Format.tenths(end), Format.tenths(height))
        return """
            <line class='\(kind.rawValue)' x1='\(left)%' x2='\(right)%' y1='\(middle)%' y2='\(middle)%'>\(title)</line>\
            \(if: kind == .failed, "<text class='cross' x='\(right)%' y='\(middle)%'>✕</text>")
            """
    }
}
