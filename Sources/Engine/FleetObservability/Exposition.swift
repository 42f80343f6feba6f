/// The text format of metrics.
package enum ExpositionFormat: Sendable, CaseIterable {
    /// Prometheus' text format 0.0.4 (https://prometheus.io/docs/instrumenting/exposition_formats/).
    case prometheus
    /// OpenMetrics 1.0.0 (https://github.com/prometheus/OpenMetrics/blob/main/specification/OpenMetrics.md).
    case openMetrics

    /// The format for an `Accept` header: OpenMetrics if the client accepts it.
    package init(accepting values: [String]) {
        let isWanted = values.joined(separator: ",").split(separator: ",").contains { value in
            value.split(separator: ";").first?.filter { $0 != " " } == "application/openmetrics-text"
        }
        self = isWanted ? .openMetrics : .prometheus
    }

    package var contentType: String {
        switch self {
        case .prometheus: "text/plain; version=0.0.4; charset=utf-8"
        case .openMetrics: "application/openmetrics-text; version=1.0.0; charset=utf-8"
        }
    }
}

enum Exposition {
    static func text(_ samples: [MetricSample], _ format: ExpositionFormat) -> String {
        var text = ""
        let isOpen = format == .openMetrics
        for (name, rows) in Dictionary(grouping: samples, by: \.name).sorted(by: { $0.key < $1.key }) {
            // All series with the same name are a family. The first one describes it.
            let family = rows[0]
            // In OpenMetrics, the name of a counter's family has no `_total`. Only its samples have it.
            let title = isOpen && family.kind == .counter && name.hasSuffix("_total") ? String(name.dropLast(6)) : name
            // OpenMetrics does not allow counters whose samples do not end with `_total`.
            let kind = isOpen && family.kind == .counter && title == name ? "unknown" : family.kind.rawValue
            if isOpen {
                text += "# TYPE \(title) \(kind)\n"
                if let unit = unit(of: title) { text += "# UNIT \(title) \(unit)\n" }
            }
            if let help = family.help { text += "# HELP \(title) \(escaped(help, quotes: isOpen))\n" }
            if !isOpen { text += "# TYPE \(title) \(kind)\n" }
            for row in rows.sorted(by: { $0.labels.lexicographicallyPrecedes($1.labels) }) {
                write(name, row, to: &text)
            }
        }
        return isOpen ? text + "# EOF\n" : text
    }

    private static func unit(of title: String) -> String? {
        ["seconds", "bytes", "ratio"].first { title.hasSuffix("_" + $0) }
    }

    private static func write(_ name: String, _ row: MetricSample, to text: inout String) {
        switch row.value {
        case .number(let value): text += "\(name)\(braces(row.labels)) \(number(value))\n"
        case .histogram(let bounds, let counts, let count, let sum):
            for (bound, upTo) in zip(bounds.map(number) + ["+Inf"], counts + [count]) {
                text += "\(name)_bucket\(braces(row.labels + [MetricLabel(name: "le", value: bound)])) \(upTo)\n"
            }
            text += "\(name)_sum\(braces(row.labels)) \(number(sum))\n"
            text += "\(name)_count\(braces(row.labels)) \(count)\n"
        }
    }

    private static func braces(_ labels: [MetricLabel]) -> String {
        labels.isEmpty
            ? "" : "{" + labels.map { "\($0.name)=\"\(escaped($0.value, quotes: true))\"" }.joined(separator: ",") + "}"
    }

    private static func escaped(_ text: String, quotes: Bool) -> String {
        var escaped = ""
        for character in text.unicodeScalars {
            switch character {
            case "\\": escaped += "\\\\"
            case "\n": escaped += "\\n"
            case "\"" where quotes: escaped += "\\\""
            default: escaped.unicodeScalars.append(character)
            }
        }
        return escaped
    }

    private static func number(_ value: Double) -> String {
        if value.isNaN { return "NaN" }
        if value.isInfinite { return value < 0 ? "-Inf" : "+Inf" }
        return value == value.rounded() && abs(value) < 1e15 ? "\(Int64(value))" : "\(value)"
    }
}
