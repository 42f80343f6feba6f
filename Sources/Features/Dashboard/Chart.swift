import FleetPages
import FleetStatus

/// A plot of columns of equal width, as SVG. The shapes stretch with the page, and the text keeps its size.
struct Chart {
    /// The style sheet has a class for each. They differ in pattern or weight, not only in colour.
    enum Style: String {
        case bars
        case badBars = "bars bad"
        case warningBars = "bars warning"
        case line
        case thinLine = "line thin"
        case warningLine = "line thin warning"
        case previous = "line previous"

        var isBars: Bool { rawValue.hasPrefix("bars") }
    }

    struct Series {
        let name: String
        let style: Style
        /// One for each column; nil leaves a gap in a line.
        let values: [Double?]

        init(_ name: String, _ style: Style, _ values: [Double?]) {
            (self.name, self.style, self.values) = (name, style, values)
        }
    }

    /// A text at a place from 0 (left) to 1 (right).
    typealias Label = (place: Double, text: String)

    /// How many of the last marks the tooltips name.
    private static let namedMarksMax = 10

    let title: String
    /// What it shows, in a sentence, for those who cannot see it.
    let summary: String
    /// The name of each column, for its tooltip.
    let columns: [String]
    /// Bars are stacked in this order.
    let series: [Series]
    let axis: [Label]
    let format: (Double) -> String
    var marks: [Label] = []

    var html: HTML {
        let top = self.top
        let legend: HTML =
            "\(for: series, { "<span class='legend \($0.style.rawValue)'>\($0.name)</span>" })"
        let grid: [HTML] = [(0, format(top)), (50, format(top / 2)), (100, "0")].map { y, text in
            "<line x2='100%' y1='\(y)%' y2='\(y)%'/><text class='value' x='-8' y='\(y)%'>\(text)</text>"
        }
        return """
            <figure class='chart'><figcaption><b>\(title)</b>\(legend)</figcaption>\
            <svg role='img' aria-label='\(title). \(summary)'>\(for: grid, { $0 })\
            <g class='axis'>\(for: axis, { "<text x='\(Self.percent($0.place))' y='100%' dy='17'>\($0.text)</text>" })</g>\
            <svg viewBox='0 0 \(String(10 * columns.count)) 1000' preserveAspectRatio='none'>\(shapes(top))\(markLines)\(tooltips)</svg>\
            \(markName)</svg></figure>
            """
    }

    /// The upper end of the scale. Its half is a round number too.
    private var top: Double {
        let stacks = columns.indices.map { index in
            series.filter(\.style.isBars).reduce(0.0) { $0 + ($1.values[index] ?? 0) }
        }
        let highest = (stacks + series.flatMap(\.values).compactMap { $0 }).max() ?? 0
        var power = 1.0
        while power * 10 < highest { power *= 10 }
        let factors: [Double] = power == 1 ? [2, 4, 6, 8] : [1.2, 1.6, 2, 3, 4, 6, 8]
        return power * (factors.first { power * $0 >= highest } ?? 10)
    }

    private func shapes(_ top: Double) -> HTML {
        func height(_ value: Double) -> Int { Int((1_000 * value / top).rounded()) }
        var floors = columns.map { _ in 1_000 }
        let paths: [HTML] = series.map { series in
            var path = ""
            for (index, value) in series.values.enumerated() {
                guard let value else { continue }
                if !series.style.isBars {
                    // A line of no length draws a dot, so a value between two gaps is visible.
                    let isFirst = index == 0 || series.values[index - 1] == nil
                    path += "\(isFirst ? "M" : "L")\(10 * index + 5) \(1_000 - height(value))\(isFirst ? "h0" : "")"
                } else if value > 0 {
                    // One job among thousands must be visible.
                    let size = max(20, height(value))
                    path += "M\(10 * index + 1) \(floors[index])v-\(size)h8v\(size)z"
                    floors[index] -= size
                }
            }
            return "<path class='\(series.style.rawValue)' d='\(path)'/>"
        }
        return "\(for: paths, { $0 })"
    }

    /// The style sheet gives the areas their size, which keeps the page small.
    private var tooltips: HTML {
        let areas: [HTML] = columns.indices.map { index in
            var lines = series.compactMap { series -> String? in
                guard let value = series.values[index], value > 0 else { return nil }
                return "\n\(series.style == .previous ? "Before" : series.name): \(format(value))"
            }
            lines += marks.suffix(Self.namedMarksMax).filter { x(of: $0) / 10 == index }.map { "\n" + $0.text }
            if lines.isEmpty { return "" }
            return "<rect x='\(String(10 * index))'><title>\(columns[index] + lines.joined())</title></rect>"
        }
        return "<g>\(for: areas, { $0 })</g>"
    }

    private func x(of mark: Label) -> Int { Int(mark.place * Double(10 * columns.count)) }

    private var markLines: HTML {
        "<path class='marks' d='\(marks.map { "M\(x(of: $0)) -30V1000" }.joined())'/>"
    }

    /// Only the last mark has a visible name, since names can overlap.
    private var markName: HTML {
        guard let mark = marks.last else { return "" }
        let anchor = mark.place > 0.6 ? "end" : mark.place < 0.4 ? "start" : "middle"
        return "<text class='mark \(anchor)' x='\(Self.percent(mark.place))' y='-8'>\(mark.text)</text>"
    }

    private static func percent(_ place: Double) -> String { Format.tenths(100 * min(1, max(0, place))) + "%" }
}
