import BacklogCapability
import FleetHost
import FleetModel
import FleetOperations
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    func limitsPage() async throws -> WebPage {
        let limits = try await ListLimits().perform(in: operations).limits
        let table = HTML.table(
            ["Limit", "Permits", "#Waiting", "#Used/s", "#Rate/s", "#Burst", ""], limits.filter { matches($0.name) },
            empty: "No limits found."
        ) { limit in
            let name = ["limit": limit.name]
            let closed: HTML? = limit.closedUntil.map {
                " \(HTML.badge("closed", .warning))<small>\(limit.reason ?? "", max: 200) · opens \(HTML.time($0))</small>"
            }
            let warning: HTML? = limit.warning.map { "<small>\($0.withoutCommand, max: 400)</small>" }
            let pattern: HTML? = limit.pattern.map { "<small>limited by \($0, max: 200)</small>" }
            let isRule = pattern == nil && (limit.rate != nil || limit.concurrency != nil)
            return [
                "<b>\(limit.name, max: 200)</b>\(closed ?? "")\(pattern ?? "")\(warning ?? "")",
                limit.concurrency.map { .meter(limit.held, of: $0) } ?? "\(limit.held)",
                "\(limit.short + limit.waiting)", "\(Format.rate(limit.usedPerSecond))", "\(Self.exact(limit.rate))",
                "\(Self.exact(limit.burst))",
                "\(if: closed != nil, button("Open", "open limit", name))\(if: isRule, button("Remove", "remove limit", name))",
            ]
        }
        let inputs: HTML = """
            <label>Name or pattern<input name='limit' placeholder='api.host.*' required></label>
            <label>Rate per second<input type='number' name='rate' min='0' step='any'></label>
            <label>Concurrency<input type='number' name='concurrency' min='0'></label>
            """
        let form = HTML.section(
            "Set a limit", aside: "An empty field keeps its value, and 0 removes it",
            "<div class='filters'>\(button("Set", "set limit", isPrimary: true, inputs: inputs))</div>")
        let gap: HTML = "<p class='hint'>Only the first \(limits.count) limits were searched.</p>"
        return WebPage(
            title: "Limits", menu: "/limits", refresh: 2,
            content: """
                \(headingWithFilter("Limits"))<section>\(table)\(if: limits.count == FleetStore.limitsListedMax, gap)</section>
                \(if: isOperator, form)
                """)
    }

    private static func exact(_ number: Double?) -> String {
        guard let number else { return Format.unknown }
        return Int(exactly: number).map { Format.count($0) } ?? "\(Float(number))"
    }

    func setLimit() throws -> Action {
        let (rate, concurrency) = try (number("rate", 0...1e12), number("concurrency", 0...1_000_000))
        return Action(SetLimit(self["limit"], rate: rate, concurrency: concurrency), in: operations, question: nil)
    }
}
