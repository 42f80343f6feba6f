import FleetHost
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    /// Fewer than in other lists, because each row has two forms and a payload.
    private static let schedulesMax = 20
    private static let skippedTicksMax = 100

    func schedulesPage() async throws -> WebPage {
        if !self["name"].isEmpty { return try await schedulePage(self["name"]) }
        let found = try await store.schedules(after: self["after"], atMost: Self.schedulesMax + 1)
        let shown = Array(found.prefix(Self.schedulesMax))
        let table = HTML.table(
            ["Schedule", "When", "Job", "#Skipped", "#Last", "#Next", ""], shown,
            empty: "There are no schedules. Add one with <code>gaia cron set</code>."
        ) { schedule in
            [
                "<a href='\(address("/schedules", ["name": schedule.name]))'><b>\(schedule.name, max: 200)</b></a>",
                "<code>\(schedule.expression, max: 100)</code><small>\(schedule.zone, max: 60)</small>",
                "\(schedule.type, max: 120)<small>\(content(schedule.payload, of: schedule.type, max: 120))</small>",
                "\(schedule.skipped)", .time(schedule.lastAt), Self.next(of: schedule),
                "\(pauseButton(schedule))\(button("Remove", "remove schedule", ["schedule": schedule.name]))",
            ]
        }
        let next = found.count > shown.count ? shown.last.map { address("/schedules", ["after": $0.name]) } : nil
        return WebPage(
            title: "Schedules", menu: "/schedules", refresh: 5,
            content: """
                <header><h1>Schedules</h1></header>
                <section>\(table)\(with: next, { "<footer><a class='button' rel='next' href='\($0)'>More</a></footer>" })</section>
                """)
    }

    private func schedulePage(_ name: String) async throws -> WebPage {
        guard let schedule = try await store.schedule(named: name) else {
            throw PageError("There is no such schedule. It may have been removed.", status: 404)
        }
        let skipped = HTML.table(
            ["Tick", "Reason", "Why"], try await store.skippedTicks(of: name, atMost: Self.skippedTicksMax),
            empty: "No skipped ticks."
        ) { tick in
            [
                "\(tick.tick)", .badge(tick.reason.rawValue, tick.reason == .paused ? .note : .warning),
                "\(tick.reason.explanation(job: tick.job), max: 300)",
            ]
        }
        // The id changes with each job, so a form that is sent twice creates one job.
        let id = "dashboard-\((schedule.lastAt ?? schedule.nextAt).filter(\.isNumber))"
        let run = button("Run now", "run schedule", ["schedule": name, "run": id], isPrimary: true)
        let runs: HTML = "<a class='button' href='\(address("/runs", ["prefix": "cron/\(name)/"]))'>Show runs</a>"
        let personal = settings.hides(schedule.type) ? ["subject", "correlation id", "reply to"] : []
        let shown = ScheduleView(schedule, in: operations).facts.filter { !personal.contains($0.0) }
        let facts: HTML = """
            <dl class='facts'>\(for: shown, { "<dt>\($0.0)</dt><dd>\($0.1, max: 300)</dd>" })\
            <dt>payload</dt><dd>\(content(schedule.payload, of: schedule.type, max: 2_000))</dd>\
            <dt>next</dt><dd>\(Self.next(of: schedule))</dd><dt>last</dt><dd>\(HTML.time(schedule.lastAt))</dd></dl>
            """
        return WebPage(
            title: "Schedule", menu: "/schedules", refresh: 5,
            content: """
                <header><h1>\(name, max: 200)</h1><div>\(runs)\(pauseButton(schedule))\(run)</div></header>
                \(HTML.section("Schedule", facts))\(HTML.section("Latest skipped ticks", skipped))
                """)
    }

    private static func next(of schedule: CronRecord) -> HTML {
        if schedule.paused { return .badge(schedule.state, schedule.fault == nil ? .note : .bad) }
        let badge = HTML.badge(schedule.state, schedule.isOverdue ? .bad : .warning)
        return "\(if: schedule.isOverdue || schedule.waitsFor != nil, "\(badge) ")\(HTML.time(schedule.nextAt))"
    }

    private func pauseButton(_ schedule: CronRecord) -> HTML {
        let name = ["schedule": schedule.name]
        return schedule.paused ? button("Resume", "resume schedule", name) : button("Pause", "pause schedule", name)
    }

    func runSchedule() -> Action {
        Action(
            RunSchedule(self["schedule"], id: self["run"]), in: operations,
            question: "Create a job of this schedule now? Its next tick stays.")
    }

    func pauseSchedule(_ isPaused: Bool) -> Action {
        Action(PauseSchedule(self["schedule"], isPaused), in: operations, question: nil)
    }

    func removeSchedule() -> Action {
        Action(
            RemoveSchedule(self["schedule"]), in: operations,
            question: "Remove this schedule? Jobs that it has created still run.")
    }
}
