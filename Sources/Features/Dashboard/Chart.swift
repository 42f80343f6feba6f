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
            <svg viewBox='0 0 \(String(10 * columns.count)) 1000' preserveAspectRatio='none'>\(shapes(top))\(tooltips)</svg>\
            \(markers)</svg></figure>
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

    private var tooltips: HTML {
        let areas: [HTML] = columns.indices.map { index in
            let lines = series.compactMap { series in
                series.values[index].flatMap { $0 > 0 ? "\n\(series.name): \(format($0))" : nil }
            }
            if lines.isEmpty { return "" }
            return
                "<rect x='\(String(10 * index))' width='10' height='1000'><title>\(columns[index] + lines.joined())</title></rect>"
        }
        return "<g>\(for: areas, { $0 })</g>"
    }

    /// Only the last one has a visible name, since names can overlap.
    private var markers: HTML {
        let lines: [HTML] = marks.map {
            let x = Self.percent($0.place)
            return "<line x1='\(x)' x2='\(x)' y1='-4' y2='100%'><title>\($0.text)</title></line>"
        }
        let name: HTML? = marks.last.map {
            let anchor = $0.place > 0.75 ? "end" : $0.place < 0.25 ? "start" : "middle"
            return "<text x='\(Self.percent($0.place))' y='-8' class='\(anchor)'>\($0.text)</text>"
        }
        return "<g class='marks'>\(for: lines, { $0 })\(name ?? "")</g>"
    }

    private static func percent(_ place: Double) -> String { Format.tenths(100 * min(1, max(0, place))) + "%" }
}
