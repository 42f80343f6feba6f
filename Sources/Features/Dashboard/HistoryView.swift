import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import PostgresClient

extension HistoryPeriod {
    /// `length` follows "the last", `before` names the previous period, and `step` follows "per".
    var words: (tab: String, length: String, before: String, step: String) {
        switch self {
        case .hour: ("Hour", "hour", "the hour before", "minute")
        case .day: ("Day", "24 hours", "the day before", "15 min")
        case .week: ("Week", "7 days", "the week before", "2 h")
        case .quarter: ("90 days", "90 days", "the 90 days before", "day")
        }
    }

    fileprivate var axis: [Chart.Label] {
        let labels: [(seconds: Int, text: String)] =
            switch self {
            case .hour: [60, 30].map { ($0 * 60, "\($0) min ago") }
            case .day: [24, 16, 8].map { ($0 * 3_600, "\($0) h ago") }
            case .week: [7, 4, 2].map { ($0 * 86_400, "\($0) d ago") }
            case .quarter: [90, 60, 30].map { ($0 * 86_400, "\($0) d ago") }
            }
        return labels.map { (1 - Double($0.seconds) / Double(seconds), $0.text) } + [(1, "now")]
    }
}

/// How a mean duration differs from an earlier one.
struct DurationChange {
    /// Smaller differences count as none: a share of the earlier mean, and seconds.
    private static let (shareMin, secondsMin) = (0.1, 0.001)
    /// With fewer attempts in either time, a page gives no verdict.
    static let countMin = 5

    let now, before: Double

    init?(_ now: Double?, _ before: Double?) {
        guard let now, let before, before > 0 else { return nil }
        (self.now, self.before) = (now, before)
    }

    var isSmall: Bool { abs(now - before) < max(Self.secondsMin, before * Self.shareMin) }
    var tone: Tone { isSmall ? .note : now > before ? .warning : .good }

    var text: String {
        if isSmall { return "about the same" }
        if now >= 3 * before { return "\(Format.rate(now / before)) times as long" }
        return "\(Int((100 * abs(now - before) / before).rounded())) % \(now > before ? "slower" : "faster")"
    }
}

/// Draws the history of a type, a subsystem or the fleet.
struct HistoryView {
    private typealias Durations = KeyPath<HistoryCounts, LatencyCounts>
    /// The most columns of a histogram. Neighbouring buckets are merged to fit.
    private static let bucketsMax = 40

    let history: JobHistory
    let total, previousTotal: HistoryCounts

    init(_ history: JobHistory) {
        (self.history, total, previousTotal) = (history, history.total, history.previousTotal)
    }

    private var period: HistoryPeriod { history.period }
    private var before: String { period.words.before.prefix(1).uppercased() + period.words.before.dropFirst() }

    /// Short enough for an axis.
    private static func count(_ number: Double) -> String {
        number < 1e6 ? Format.count(Int(number)) : Format.tenths(number / 1e6) + "M"
    }

    // MARK: Over time

    /// Failures have a scale of their own, or they would vanish beside many successes.
    var outcomeCharts: HTML {
        func values(_ points: [JobHistory.Point], _ path: KeyPath<OutcomeCounts, Int>) -> [Double?] {
            points.map { Double($0.counts.outcomes[keyPath: path]) }
        }
        func previous(_ path: KeyPath<OutcomeCounts, Int>) -> [Chart.Series] {
            previousTotal.outcomes[keyPath: path] == 0 ? [] : [.init(before, .previous, values(history.previous, path))]
        }
        func summary(_ path: KeyPath<OutcomeCounts, Int>) -> String {
            let most = history.points.max { $0.counts.outcomes[keyPath: path] < $1.counts.outcomes[keyPath: path] }
            guard let most, most.counts.outcomes[keyPath: path] > 0 else { return "none" }
            return "\(Format.count(total.outcomes[keyPath: path])) in all, the most at \(name(of: most))"
        }
        let good = chart(
            "Jobs per \(period.words.step)", "Succeeded: \(summary(\.succeeded)).",
            [.init("Succeeded", .bars, values(history.points, \.succeeded))] + previous(\.succeeded), Self.count)
        var series: [Chart.Series] = [.init("Discarded", .badBars, values(history.points, \.discarded))]
        if total.outcomes.indeterminate > 0 {
            series.append(.init("Indeterminate", .warningBars, values(history.points, \.indeterminate)))
        }
        if total.outcomes.retried > 0 {
            series.append(.init("Retries", .warningLine, values(history.points, \.retried)))
        }
        let bad = chart(
            "Failures per \(period.words.step)", "Discarded: \(summary(\.discarded)). Retries: \(summary(\.retried)).",
            series, Self.count)
        return "<div class='columns'>\(good.html)\(bad.html)</div><p class='hint'>The last bar is not complete yet.</p>"
    }

