import AddressPolicy
import ArgumentParser
import BrowserPool
import DevTools
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStore
import FleetWeb

extension BenchCommand {
    /// `./gaia bench page`
    struct Page: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Measure the pages of the dashboard on a large ledger.",
            discussion: """
                Starts private servers, a worker and gaia web, and adds finished jobs, of which 2 % have failed. Chromium then \
                opens each page several times. It reports the size, the time of the server's answer, and the first contentful paint.
                """)

        @Option(name: .long, help: "The number of jobs in the ledger.")
        var jobs = 10_000_000
        @Option(name: .long, help: "How often each page is opened.")
        var rounds = 5

        func validate() throws { try checkCounts(jobs, rounds) }

        private struct Timing: Decodable { let status, bytes, answer, paint: Int }

        func run() async throws {
            try await report {
                let token = AccessSecret.random()
                let settings = ["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": token]
                let text: PrintableText = try await withBenchStack(settings: settings) { loaded, fleet, _ in
                    let paths = try await loaded.withStore("gaia bench", statementTimeout: .seconds(3_600)) {
                        try await fill($0)
                    }
                    try fleet.start("worker", name: "worker")
                    try await fleet.awaitOutput(of: ["worker"], containing: "serves")
                    let site = "http://\(try await fleet.startWeb())"
                    let before = Terminal.megabytes(fleet.residentBytes(of: "web") ?? 0)
                    let table = try await measure(paths, site, token)
                    let after = Terminal.megabytes(fleet.residentBytes(of: "web") ?? 0)
                    try await fleet.stop()
                    return
                        "\(table)\n\n\(Terminal.grouped(jobs)) jobs; gaia web had \(before) before and \(after) after"
                }
                Terminal.print(text)
            }
        }

        /// Fills the ledger, and returns the pages to open.
        private func fill(_ store: FleetStore) async throws -> [String] {
            try await store.migrate()
            try await store.fill(finished: jobs) {
                Progress.shared.show("\(Progress.bar($0, of: jobs)) \(Terminal.grouped($0)) jobs")
            }
            try await store.discardFilled(max(1, jobs / 50))
            let group = try await store.discardedGroups()[0].fingerprint
            let job = try await store.discardedJobs(.group(group), atMost: 1)[0].identity
            return [
                "/", "/jobs", "/jobs?key=abc", "/jobs?state=discarded", "/jobs?state=running",
                "/jobs?key=a&subject=nobody",
                "/job?id=\(job)", "/failures", "/failure?group=\(group)", "/messages", "/workers", "/types",
                "/enqueue?type=api.request.v1", "/schedules", "/limits", "/locks", "/activity", "/services",
            ]
        }

        private func measure(_ paths: [String], _ site: String, _ token: String) async throws -> PrintableText {
            let pool = try BrowserPool(
                BrowserPoolSettings(
                    instancesMax: 1, tabsMax: 1, warmTabs: 0, addresses: try AddressPolicy(allowing: ["127.0.0.1"])))
            let rows = try await pool.withTab(within: .seconds(60)) { tab in
                _ = try await open("\(site)/sign-in", in: tab)
                try await tab.session.send(
                    Runtime.Evaluate("fetch('/sign-in', {method: 'POST', body: 'token=\(token)', redirect: 'manual'})"))
                var rows: [[String]] = []
                for path in paths {
                    Progress.shared.show("opening \(path)")
                    var timings: [Timing] = []
                    for _ in 0..<rounds { timings.append(try await open(site + path, in: tab)) }
                    let (answers, paints) = (timings.map(\.answer).sorted(), timings.map(\.paint).sorted())
                    let figures = [
                        timings[rounds - 1].bytes, answers[rounds / 2], answers[rounds - 1], paints[rounds / 2],
                    ]
                    rows.append([path] + figures.map(Terminal.grouped))
                }
                return rows
            }
            await pool.close()
            return Terminal.table(["page", "bytes with assets", "median ms", "slowest ms", "median paint ms"], rows)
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
                throw ProcessFailure(.workFailed, "\(url) did not answer with its page")
            }
            return timing
        }
    }
}
