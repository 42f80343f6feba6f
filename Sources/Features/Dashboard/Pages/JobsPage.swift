import FleetModel
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    /// After this time, a search shows what it has and offers to continue.
    private static let searchTime: Duration = .milliseconds(100)

    func jobsPage() async throws -> WebPage {
        var (key, type) = (self["key"], self["type"])
        // Logs and commands name a job as SUBSYSTEM/KEY.
        if type.isEmpty, let job = JobIdentity(key), try await !store.states(of: [job]).isEmpty {
            (key, type) = (job.key, job.subsystem)
        }
        let search = JobSearch(
            key: key, type: type, subject: self["subject"], run: self["run"], state: JobState(rawValue: self["state"]),
            wait: JobSearch.waits.first { $0 == self["state"] })
        let answer = try await store.search(search, after: fields["after"], within: Self.searchTime)
        let known = try await store.knownTypes()
        let names = Array((known.subsystems.sorted() + known.types.sorted()).prefix(Self.rowsMax))
        // A match would tell the subject of a hidden job.
        let jobs = answer.jobs.filter { search.subject.isEmpty || !settings.hides($0.type) }
        let table = HTML.table(
            ["Key", "State", "Type", "Subject", "#Attempt", "#Created"], jobs,
            empty: answer.next == nil ? "No jobs found." : "No jobs found so far.", bytesMax: 75_000
        ) { job in
            [
                .link(to: job.identity), .state(job.state), "\(job.type, max: 120)",
                "\(with: job.subject, { content($0, of: job.type, max: 80) })", "\(job.attempt)", .time(job.createdAt),
            ]
        }
        let next = answer.next.map { address("/jobs", fields.merging(["after": $0]) { $1 }) }
        return WebPage(
            title: "Jobs", menu: "/jobs",
            content: """
                <header><h1>Jobs</h1>\(if: isOperator, "<a class='button' href='/types'>Enqueue a job</a>")</header>
                <section aria-label='Search'><form class='filters' action='/jobs'>
                <label>Key starts with<input name='key' value='\(key)'></label>
                <label>Type or subsystem<input name='type' list='types' value='\(type)'></label>
                <label>Subject<input name='subject' value='\(search.subject)'></label>
                <label>Run<input name='run' value='\(search.run)'></label>
                <label>State<select name='state'><option value=''>any</option>
                \(HTML.options(JobState.allCases.map(\.rawValue) + JobSearch.waits, selected: self["state"]))</select></label>
                <button class='primary'>Search</button><datalist id='types'>\(HTML.options(names))</datalist></form></section>
                <section aria-label='Results'>\(table)<footer><p class='hint'>\(Self.coverage(search, answer))
                Not searched: jobs that are still only in a queue, and jobs that retention has deleted.</p>
                \(with: next, { "<a class='button' rel='next' href='\($0)#further'>Search further</a>" })</footer></section>
                """)
    }

    private static func coverage(_ search: JobSearch, _ answer: JobSearch.Answer) -> String {
        let part = answer.next == nil ? "all" : "some"
        switch search.source {
        case .keys: return "Searched \(part) keys with this start."
        case .discarded: return "Searched \(part) discarded jobs by key, except those that were dropped or resolved."
        case .scheduled: return "Searched \(part) jobs that wait for a time or for other jobs, by key."
        case .run: return "Searched \(part) jobs of the run, the oldest first."
        case .blocked: return "Searched \(part) blocked jobs by key."
        case .table:
            guard let share = answer.share else { return "Searched the ledger to its end." }
            return "Searched \(share < 0.01 ? "less than 1" : String(Int(share * 100))) % of the ledger. "
                + "New jobs come first, unless they reuse the space of deleted ones."
        }
    }
}