    var runCharts: HTML { durationCharts(\.run, "attempts") }
    var waitCharts: HTML { durationCharts(\.wait, "waits") }

    private func durationCharts(_ path: Durations, _ things: String) -> HTML {
        let (now, earlier) = (total[keyPath: path], previousTotal[keyPath: path])
        guard now.total + earlier.total > 0 else { return "<p class='empty'>No \(things) were timed.</p>" }
        func values(_ points: [JobHistory.Point], _ share: Double) -> [Double?] {
            points.map { $0.counts[keyPath: path].quantile(share).map { $0 * 1_000 } }
        }
        var series: [Chart.Series] = [
            .init("Median", .line, values(history.points, 0.5)), .init("p95", .thinLine, values(history.points, 0.95)),
        ]
        if earlier.total > 0 {
            series.append(.init("Median \(period.words.before)", .previous, values(history.previous, 0.5)))
        }
        let summary = "The median is \(Format.time(now.quantile(0.5))), and p95 is \(Format.time(now.quantile(0.95)))."
        let lines = chart("Over time", summary, series) { Format.time($0 / 1_000) }
        func figure(_ title: String, _ value: (LatencyCounts) -> Double?) -> HTML {
            self.figure(title, Format.time(value(now)), before: value(earlier).map(Format.time))
        }
        return """
            <dl class='figures'>\(figure("Mean") { $0.mean })\(figure("Median") { $0.quantile(0.5) })\
            \(figure("p95") { $0.quantile(0.95) })\(figure("p99") { $0.quantile(0.99) })</dl>\
            <div class='columns'>\(lines.html)\(histogram(now, earlier, things, summary).html)</div>
            """
    }

    private func chart(
        _ title: String, _ summary: String, _ series: [Chart.Series], _ format: @escaping (Double) -> String
    ) -> Chart {
        let start = history.points[0].start.microsecondsSinceUnixEpoch
        let marks: [Chart.Label] = history.releases.map {
            (
                Double($0.at.microsecondsSinceUnixEpoch - start) / 1e6 / Double(period.seconds),
                "Release \(PrintableText.escaped(String($0.name.unicodeScalars.prefix(24))))"
            )
        }
        return Chart(
            title: title, summary: summary, columns: history.points.map(name), series: series, axis: period.axis,
            format: format, marks: marks)
    }

    private func name(of point: JobHistory.Point) -> String {
        let text = point.start.iso8601
        let (date, time) = (text.prefix(10), text.dropFirst(11).prefix(5))
        return period == .quarter ? String(date) : "\(date) \(time) UTC"
    }

    /// Shows shares, so that periods with different numbers of jobs can be compared.
    private func histogram(_ now: LatencyCounts, _ earlier: LatencyCounts, _ things: String, _ summary: String) -> Chart
    {
        var both = now
        both.add(earlier)
        let used = both.buckets
        let size = (used.count + Self.bucketsMax - 1) / Self.bucketsMax
        let ranges = stride(from: 0, to: used.count, by: size).map {
            (lower: used[$0].lower, upper: used[min($0 + size, used.count) - 1].upper)
        }
        func shares(_ counts: LatencyCounts) -> [Double?] {
            let (buckets, all) = (counts.buckets, Double(max(1, counts.total)))
            return ranges.map { range in
                let inside = buckets.filter { $0.lower >= range.lower && $0.lower < range.upper }
                return 100 * Double(inside.reduce(0) { $0 + $1.count }) / all
            }
        }
        let bounds =
            ranges.map { Format.time($0.lower) }
            + [used[used.count - 1].upper].map { $0.isFinite ? Format.time($0) : "∞" }
        let ticks = Set((0...3).map { $0 * ranges.count / 3 }).sorted()
        return Chart(
            title: "Share of \(things)", summary: summary,
            columns: ranges.indices.map { "\(bounds[$0]) to \(bounds[$0 + 1])" },
            series: [.init("Last \(period.words.length)", .bars, shares(now))]
                + (earlier.total > 0 ? [.init(before, .previous, shares(earlier))] : []),
            axis: ticks.map { (Double($0) / Double(ranges.count), bounds[$0]) },
            format: { $0 < 0.05 ? "<0.1 %" : $0 == $0.rounded() ? "\(Int($0)) %" : Format.tenths($0) + " %" })
    }

    // MARK: Numbers

    func figure(_ title: String, _ value: String, before: String?, link: String? = nil) -> HTML {
        let name: HTML = link.map { "<a href='\($0)'>\(title)</a>" } ?? "\(title)"
        return
            "<div><dt>\(name)</dt><dd>\(value)\(with: before, { "<small>\($0) \(period.words.before)</small>" })</dd></div>"
    }

