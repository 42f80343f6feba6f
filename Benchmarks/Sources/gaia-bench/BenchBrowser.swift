import ArgumentParser
import BrowserPool
import BrowserSubsystem
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import Foundation
import GAIAFleetSubsystems
import LoadGenerators

extension BenchCommand {
    /// `./gaia bench browser`
    struct Browser: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Browser jobs: new tabs, warm tabs, and page visits as jobs.",
            discussion: """
                First it measures the browser pool in this process, and compares it with a minimal script that controls the same \
                browser. Then it runs page visits as jobs, with a broker, a database and a worker process. It shows the memory \
                and processes of that worker before and after many jobs.

                Needs the packages chromium-headless-shell, fonts-dejavu-core and nginx-light. Uses the settings \
                browser.executable, browser.user and browser.sandbox.
                """)

        @OptionGroup var settings: SettingsOptions
        @Option(name: .long, help: "The number of tabs to open in a new browser.")
        var tabs = 100
        @Option(name: .long, help: "The number of warm tabs to lease, one after another.")
        var leases = 1_000
        @Option(name: .long, help: "The number of visits at once.")
        var visits = 100
        @Option(name: .long, help: "The number of full-page screenshots.")
        var screenshots = 20
        @Option(name: .long, help: "The number of jobs for the check of the worker's memory and processes; 0 skips it.")
        var jobs = 1_000
        @Option(name: .long, help: "The number of browser jobs that the worker runs at once.")
        var slots = 8
        @Option(name: .long, help: "The number of tabs that the worker keeps ready.")
        var warm = 8
        @Option(name: .long, help: "The number of rounds of visits and screenshots.")
        var rounds = 3
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(tabs, leases, visits, screenshots, slots, warm, rounds, orZero: jobs)
        }

        func run() async throws {
            try await output.run(title: "browser jobs") {
                let loaded = try settings.load()
                if let lack = try loaded.browserObstacle() { throw ProcessFailure(.unavailable, lack) }
                let directory = "/var/tmp/gaia-bench-browser-\(ProcessInfo.processInfo.processIdentifier)"
                try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
                let result = await Result {
                    try await PrivateWebServer.with { web in
                        let url = try web.page("page.html", Self.page)
                        let alone = try await poolFigures(loaded, url, directory)
                        return try await measure(loaded, alone, url, directory)
                    }
                }
                try FileManager.default.removeItem(atPath: directory)
                return try result.get()
            }
        }

        private func poolFigures(
            _ loaded: FleetConfiguration, _ url: String, _ directory: String
        ) async throws -> LoadFigures {
            Progress.shared.show("tabs and leases without a queue …")
            var pool = try loaded.settings(BrowserSettings.self).pool
            pool.profileParent = "\(directory)/profiles"
            // The browsers' user must be able to enter it.
            try FileManager.default.createDirectory(
                atPath: pool.profileParent, withIntermediateDirectories: true,
                attributes: [.posixPermissions: 0o1777])
            let alone = try await BrowserLoad.measure(
                pool, tabs: tabs, leases: leases,
                visits: BrowserFloor.Visits(url: url, count: visits, screenshots: screenshots, slots: slots))
            var figures = LoadFigures()
            figures.rows = [
                .init("minimal script: \(tabs) new tabs, a context each", "s", [alone.floor.coldTabs]),
                .init("\(tabs) new tabs, a context each", "s", [alone.coldTabs]),
                .init("minimal script: \(tabs) new tabs, one context", "s", [alone.floor.coldPages]),
                .init("\(tabs) new tabs, one context", "s", [alone.coldPages], target: 1.5),
                .init("first tab of a new browser", "s", [alone.coldLease]),
                .init("lease of a warm tab, median", "ms", [alone.leaseMedian * 1_000]),
                .init("lease of a warm tab, p99", "ms", [alone.leaseP99 * 1_000], target: 50),
                .init("leases", "/s", [alone.leasesPerSecond]),
                .init("memory of an idle tab", "MB", [Double(alone.bytesPerIdleTab) / 1e6]),
                .init(
                    "minimal script: \(visits) visits, a new tab and context each", "ms", [alone.floor.visits * 1_000]),
                .init("minimal script: \(visits) visits in tabs opened before", "ms", [alone.floor.warmVisits * 1_000]),
                .init("minimal script: \(screenshots) full-page screenshots", "ms", [alone.floor.screenshots * 1_000]),
            ]
            figures.notes.append(
                "Before \(leases) leases: \(alone.before.text). After: \(alone.after.text).")
            return figures
        }

        private func measure(
            _ loaded: FleetConfiguration, _ alone: LoadFigures, _ url: String, _ directory: String
        ) async throws -> (Machine, LoadFigures) {
            var settings = [
                "GAIA_BROWSER_ALLOW": "127.0.0.1", "GAIA_WORKER_SUBSYSTEMS": "browser",
                "GAIA_WORKER_SLOTS_BROWSER": "\(slots)", "GAIA_BROWSER_WARM_TABS": "\(warm)",
                "GAIA_BROWSER_TABS": "\(warm + slots)", "GAIA_BROWSER_TABS_PER_INSTANCE": "\(warm + slots)",
                // The worker reports its tabs each time it renews its lease, so a short lease gives frequent reports.
                "GAIA_WORKER_LEASE_MS": "1500",
                "GAIA_FILE_ROOTS": "bench=\(directory)",
            ]
            for key in ["browser.executable", "browser.sandbox", "browser.user"] {
                settings[SettingDescription.variable(of: key)] = loaded.text(of: key)
            }
            let (machine, figures) = try await BurstRun.with(workers: 1, settings: settings) { run, store in
                var figures = alone
                let visited = try await warmRounds(run, store, "visits") { round in
                    visit(
                        visits, "visit-\(round)",
                        #"{"url":"\#(url)","want":["text"],"evaluate":"document.links.length"}"#)
                }
                figures.add(
                    "\(visits) visits, \(warm) tabs ready", visited, jobs: visits, workers: 1, target: 2_000)
                let shot = try await warmRounds(run, store, "screenshots") { round in
                    visit(screenshots, "shot-\(round)", #"{"url":"\#(url)","screenshot":{"full_page":true}}"#)
                }
                figures.add("\(screenshots) full-page screenshots", shot, jobs: screenshots, workers: 1, target: 5_000)
                if jobs > 0 {
                    let before = WorkerResources(run)
                    Progress.shared.show("\(jobs) jobs …")
                    let many = try await run.run(visit(jobs, "many", #"{"url":"\#(url)"}"#))
                    figures.add("\(jobs) visits", [many], jobs: jobs, workers: 1)
                    figures.notes.append(
                        "The worker before \(jobs) jobs: \(before.text). After: \(WorkerResources(run).text)."
                    )
                }
                return figures
            }
            return (machine, figures)
        }

        /// Measures rounds that begin when all tabs are ready. Round 0 only starts the browser and is not measured.
        private func warmRounds(
            _ run: BurstRun, _ store: FleetStore, _ what: String, jobs: (Int) -> [Job]
        ) async throws -> [BurstRun.Round] {
            var measured: [BurstRun.Round] = []
            for round in 0...rounds {
                Progress.shared.show("\(what) through the queue: round \(round) of \(rounds) …")
                let one = try await run.run(round == 0 ? Array(jobs(round).prefix(2)) : jobs(round))
                if round > 0 { measured.append(one) }
                let deadline = ContinuousClock.now + .seconds(120)
                while !(try await store.workers().flatMap(\.load).compactMap(\.holdings)).contains(where: {
                    $0.contains(" 0 leased, \(warm) ready")
                }) {
                    guard .now < deadline else {
                        throw ProcessFailure(
                            .internalError, "the worker did not have \(warm) tabs ready within 2 minutes")
                    }
                    try await Task.sleep(for: .milliseconds(100))
                }
            }
            return measured
        }

        private func visit(_ count: Int, _ name: String, _ payload: String) -> [Job] {
            (0..<count).map { Job(type: "browser.visit.v1", key: "\(name)-\($0)", payload: Array(payload.utf8)) }
        }

        /// A page with styles, links, a picture, and a script that creates a list.
        private static let page = """
            <!doctype html><html lang="en"><head><meta charset="utf-8"><title>A small page</title>
            <style>body { font: 16px/1.5 sans-serif; max-width: 40em; margin: 2em auto } li { color: #335 }</style></head>
            <body><h1>A small page</h1>
            <svg width="120" height="60"><rect width="120" height="60" fill="#47a"/><circle cx="60" cy="30" r="20"/></svg>
            <p>With a list that a script makes, and <a href="#first">a few</a> <a href="#last">links</a>.</p><ul id="list"></ul>
            <script>
            for (let number = 1; number <= 200; number++) {
                const item = document.createElement("li")
                item.textContent = `Item ${number} of a list that is long enough to be scrolled`
                document.getElementById("list").append(item)
            }
            </script></body></html>
            """
    }
}

/// The processes, descriptors and memory of a worker.
private struct WorkerResources {
    let processes, descriptors, residentBytes: Int

    init(_ run: BurstRun) {
        let worker = run.workers.first.flatMap { run.fleet.processID(of: $0) } ?? 0
        var children: [Int: [Int]] = [:]
        for name in (try? FileManager.default.contentsOfDirectory(atPath: "/proc")) ?? [] {
            guard let process = Int(name),
                let stat = try? String(contentsOfFile: "/proc/\(name)/stat", encoding: .utf8),
                // The program's name can contain spaces and parentheses.
                let parent = stat.split(separator: ")").last?.split(separator: " ").dropFirst().first.flatMap({
                    Int($0)
                })
            else { continue }
            children[parent, default: []].append(process)
        }
        var below: [Int] = []
        var open = [Int(worker)]
        while let process = open.popLast() {
            below += children[process] ?? []
            open += children[process] ?? []
        }
        processes = below.count
        descriptors = ((try? FileManager.default.contentsOfDirectory(atPath: "/proc/\(worker)/fd")) ?? []).count
        residentBytes = run.fleet.residentBytes(of: run.workers.first ?? "") ?? 0
    }

    var text: String {
        "\(processes) child processes, \(descriptors) descriptors, \(Terminal.megabytes(residentBytes)) without children"
    }
}

extension BrowserLoad.Footprint {
    fileprivate var text: String {
        "\(processes) processes, \(descriptors) descriptors, \(files) files, \(Terminal.megabytes(memoryBytes))"
    }
}
