import FleetHost
import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    private static let countTimeMax: Duration = .seconds(10)

    func jobsPage() async throws -> WebPage {
        var fields = fields
        // Logs and commands name a job as SUBSYSTEM/KEY.
        if self["type"].isEmpty, let job = JobIdentity(self["key"]), try await !store.states(of: [job]).isEmpty {
            (fields["key"], fields["type"]) = (job.key, job.subsystem)
        }
        if self["subject"].isEmpty, self["key"].isEmpty { fields["exact"] = nil }
        let (filter, cursor) = (try operations.filter(fields), fields["after"])
        let longTime = self["count"] == "all" ? min(settings.timeout / 2, Self.countTimeMax) : nil
        let (page, counts, countedTo) = try await operations.paging(after: cursor) {
            try await store.searchByState(filter, after: cursor, countingFor: longTime)
        }
        let total = counts[filter.state] ?? JobCount()
        let buttons: HTML = total == JobCount() ? "" : bulkButtons(filter)
        let table = try await jobTable(
            page.jobs, empty: page.next == nil ? "No jobs found." : "No jobs found so far.",
            canSelect: !buttons.text.isEmpty)
        let first = self["after"].isEmpty ? nil : address("/jobs", filter.fields)
        let next = page.next.map { address("/jobs", filter.fields.merging(["after": $0]) { $1 }) }
        let isCut = page.searchedTo != nil
        let notes: HTML = """
            \(with: page.searchedTo, { "Jobs created before \(HTML.time($0)) were not searched yet." })
            \(if: counts["discarded"] != JobCount() || filter.state == "discarded", "The discarded jobs leave out those that were dropped or resolved.")
            \(if: !filter.subject.isEmpty && !settings.hiddenTypes.isEmpty, "A search by subject leaves out hidden types.")
            A duration counts from the first claim. Not searched: jobs that are still only in a queue, and jobs that retention has deleted.
            """
        return WebPage(
            title: "Jobs", menu: "/jobs",
            content: """
                <header><h1>Jobs</h1>\(if: isOperator, "<a class='button' href='\(address("/enqueue", ["type": JobType.isSubsystem(filter.type) ? "" : filter.type]))'>Enqueue a job</a>")</header>
                <section aria-label='Search'>\(try await searchForm(filter))</section>
                \(with: filter.contentNotice, { HTML.notice(.note, "\($0)") })\(stateTabs(filter, counts))\(with: countedTo, { countingNote(filter, to: $0) })
                <section aria-label='Results' id='jobs'><header><h2 id='total'>\(total.text)</h2><div>\(buttons)</div></header>
                \(table)<footer><p class='hint'>\(notes)</p>\(with: first, { "<a class='button' href='\($0)'>Newest</a>" })
                \(with: next, { "<a class='button' rel='next' href='\($0)#further'>\(isCut ? "Search further" : "Older")</a>" })
                </footer></section>\(try await bulkActions())
                """)
    }

    private func stateTabs(_ filter: JobFilter, _ counts: [String: JobCount]) -> HTML {
        let states: [String] = [
            "", "scheduled", "queued", "running", "retrying", "succeeded", "discarded", "cancelled", "indeterminate",
        ]
        let tabs: [HTML] = (states + JobFilter.waits.filter { $0 == filter.state }).map { state in
            let count = counts[state] ?? JobCount()
            let link = address("/jobs", filter.fields.merging(["state": state]) { $1 })
            let number: HTML = count.isExact ? "\(count.jobs)" : "≥ \(count.jobs)"
            return """
                <a href='\(link)'\(if: state == filter.state, " aria-current='true'")\(if: !count.isExact, " title='Not all jobs were counted'")>\
                \(state.isEmpty ? "all" : state) <b>\(number)</b></a>
                """
        }
        return "<div class='tabs' id='states' role='group' aria-label='Jobs by state'>\(for: tabs, { $0 })</div>"
    }

    /// Says what a number means that is not exact.
    private func countingNote(_ filter: JobFilter, to time: String) -> HTML {
        let link = address("/jobs", filter.fields.merging(["count": "all"]) { $1 })
        let advice: HTML =
            self["count"] == "all" ? "For exact numbers, narrow the search." : "<a href='\(link)'>Count all jobs</a>"
        return """
            <p class='hint' id='counting'>A number with ≥ is a lower bound: counting stopped at the jobs created \(HTML.time(time)). \(advice)</p>
            """
    }

    func jobTable(_ jobs: [JobMatches.Job], empty: HTML, canSelect: Bool = false) async throws -> HTML {
        let listings = try await store.listings(of: jobs.map(\.identity))
        // "Older" continues after the last job, so all must be shown.
        return .table(
            ["Job", "State", "Error", "Subject", "#Attempt", "#Duration", "#Due", "#Created", ""],
            Array(jobs.enumerated()), empty: empty, bytesMax: .max
        ) { row in
            let (job, listing) = (row.element, listings[row.element.identity])
            let message: HTML? = listing?.message.map { "<small>\(content($0, of: job.type, max: 140))</small>" }
            let seconds: Double? = listing?.duration.map { $0 / .seconds(1) }
            return [
                "\(if: canSelect, checkbox(row.offset, of: job.identity))\(HTML.link(to: job.identity))<small>\(job.type, max: 120)</small>",
                .state(job.state), "\(with: listing?.code, { "\($0, max: 60)" })\(message ?? "")",
                "\(with: job.subject, { viewable($0, of: job.type, max: 80) })", "\(job.attempt)",
                "\(with: seconds, { "\(Format.time($0))" })", "\(with: listing?.dueAt, { HTML.time($0) })",
                .time(job.createdAt),
                "\(if: listing?.canRunNow == true, button("Run now", "run now", ["id": job.identity.description]))",
            ]
        }
    }

    private func searchForm(_ filter: JobFilter) async throws -> HTML {
        let known = try await store.knownTypes()
        let names = Array((known.subsystems.sorted() + known.types.sorted()).prefix(Self.rowsMax))
        let cause: HTML = "<label>Cause<input name='cause' value='\(filter.cause)'></label>"
        let worker: HTML = "<label>Worker<input name='worker' value='\(filter.worker)'></label>"
        let given = filter.fields
        return """
            <form class='filters' action='/jobs'>
            <label>Subject<input name='subject' value='\(given["subject"] ?? "")' placeholder='acme, or acme*'></label>
            <label>Key<input name='key' value='\(given["key"] ?? "")' placeholder='order-17, or order-*'></label>
            <label>A final * matches<select name='exact'><option value=''>any end</option>
            <option value='true'\(if: given["exact"] != nil, " selected")>only a star</option></select></label>
            <label>Type or subsystem<input name='type' list='types' value='\(filter.type)'></label>
            <label>Run<input name='run' value='\(filter.run)'></label>
            <label>Error contains<input name='error' value='\(filter.error)'></label>
            <label>Payload contains<input name='payload' value='\(filter.payload)'></label>
            <label>State<select name='state'><option value=''>any</option>
            \(HTML.options(JobFilter.states, selected: filter.state))</select></label>
            <label><span>Created from (<span data-zone>UTC</span>)</span><input data-time name='from' value='\(self["from"])' placeholder='2h, or 2026-01-31 08:00'></label>
            <label><span>Created before (<span data-zone>UTC</span>)</span><input data-time name='until' value='\(self["until"])' placeholder='30m, or 2026-02-01'></label>
            \(if: !filter.cause.isEmpty, cause)\(if: !filter.worker.isEmpty, worker)
            <button class='primary'>Search</button><datalist id='types'>\(HTML.options(names))</datalist></form>
            """
    }
}
