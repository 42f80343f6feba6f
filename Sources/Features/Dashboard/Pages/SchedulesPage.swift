import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import SchedulesCapability

extension DashboardPages {
    /// Fewer than in other lists, because each row has three forms and a payload.
    private static let schedulesMax = 20
    private static let marksMax = 10
    private static let skippedTicksMax = 100

    func schedulesPage() async throws -> WebPage {
        if !self["name"].isEmpty { return try await schedulePage(self["name"]) }
        let found = try await store.schedules(after: self["after"], atMost: Self.schedulesMax + 1)
        let shown = Array(found.prefix(Self.schedulesMax))
        let runs = try await store.latestRuns(ofSchedules: shown.map(\.name))
        let masks = try await store.masks(of: shown.map(\.type), for: access)
        let table = HTML.table(
            ["Schedule", "Latest runs", "When", "Job", "#Last", "#Next", ""], shown, empty: "There are no schedules.",
            bytesMax: .max
        ) { schedule in
            let (name, latest) = (schedule.name, runs[ExactText(schedule.name)] ?? [])
            let view = ScheduleView(schedule, runs: latest, masks: masks, in: operations)
            return [
                "<a href='\(address("/schedules", ["name": name]))'><b>\(name, max: 200)</b></a>\(Self.failing(schedule))",
                "\(Self.marks(latest))<small><a href='\(Self.runsAddress(name))'>\(view.tally ?? "Show runs")</a></small>",
                "<code>\(schedule.expression, max: 100)</code><small>\(schedule.zone, max: 60)</small>",
                "\(schedule.type, max: 120)<small>\(viewable(view.payload?.text ?? "", of: schedule.type, max: 120))</small>",
                .time(schedule.lastAt),
                "\(Self.next(of: schedule))\(if: schedule.skipped > 0, "<small>\(schedule.skipped) skipped</small>")",
                "\(runButton(schedule))\(pauseButton(schedule))\(removeButton(schedule))",
            ]
        }
        let next = found.count > shown.count ? shown.last.map { address("/schedules", ["after": $0.name]) } : nil
        return WebPage(
            title: "Schedules", menu: "/schedules", refresh: 5,
            content: """
                <header><h1>Schedules</h1>\(if: isOperator, "<a class='button' href='/schedule-form'>Add a schedule</a>")</header>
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
        let latest = try await store.latestRuns(ofSchedules: [name])[ExactText(name)] ?? []
        let masks = try await store.masks(of: [schedule.type], for: access)
        let view = ScheduleView(schedule, runs: latest, masks: masks, in: operations)
        let runs: HTML = "<a class='button' href='\(Self.runsAddress(name))'>Show runs</a>"
        let edit: HTML = "<a class='button' href='\(address("/schedule-form", ["name": name]))'>Edit</a>"
        let personal = access.hides(schedule.type) ? ["subject", "correlation id", "reply to"] : []
        let shown = view.facts.filter { !personal.contains($0.0) }
        let facts: HTML = """
            <dl class='facts'>\(for: shown, { "<dt>\($0.0)</dt><dd>\($0.1, max: 300)</dd>" })\
            <dt>payload</dt><dd>\(viewable(view.payload?.text ?? "", of: schedule.type, max: 2_000))</dd>\
            <dt>next</dt><dd>\(Self.next(of: schedule))</dd><dt>last</dt><dd>\(HTML.time(schedule.lastAt))</dd></dl>
            """
        return WebPage(
            title: "Schedule", menu: "/schedules", refresh: 5,
            content: """
                <header><h1>\(name, max: 200)\(Self.failing(schedule))</h1>\
                <div>\(runs)\(if: isOperator && access.level(of: schedule.type) == .whole, edit)\
                \(removeButton(schedule))\(pauseButton(schedule))\(runButton(schedule, isPrimary: true))</div></header>
                <div class='columns'><div>\(HTML.section("Latest runs", aside: "\(view.tally ?? "")", Self.table(latest)))</div>
                <div>\(HTML.section("Schedule", facts))\(HTML.section("Latest skipped ticks", skipped))</div></div>
                """)
    }

    private static func runsAddress(_ name: String) -> String { address("/runs", ["prefix": "cron/\(name)/"]) }

    private static func failing(_ schedule: CronRecord) -> HTML {
        schedule.failures > 0 ? " \(HTML.badge("failing", .bad))" : ""
    }

    /// The oldest is on the left.
    private static func marks(_ runs: [ScheduledRun]) -> HTML {
        let states = runs.prefix(marksMax).reversed().map(\.state.rawValue)
        guard !states.isEmpty else { return "" }
        return """
            <span class='marks' role='img' aria-label='Oldest first: \(states.joined(separator: ", "))'>\
            \(for: states, { HTML.badge("", Tone(state: $0)) })</span>
            """
    }

    private static func table(_ runs: [ScheduledRun]) -> HTML {
        .table(["Run", "Outcome", "Error", "#Started"], runs, empty: "It has not run yet.", bytesMax: 40_000) { run in
            let name: HTML = "\(String(run.run.split(separator: "/").last ?? ""), max: 100)"
            let code: HTML = "\(run.code ?? "", max: 100)"
            let job = run.hasJobs ? run.job : nil
            let note: HTML = run.code == "key-taken" ? "It created no job." : "Its jobs were deleted."
            return [
                run.hasJobs
                    ? "<a href='\(address("/run", ["name": run.run]))'>\(name)</a>"
                    : "\(name)<small>\(note)</small>",
                .state(run.state.rawValue),
                job.map { "<a href='\(address("/job", ["id": $0.description]))'>\(code)</a>" }
                    ?? (run.code == nil ? "" : code),
                .time(run.at),
            ]
        }
    }

    private func runButton(_ schedule: CronRecord, isPrimary: Bool = false) -> HTML {
        button("Run now", "run schedule", ["schedule": schedule.name], isPrimary: isPrimary)
    }

    private func removeButton(_ schedule: CronRecord) -> HTML {
        button("Remove", "remove schedule", ["schedule": schedule.name, "after": self["after"]])
    }

    private static func next(of schedule: CronRecord) -> HTML {
        if schedule.paused { return .badge(schedule.state, schedule.fault == nil ? .note : .bad) }
        let badge = schedule.isOverdue ? HTML.badge("overdue", .bad) : .badge("waiting", .warning)
        return "\(if: schedule.isOverdue || schedule.waitsFor != nil, "\(badge) ")\(HTML.time(schedule.nextAt))"
    }

    private func pauseButton(_ schedule: CronRecord) -> HTML {
        let name = ["schedule": schedule.name]
        return schedule.paused ? button("Resume", "resume schedule", name) : button("Pause", "pause schedule", name)
    }
}
