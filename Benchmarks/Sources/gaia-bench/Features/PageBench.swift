import ArgumentParser
import BrowserPool
import DevTools
import FleetHost
import FleetLab
import FleetModel
import FleetStore
import LabTestKit

struct PageBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "page", abstract: "Measure the pages of the dashboard on a large ledger.",
        discussion: """
            Adds finished jobs, of which 20 % have a subject and a run, 1 % a log, and 2 % are discarded. Each type gets a history \
            of twice 90 days, since pages compare a period with the one before. Chromium then \
            opens each page several times. It reports the size, the time of the server's answer, and the first contentful paint.
            """)

    @Option(help: "The number of jobs in the ledger.")
    var jobs = 10_000_000
    @Option(help: "The number of types with a history.")
    var types = 50
    @Option(help: "How often each page is opened.")
    var rounds = 5
    @OptionGroup var output: OutputOptions

    func validate() throws { try checkCounts(jobs, types, rounds) }

    private struct Timing: Decodable { let status, bytes, answer, paint: Int }

    func measure(_ report: Report) async throws {
        try await Lab.run(report) { lab in
            let paths = try await fill(lab)
            try await lab.fleet.awaitOutput(of: lab.launch("worker"), containing: "serves")
            let site = "http://\(try await lab.fleet.startWeb())"
            report.add("gaia web, before", bytes: lab.largest(["web"]))
            try await withTab { tab in
                try await tab.signIn(at: site, token: Lab.httpToken)
                for path in paths {
                    showProgress("opening \(path)")
                    for _ in 0..<rounds {
                        let timing = try await open(site + path, in: tab)
                        report.add("\(path): answer", Double(timing.answer), "ms")
                        report.add("\(path): first paint", Double(timing.paint), "ms")
                        report.add("\(path): size with assets", Double(timing.bytes) / 1_000, "KB")
                    }
                }
            }
            report.add("gaia web, after", bytes: lab.largest(["web"]))
        }
    }

    /// Fills the ledger, and returns the pages to open.
    private func fill(_ lab: Lab) async throws -> [String] {
        let store = lab.store
        let named = max(1, jobs / 5)
        try await store.fillWithSubjects(named)
        try await store.fill(finished: jobs - named, after: named) { showProgress($0, of: jobs, "finished jobs") }
        try await store.discardFilled(max(1, jobs / 50))
        showProgress("adding fan-outs, logs and the history")
        let fanOut = try await store.fillFanOuts()
        try await store.fillLogs(max(1, jobs / 100))
        try await store.fillHistory(types: ["gaia.noop.v1"] + (1..<types).map { "bench\($0 % 5).type\($0).v1" })
        // As if a leader had added up the entries of the discarded jobs.
        try await store.pool.script("truncate gaia.history_entry")
        let group = try await store.discardedGroups()[0].name
        let job = try await store.discardedJobs(.group(group), atMost: 1)[0].identity
        let bulk = try await store.addBulkAction(.retry, on: JobFilter(subject: "customer-42"), by: "bench")
        let searches = [
            "key=abc*", "state=discarded", "state=running", "key=a*&subject=nobody", "subject=customer-*",
            "subject=customer-42*", "subject=customer-42&exact=true", "subject=customer-4*&state=discarded",
            "run=run-0",
            "type=gaia.noop.v1&from=1h", "type=api", "state=cancelled&from=10d&until=2d", "cause=\(group)",
            "state=scheduled", "run=run-0&state=discarded",
        ]
        let histories = HistoryPeriod.allCases.flatMap {
            ["/type?period=\($0.rawValue)", "/type?name=gaia.noop.v1&period=\($0.rawValue)"]
        }
        let others = [
            // The key is md5('1'), the job with the longest log.
            "/job?id=\(job)", "/job?id=gaia/c4ca4238a0b923820dcc509a6f75849b", "/runs", "/run?name=run-0",
            "/run?name=run-0&unfold=gaia/\(fanOut)", "/run?name=run-1", "/failures",
            "/failures?type=gaia.noop.v1", "/failure?group=\(group)", "/messages", "/problems", "/backlog", "/workers",
            "/types", "/schedules", "/limits", "/activity", "/services",
            "/lessons", "/questions", "/bulk?id=\(bulk)",
        ]
        let lists: [String] = searches.map { "/jobs?\($0)" }
        return [["/", "/jobs"], lists, histories, others].flatMap { $0 }
    }

    private func open(_ url: String, in tab: BrowserTab) async throws -> Timing {
        _ = try await tab.navigate(to: url)
        let script = """
            new Promise((resolve) => new PerformanceObserver(() => {
              const [paint] = performance.getEntriesByName("first-contentful-paint"), [page] = performance.getEntriesByType("navigation");
              if (paint) setTimeout(() => resolve({
                status: page.redirectCount ? 303 : page.responseStatus, paint: Math.round(paint.startTime),
                answer: Math.round(page.responseStart - page.requestStart),
                bytes: performance.getEntries().reduce((sum, entry) => sum + (entry.decodedBodySize ?? 0), 0),
              }), 200);
            }).observe({type: "paint", buffered: true}))
            """
        guard let timing = try await tab.session.evaluate(script).value?.decode(Timing.self),
            timing.status == 200
        else {
            throw failure("\(url) did not answer with its page")
        }
        return timing
    }
}

