import ArgumentParser
import BrowserPool
import DevTools
import FleetHost
import FleetLab
import FleetModel
import FleetStore

struct PageBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "page", abstract: "Measure the pages of the dashboard on a large ledger.",
        discussion: """
            Adds finished jobs, of which 2 % have failed. Chromium then \
            opens each page several times. It reports the size, the time of the server's answer, and the first contentful paint.
            """)

    @Option(help: "The number of jobs in the ledger.")
    var jobs = 10_000_000
    @Option(help: "How often each page is opened.")
    var rounds = 5
    @OptionGroup var output: OutputOptions

    func validate() throws { try checkCounts(jobs, rounds) }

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
        try await lab.fill(finished: jobs)
        try await store.discardFilled(max(1, jobs / 50))
        let group = try await store.discardedGroups()[0].name
        let job = try await store.discardedJobs(.group(group), atMost: 1)[0].identity
        return [
            "/", "/jobs", "/jobs?key=abc", "/jobs?state=discarded", "/jobs?state=running",
            "/jobs?key=a&subject=nobody",
            "/job?id=\(job)", "/failures", "/failure?group=\(group)", "/messages", "/workers", "/types",
            "/enqueue?type=api.request.v1", "/schedules", "/limits", "/locks", "/activity", "/services",
        ]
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
        guard let timing = try await tab.session.send(Runtime.Evaluate(script)).value?.decode(Timing.self),
            timing.status == 200
        else {
            throw failure("\(url) did not answer with its page")
        }
        return timing
    }
}
