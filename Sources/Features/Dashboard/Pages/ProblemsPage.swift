import FleetDoctor
import FleetModel
import FleetPages
import FleetStatus

/// The alarms, and the findings of `gaia doctor`. Pages show their advice and a link, and never their commands.
extension DashboardPages {
    private static let findingsMax = 100
    private static let decisionsMax = 10

    /// All alarms and each kind of finding, or all findings with one code.
    func problemsPage() async -> WebPage {
        let state = await dashboard.watch.use().read()
        let code = self["code"]
        let all = state.doctor.content?.findings ?? []
        let findings = code.isEmpty ? Self.findings(state) : all.filter { $0.fault.code == code }
        let summary: HTML = """
            <p id='explanation'>\(findings.first?.fault.summary ?? "The latest check has no such finding.") \
            <a href='/problems'>All problems</a></p>
            """
        let list: HTML = "<div id='alarms'>\(alarms(Self.problems(state), atMost: Self.findingsMax))</div>"
        return WebPage(
            title: "Problems", menu: "/", refresh: 2,
            content: "<header><h1>Problems</h1></header>\(code.isEmpty ? list : summary)\(checks(state, findings))")
    }

    /// The alarms and the errors among the findings, the most urgent first.
    static func problems(_ state: FleetWatch.State) -> [Alarm] {
        let alarms = state.frame.alarms
        let errors = findings(state).filter { $0.fault.level == .error }.map {
            Alarm(
                .bad, "\($0.place): \($0.message)", $0.advice,
                link: Alarm.Link("Show the finding", "/problems", ["code": $0.fault.code]))
        }
        let urgent = alarms.prefix { $0.decisions != nil || $0.level == .bad }
        return Array(urgent) + errors + Array(alarms.dropFirst(urgent.count))
    }

    /// All alarms that wait for a decision, each with up to `limit` rows, and then up to `limit` others.
    func alarms(_ all: [Alarm], atMost limit: Int) -> HTML {
        let alarms = all.filter { $0.decisions == nil }
        let shown: [HTML] = alarms.prefix(limit).map { alarm in
            .notice(Tone(rawValue: alarm.level.rawValue) ?? .note, sentence(alarm))
        }
        let rest = alarms.count - shown.count
        let more: HTML = "<p><a href='/problems'>\(rest) more \(rest == 1 ? "alarm" : "alarms")</a></p>"
        let waiting: [HTML] = all.filter { $0.decisions != nil }.map {
            decisions(of: $0, atMost: min(limit, Self.decisionsMax))
        }
        let first = HTML.section("Waiting for a decision", "\(for: waiting, { $0 })")
        return "\(if: !waiting.isEmpty, first)\(for: shown, { $0 })\(if: rest > 0, more)"
    }

    private func sentence(_ alarm: Alarm) -> HTML {
        """
        <b>\(alarm.text(hiding: access.hides, quotes: access.hidesTexts), max: 1_000)</b> \(if: !alarm.advice.isEmpty, "<span>→ \(alarm.advice, max: 300)</span>")\
        <a href='\(address(alarm.link.path, alarm.link.query))'>\(alarm.link.title)</a>
        """
    }

    private func decisions(of alarm: Alarm, atMost limit: Int) -> HTML {
        let all = alarm.decisions ?? []
        let table = HTML.table(["Job", "Message", "#Since", ""], Array(all.prefix(limit)), bytesMax: 14_000) {
            decision in
            let buttons: [HTML] = decision.choices.map { choice in
                let input: HTML? = choice.input.map {
                    "<input name='\($0.name)' aria-label='\($0.label)' placeholder='\($0.label)'\(if: $0.isRequired, " required")>"
                }
                return button(choice.title, choice.verb, choice.fields, inputs: input ?? "")
            }
            return [
                "<a href='\(address(decision.link.path, decision.link.query))'>\(decision.title, max: 120)</a><small>\(decision.facts, max: 300)</small>",
                content(decision.text, of: decision.type, max: 2_000), "\(with: decision.since, { HTML.time($0) })",
                "\(for: buttons, { $0 })",
            ]
        }
        return
            "<div class='decisions' role='group' aria-label='\(alarm.link.title)'>\(HTML.notice(.warning, sentence(alarm)))\(if: !all.isEmpty && limit > 0, table)</div>"
    }

    /// The first finding of each kind, unless alarms report it too: they are more recent.
    static func findings(_ state: FleetWatch.State) -> [Finding] {
        var seen = Set(state.frame.alarms.compactMap(\.fault))
        return state.doctor.content?.findings.filter { !$0.fault.hasAlarm && seen.insert($0.fault).inserted } ?? []
    }

    func checks(_ state: FleetWatch.State, _ findings: [Finding]) -> HTML {
        guard let report = state.doctor.content else {
            return .section(
                "Deployment", "<p class='empty'>The first check of the broker and the database has not ended yet.</p>")
        }
        let table = HTML.table(
            ["Finding", "Problem", "Remedy"], findings, empty: "No problems found.", bytesMax: 30_000
        ) {
            finding in
            let fault = finding.fault
            let others = report.findings.count { $0.fault == fault } - findings.count { $0.fault == fault }
            let badge = HTML.badge(fault.code, fault.level == .error ? .bad : .warning)
            let link = address("/problems", ["code": fault.code])
            let more: HTML = " and <a href='\(link)'>\(others) more</a>"
            return [
                "<a href='\(link)'>\(badge)</a>",
                "\(finding.message, max: 600)<small>\(finding.place, max: 200)\(if: others > 0, more)</small>",
                "\(finding.advice, max: 600)",
            ]
        }
        return .section(
            "Deployment", aside: "Checked \(Format.span(state.doctor.age(at: state.now) ?? 0)) ago",
            "\(table)\(for: report.unreachable + report.notChecked, { "<p class='hint'>Not checked: \($0, max: 400)</p>" })"
        )
    }
}