extension FleetStore {
    /// Adds the first jobs like `fill`, but for 10,000 customers, and in runs of 100. The first two runs have 5,000 and 12,000.
    fileprivate func fillWithSubjects(_ count: Int) async throws {
        for start in stride(from: 1, through: count, by: 100_000) {
            showProgress(start - 1, of: count, "jobs with a subject")
            try await pool.script(
                """
                with numbered as (
                    select n, now() - random() * interval '14 days' as t
                    from generate_series(\(start), \(min(start + 99_999, count))) n
                ), added as (
                    insert into gaia.job (
                        subsystem, key, type, state, attempt, attempts_max, token, payload, created_at, started_at, claimed_at, finished_at,
                        output, subject)
                    select 'gaia', md5(n::text), 'gaia.noop.v1', 'succeeded', 1, 10, 1, '{}', t, t, t, t, 'null', 'customer-' || n % 10000
                    from numbered
                    returning *
                ), families as (
                    insert into gaia.job_family (subsystem, key, created_at, run)
                    select 'gaia', md5(n::text), t, 'run-' || case when n <= 17000 then (n % 17 >= 5)::int else n / 100 end from numbered
                )
                \(Self.listAdded)
                """)
        }
    }

    /// Makes a fan-out of each of the first two runs: all jobs wait for one, and one waits for all.
    ///
    /// - Returns: the key by which a page unfolds the fan-out of the first run.
    fileprivate func fillFanOuts() async throws -> String {
        try await pool.script(
            """
            with ends as (select run, min(key) as first, max(key) as last from gaia.job_family where run in ('run-0', 'run-1') group by run)
            insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, state, progress, acyclic)
            select 'gaia', edge.key, 'gaia', edge.upstream, true, 'closed', 'done', true
            from ends join gaia.job_family job using (run), lateral (values (job.key, first), (last, job.key)) edge (key, upstream)
            where job.key not in (first, last)
            """)
        try await pool.script("vacuum analyze gaia.dependency, gaia.job_family")
        return try await run(named: "run-0")?.jobs.first(where: { $0.after.count == 1 })?.identity.key ?? ""
    }

    /// Gives the first job 1,000 log lines, and the next ones ten each.
    fileprivate func fillLogs(_ count: Int) async throws {
        try await pool.script(
            """
            insert into gaia.job_log (subsystem, key, number, token, line, at, attempt, level, text)
            select 'gaia', md5(n::text), line, 1, line, now(), 1, 'info', 'checked item ' || line || ' of order ' || n
            from generate_series(1, \(count)) n, generate_series(1, case n when 1 then 1000 else 10 end) line
            """)
        try await pool.script("vacuum analyze gaia.job_log")
    }
}
