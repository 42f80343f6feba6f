import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

/// What the overview says about the last hour. The watch keeps it, so it stays while the database is away.
struct LastHour: Sendable {
    static let rowsMax = 5

    let history: JobHistory
    /// Those with the most jobs that need an operator come first, then those with the most retries, then the busiest.
    let types: [HistoryTotals.OfType]

    init(reading store: FleetStore) async throws {
        func rank(_ type: HistoryTotals.OfType) -> (Int, Int, Int) {
            (type.outcomes.discarded + type.outcomes.indeterminate, type.outcomes.retried, type.outcomes.ended)
        }
        history = try await store.history(over: .hour)
        types = try await store.historyTotals(over: .hour).types.sorted { rank($0) > rank($1) }
    }
}

extension DashboardPages {
    func lastHour(_ state: FleetWatch.State) -> HTML {
        let fault = state.snapshot.ledger.fault ?? state.lastHour.fault
        guard let hour = state.lastHour.content else {
            let text: HTML = fault.map { "The history could not be read: \($0, max: 300)" } ?? "Reading the history …"
            return .section("Last hour", "<p class='empty'>\(text)</p>")
        }
        let view = HistoryView(hour.history)
        let outcomes = view.total.outcomes
        let stale: HTML? = fault.map {
            .notice(
                .warning,
                "This is the hour until \(HTML.time(hour.history.now.iso8601)). Newer counts could not be read: \($0, max: 300)"
            )
        }
        let figures: HTML = """
            \(view.figure("Succeeded", \.succeeded))\(view.figure("Discarded", \.discarded, link: "/failures"))\
            \(view.figure("Retries", \.retried))\(view.figure("Cancelled", \.cancelled))\
            \(if: outcomes.indeterminate > 0, view.figure("Indeterminate", \.indeterminate, link: "/jobs?state=indeterminate"))
            """
        let content: HTML = """
            \(stale ?? "")\(if: !hour.history.isComplete, Self.historyGap)<dl class='figures'>\(figures)</dl>\(view.outcomeCharts)
            """
        return """
            \(HTML.section("Last hour", aside: "<a href='/type'>Durations and longer periods</a>", content))\
            <div class='columns'>\(causes(state.snapshot.ledger.content?.failures.causes ?? []))\(types(of: hour))</div>
            """
    }

    /// Only jobs that are still discarded count here.
    private func causes(_ causes: [DiscardedGroup]) -> HTML {
        let table = HTML.table(
            ["Cause", "#Jobs", "#Last"], Array(causes.prefix(LastHour.rowsMax)),
            empty: "No job of the last hour is discarded now."
        ) { cause in
            let message = access.shown(cause.message, of: cause.type)
            return [
                """
                <a href='\(address("/failure", ["group": cause.name]))'>\(Self.code(cause))</a> \
                <span class='hint'>\(origin(cause))</span>\
                \(if: message != nil, "<small>\(cause.count > 1 ? "The latest of them: " : "")\(message ?? "", max: 140)</small>")
                """,
                "\(cause.lastHour)", .time(cause.last),
            ]
        }
        return .section("Causes in the last hour", aside: "<a href='/failures'>All failures</a>", table)
    }

    private func types(of hour: LastHour) -> HTML {
        let table = HTML.table(
            ["Type", "#Discarded", "#Retries", "#Succeeded", "#Mean run"], Array(hour.types.prefix(LastHour.rowsMax)),
            empty: "No job has ended in the last hour."
        ) {
            let (counts, unsure) = ($0.outcomes, $0.outcomes.indeterminate)
            return [
                "\(HTML.link(toType: $0.type))\(if: unsure > 0, "<small>\(unsure) indeterminate</small>")",
                counts.discarded > 0 ? .badge(Format.count(counts.discarded), .bad) : "0", "\(counts.retried)",
                "\(counts.succeeded)", "\(Format.time($0.meanRun))",
            ]
        }
        return .section(
            "Types in the last hour", aside: "<a href='/type?period=hour'>All \(hour.types.count)</a>", table)
    }
}
