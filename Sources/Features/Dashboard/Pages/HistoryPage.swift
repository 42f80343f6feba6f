import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

extension HTML {
    /// Leads to the history of a type or a subsystem.
    static func link(toType name: String, over period: HistoryPeriod? = nil) -> HTML {
        "<a href='\(address("/type", ["name": name, "period": period?.rawValue ?? ""]))'>\(name, max: 120)</a>"
    }
}

/// The history of a type, of a subsystem or, without a name, of the fleet. It has only counts and times, so no type is hidden.
extension DashboardPages {
    static let historyGap: HTML = .notice(
        .warning, "The latest counts are incomplete: no dispatcher has added them up yet.")

    func historyPage() async throws -> WebPage {
        guard let period = self["period"].isEmpty ? .day : HistoryPeriod(rawValue: self["period"]) else {
            throw PageError(
                "'period' must be one of \(HistoryPeriod.allCases.map(\.rawValue).joined(separator: ", ")).")
        }
        let name = self["name"]
        let isType = !name.isEmpty && !JobType.isSubsystem(name)
        if isType { do { _ = try JobType(validating: name) } catch { throw PageError("\(error)", status: 404) } }
        let view = HistoryView(try await store.history(of: name.isEmpty ? nil : name, over: period))
        if !name.isEmpty, view.total == HistoryCounts(), view.previousTotal == HistoryCounts(),
            try await !store.knownTypes().subsystems.contains(String(name.prefix { $0 != "." })),
            try await store.history(of: name, over: .quarter).total == HistoryCounts()
        {
            throw PageError(
                "No worker has served '\(name)', and it has no history. Choose a name under Types.", status: 404)
        }
        var finer: HistoryView?
        if let period = view.finerPeriod {
            finer = HistoryView(try await store.history(of: name.isEmpty ? nil : name, over: period))
        }
        let tabs: [HTML] = HistoryPeriod.allCases.map {
            let link = address("/type", ["name": name, "period": $0.rawValue])
            return "<a href='\(link)'\(if: $0 == period, " aria-current='true'")>\($0.words.tab)</a>"
        }
        func jobs(_ state: String) -> String {
            address("/jobs", ["type": name, "state": state])
        }
        let outcomes: HTML = """
            <dl class='figures'>\(view.figure("Succeeded", \.succeeded, link: jobs("succeeded")))\
            \(view.figure("Discarded", \.discarded, link: jobs("discarded")))\(view.figure("Retries", \.retried))\
            \(view.figure("Cancelled", \.cancelled, link: jobs("cancelled")))\
            \(view.figure("Indeterminate", \.indeterminate, link: jobs("indeterminate")))</dl>\(view.outcomeCharts)
            """
        let links: HTML = """
            <a href='\(address("/jobs", ["type": name]))'>Jobs</a>\
            <a href='\(address("/failures", ["type": isType ? name : ""]))'>Failures by cause</a>
            """
        let title = name.isEmpty ? "All jobs" : name
        let types: HTML = isType ? "" : try await typeList(of: name, over: period)
        return WebPage(
            title: title, menu: "/types", refresh: period == .hour ? 5 : 30,
            content: """
                <header><h1>\(title)</h1><div class='tabs' role='group' aria-label='Period'>\(for: tabs, { $0 })</div></header>
                <div id='verdict'>\(if: !view.history.isComplete, Self.historyGap)\(view.verdict(finer: finer))</div>
                \(HTML.section("Outcomes", aside: links, outcomes))
                \(HTML.section("Run time", aside: "of attempts that succeeded or failed", view.runCharts))
                \(HTML.section("Wait", aside: "from published or due until the first claim", view.waitCharts))\(types)
                <section><details><summary>The numbers as a table</summary>\(view.table)\(releases(view.history))</details></section>
                """)
    }

    private func releases(_ history: JobHistory) -> HTML {
        if history.releases.isEmpty { return "" }
        return .table(["Release", "#First seen"], history.releases.reversed(), bytesMax: 3_000) {
            ["\($0.name, max: 100)", .time($0.at.iso8601)]
        }
    }

    /// The types of a subsystem, or of all if its name is empty. The busiest come first.
    private func typeList(of subsystem: String, over period: HistoryPeriod) async throws -> HTML {
        let types = try await store.historyTotals(over: period).types
            .filter { subsystem.isEmpty || $0.type.hasPrefix(subsystem + ".") }
            .sorted { $0.outcomes.ended > $1.outcomes.ended }
        let table = HTML.table(
            ["Type", "#Succeeded", "#Discarded", "#Mean wait", "#Mean run"], types,
            empty: "No job has ended in this time.", bytesMax: 6_000
        ) {
            [
                .link(toType: $0.type, over: period), "\($0.outcomes.succeeded)", "\($0.outcomes.discarded)",
                "\(Format.time($0.meanWait))", "\(Format.time($0.meanRun))",
            ]
        }
        return .section("Types", aside: "<a href='\(address("/types", ["name": subsystem]))'>All types</a>", table)
    }
}
