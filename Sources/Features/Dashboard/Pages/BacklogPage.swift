import BacklogCapability
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    func backlogPage() async throws -> WebPage {
        let name = self["name"].isEmpty ? nil : self["name"]
        let views = try await ListBacklogs(subsystem: name).perform(in: operations).backlogs
        let totals = HTML.table(
            ["Subsystem", "Mode", "#Waiting", "#Ready", "#Oldest", "#Running", "#Blocked groups", "#Workers"], views,
            empty: "No subsystem has a backlog. Only subsystems in the mode fair have one."
        ) { view in
            [
                "<a href='\(address("/backlog", ["name": view.subsystem]))'><b>\(view.subsystem)</b></a>",
                "\(view.mode)",
                "\(Format.capped(view.waiting))", "\(Format.capped(view.ready))",
                "\(view.ready > 0 ? Format.span(view.oldestSeconds) : Format.unknown)",
                "\(Format.capped(view.running))",
                "\(Format.capped(view.blockedGroups))", "\(Format.count(view.workers))",
            ]
        }
        let groups = try await blockedGroups(views)
        return WebPage(
            title: "Backlog", menu: "/backlog", refresh: 5,
            content: """
                <header><h1>Backlog</h1></header><section>\(totals)</section>
                \(HTML.section("Blocked groups", groups))
                \(HTML.section("Subjects with the most jobs", subjects(views)))
                """)
    }

    private func blockedGroups(_ views: [BacklogView]) async throws -> HTML {
        var rows: [(subsystem: String, group: BlockedGroup, error: HTML)] = []
        for view in views {
            for group in view.blocked {
                rows.append((view.subsystem, group, try await lastError(of: group, in: view.subsystem)))
            }
        }
        return .table(["Group", "Blocked by", "Error", "#Since", "#Waiting", ""], rows, empty: "No group is blocked.") {
            row in
            let id = "\(row.subsystem)/\(row.group.key)"
            let retry = button("Retry", "retry", ["id": id, "token": String(row.group.token)])
            let name: HTML? = access.hides(row.subsystem) ? nil : row.group.group.map { "<b>\($0, max: 200)</b>" }
            return [
                name ?? .concealed,
                "<a href='\(address("/job", ["id": id]))'>\(id, max: 250)</a> \(HTML.state(row.group.state))",
                row.error, .time(row.group.since), "\(Format.capped(row.group.waiting))",
                "\(if: row.group.state == JobState.discarded.rawValue, retry)\(button("Skip", "skip", ["id": id]))",
            ]
        }
    }

    private func lastError(of group: BlockedGroup, in subsystem: String) async throws -> HTML {
        if group.group == nil { return .concealed }
        guard let job = try await store.job(group.key, subsystem: subsystem, for: access).first else { return "" }
        let message = RawJSON(unchecked: job.errors).elements?.last?["message"]?.string
        return content(message ?? "", of: job.type, max: 160)
    }

    private func subjects(_ views: [BacklogView]) -> HTML {
        func size(_ jobs: SubjectBacklog) -> Int { jobs.waiting + jobs.running }
        let rows = views.filter { !access.hides($0.subsystem) }.flatMap { view in
            (view.subjects ?? []).map { (subsystem: view.subsystem, jobs: $0) }
        }.sorted { size($0.jobs) > size($1.jobs) }
        return .table(
            ["Subject", "Subsystem", "#Waiting", "#Oldest", "#Running", "#Weight"], rows,
            empty: "No subject that you can see has jobs."
        ) { row in
            let (jobs, search) = (
                row.jobs, address("/jobs", ["type": row.subsystem, "subject": row.jobs.subject, "exact": "true"])
            )
            return [
                jobs.subject.isEmpty ? "(none)" : "<a href='\(search)'>\(jobs.subject, max: 255)</a>",
                "\(row.subsystem)",
                "\(Format.capped(jobs.waiting))",
                "\(jobs.waiting > 0 ? Format.span(jobs.oldestSeconds) : Format.unknown)",
                "\(Format.capped(jobs.running))", "\(Format.weight(jobs.weight))",
            ]
        }
    }
}