    func figure(_ title: String, _ path: KeyPath<OutcomeCounts, Int>, link: String? = nil) -> HTML {
        let earlier = previousTotal == HistoryCounts() ? nil : Format.count(previousTotal.outcomes[keyPath: path])
        return figure(title, Format.count(total.outcomes[keyPath: path]), before: earlier, link: link)
    }

    /// The numbers of the charts, for those who use no mouse, in 12 or 15 rows.
    var table: HTML {
        let size = period.steps / (period == .quarter ? 15 : 12)
        let starts = stride(from: 0, to: period.steps, by: size).reversed()
        return .table(
            ["From", "#Succeeded", "#Discarded", "#Retries", "#Median run", "#Run p95", "#Median wait"], Array(starts)
        ) { start in
            let sum = Self.sum(history.points[start..<start + size])
            return [
                "\(name(of: history.points[start]))", "\(sum.outcomes.succeeded)", "\(sum.outcomes.discarded)",
                "\(sum.outcomes.retried)", "\(Format.time(sum.run.quantile(0.5)))",
                "\(Format.time(sum.run.quantile(0.95)))",
                "\(Format.time(sum.wait.quantile(0.5)))",
            ]
        }
    }

    private static func sum(_ points: some Sequence<JobHistory.Point>) -> HistoryCounts {
        points.reduce(into: HistoryCounts()) { $0.add($1.counts) }
    }

    // MARK: Is it slower?

    /// Compares means, which are exact. A recent change hardly moves the mean of a day, so shorter times are compared too.
    ///
    /// - Parameter finer: the history of ``finerPeriod``.
    func verdict(finer: HistoryView?) -> HTML {
        let words = period.words
        var lines = [comparison("The last \(words.length)", total.run, words.before, previousTotal.run)]
        if period == .day {
            let (now, earlier) = (Self.sum(history.points.suffix(4)), Self.sum(history.previous.suffix(4)))
            lines.append(comparison("The last hour", now.run, "at this time yesterday", earlier.run))
        }
        lines.append(sinceRelease ?? finer?.sinceRelease)
        let known = lines.compactMap { $0 }
        var tooEarly: HTML = ""
        if let release = history.releases.last, sinceRelease == nil, finer?.sinceRelease == nil,
            (finer ?? self).runs(around: release.at).since.total < DurationChange.countMin
        {
            tooEarly = .notice(
                .note,
                """
                <b>Since release \(release.name, max: 100): no comparison yet.</b> It needs \(DurationChange.countMin) \
                attempts after the release. Attempts just after it are not counted.
                """)
        }
        guard known.isEmpty else { return "\(for: known, { $0 })\(tooEarly)" }
        let none = HTML.notice(
            .note,
            """
            <b>No comparison with \(words.before).</b> It needs \(DurationChange.countMin) timed attempts in each period. \
            This one has \(total.run.total), and \(words.before) had \(previousTotal.run.total).
            """)
        return "\(none)\(tooEarly)"
    }

    /// If the columns are too wide to judge the latest release: the shortest period that has it.
    var finerPeriod: HistoryPeriod? {
        guard let release = history.releases.last, sinceRelease == nil else { return nil }
        let age = Int((history.now.microsecondsSinceUnixEpoch - release.at.microsecondsSinceUnixEpoch) / 1_000_000)
        return HistoryPeriod.allCases.first { $0.seconds < period.seconds && age < $0.seconds - $0.seconds / $0.steps }
    }

    private var sinceRelease: HTML? {
        guard let release = history.releases.last else { return nil }
        let (earlier, since) = runs(around: release.at)
        return comparison("Since release \(release.name, max: 100)", since, "before it", earlier)
    }

    /// Skips the column that contains the release: it mixes attempts from before and after.
    private func runs(around time: PostgresTimestamp) -> (earlier: LatencyCounts, since: LatencyCounts) {
        let next = history.points.firstIndex { $0.start > time } ?? history.points.count
        let earlier = (history.previous + history.points[..<max(0, next - 1)]).suffix(period.steps)
        return (Self.sum(earlier).run, Self.sum(history.points[next...]).run)
    }

    private func comparison(_ time: HTML, _ now: LatencyCounts, _ other: String, _ earlier: LatencyCounts) -> HTML? {
        guard min(now.total, earlier.total) >= DurationChange.countMin,
            let change = DurationChange(now.mean, earlier.mean)
        else { return nil }
        return .notice(
            change.tone,
            """
            <b>\(time): \(change.text).</b> <span>An attempt ran for \(Format.time(change.now)) on average, \
            and for \(Format.time(change.before)) \(other).</span>
            """)
    }
}
