import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    func jobsPage() async throws -> WebPage {
        var fields = fields
        // Logs and commands name a job as SUBSYSTEM/KEY.
        if self["type"].isEmpty, let job = JobIdentity(self["key"]), try await !store.states(of: [job]).isEmpty {
            (fields["key"], fields["type"]) = (job.key, job.subsystem)
        }
        if self["subject"].isEmpty { fields["exact"] = nil }
        let filter = try operations.filter(fields)
        let (page, total) = try await operations.search(filter, after: fields["after"])
        let table = HTML.table(
            ["Key", "State", "Type", "Subject", "#Attempt", "#Created"], page.jobs,
            empty: page.next == nil ? "No jobs found." : "No jobs found so far.", bytesMax: 75_000
        ) { job in
            [
                .link(to: job.identity), .state(job.state), "\(job.type, max: 120)",
                "\(with: job.subject, { content($0, of: job.type, max: 80) })", "\(job.attempt)", .time(job.createdAt),
            ]
        }
        let first = self["after"].isEmpty ? nil : address("/jobs", filter.fields)
        let next = page.next.map { address("/jobs", filter.fields.merging(["after": $0]) { $1 }) }
        let isCut = page.searchedTo != nil
        let notes: HTML = """
            \(with: page.searchedTo, { "Jobs created before \(HTML.time($0)) were not searched yet." })
            \(if: !filter.cause.isEmpty || filter.state == "discarded", "Jobs that were dropped or resolved are left out.")
            \(if: !filter.subject.isEmpty && !settings.hiddenTypes.isEmpty, "A search by subject leaves out hidden types.")
            Not searched: jobs that are still only in a queue, and jobs that retention has deleted.
            """
        return WebPage(
            title: "Jobs", menu: "/jobs",
            content: """
                <header><h1>Jobs</h1>\(if: isOperator, "<a class='button' href='/types'>Enqueue a job</a>")</header>
                <section aria-label='Search'>\(try await searchForm(filter))</section>
                <section aria-label='Results'><header><h2 id='total'>\(total.text)</h2>
                <div>\(if: total != JobCount(), bulkButtons(filter))</div></header>
                \(table)<footer><p class='hint'>\(notes)</p>\(with: first, { "<a class='button' href='\($0)'>Newest</a>" })
                \(with: next, { "<a class='button' rel='next' href='\($0)#further'>\(isCut ? "Search further" : "Older")</a>" })
                </footer></section>\(try await bulkActions())
                """)
    }

    private func searchForm(_ filter: JobFilter) async throws -> HTML {
        let known = try await store.knownTypes()
        let names = Array((known.subsystems.sorted() + known.types.sorted()).prefix(Self.rowsMax))
        let cause: HTML = "<label>Cause<input name='cause' value='\(filter.cause)'></label>"
        return """
            <form class='filters' action='/jobs'>
            <label>Subject<input name='subject' value='\(filter.subject)'></label>
            <label>Subject matches<select name='exact'><option value=''>by its start</option>
            <option value='true'\(if: filter.isExact, " selected")>exactly</option></select></label>
            <label>Key starts with<input name='key' value='\(filter.key)'></label>
            <label>Type or subsystem<input name='type' list='types' value='\(filter.type)'></label>
            <label>Run<input name='run' value='\(filter.run)'></label>
            <label>State<select name='state'><option value=''>any</option>
            \(HTML.options(JobFilter.states, selected: filter.state))</select></label>
            <label>Created from (UTC)<input name='from' value='\(self["from"])' placeholder='2h, or 2026-01-31 08:00'></label>
            <label>Created before (UTC)<input name='until' value='\(self["until"])' placeholder='30m, or 2026-02-01'></label>
            \(if: !filter.cause.isEmpty, cause)
            <button class='primary'>Search</button><datalist id='types'>\(HTML.options(names))</datalist></form>
            """
    }
}
