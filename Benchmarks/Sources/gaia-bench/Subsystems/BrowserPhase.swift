import ArgumentParser
import BrowserPool
import BrowserSubsystem
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetOperator
import FleetStack
import FleetStore
import Foundation
import GAIAFleetSubsystems
import LabTestKit

struct BrowserOptions: ParsableArguments {
    @OptionGroup var settings: SettingsOptions
    @Option(help: "The number of tabs to open in a new browser.")
    var tabs = 100
    @Option(help: "The number of warm tabs to lease, one after another.")
    var leases = 1_000
    @Option(help: "The number of full-page screenshots.")
    var screenshots = 20
    @Option(help: "The number of jobs for the check of the worker's memory and processes; 0 skips it.")
    var jobs = 1_000
    @Option(help: "The number of browser jobs that the worker runs at once.")
    var slots = 8
    @Option(help: "The number of tabs that the worker keeps ready.")
    var warm = 8

    func validate() throws { try checkCounts(tabs, leases, screenshots, slots, warm, orZero: jobs) }
}

extension FleetConfiguration {
    /// The settings of a pool in this process, with its profiles under the directory.
    func browserPool(in directory: String) throws -> BrowserPoolSettings {
        if let lack = try browserObstacle() { throw ProcessFailure(.unavailable, lack) }
        var pool = try settings(BrowserSettings.self).pool
        pool.profileParent = "\(directory)/profiles"
        // The browsers' user must be able to enter it.
        try FileManager.default.createDirectory(
            atPath: pool.profileParent, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o1777])
        return pool
    }

    /// What workers need of these settings to start browsers on this machine.
    func browserVariables() throws -> [String: String] {
        if let lack = try browserObstacle() { throw ProcessFailure(.unavailable, lack) }
        var variables: [String: String] = [:]
        for key in ["browser.executable", "browser.sandbox", "browser.user"] {
            variables[SettingDescription.variable(of: key)] = text(of: key)
        }
        return variables
    }
}

extension SubsystemsBench {
    func browser(_ report: Report, _ directory: String) async throws {
        let (loaded, slots, warm) = (try browsing.settings.load(), browsing.slots, browsing.warm)
        let pool = try loaded.browserPool(in: directory)
        var settings = [
            "GAIA_BROWSER_ALLOW": "127.0.0.1", "GAIA_WORKER_SUBSYSTEMS": "browser",
            "GAIA_WORKER_SLOTS_BROWSER": "\(slots)", "GAIA_BROWSER_WARM_TABS": "\(warm)",
            "GAIA_BROWSER_TABS": "\(warm + slots)",
            // The worker reports its tabs each time it renews its lease, so a short lease gives frequent reports.
            "GAIA_WORKER_LEASE_MS": "1500",
            "GAIA_FILE_ROOTS": "bench=\(directory)",
        ]
        settings.merge(try loaded.browserVariables()) { $1 }
        try await PrivateWebServer.with { [settings] web in
            let url = try web.page("page.html", Self.page)
            let visits = BrowserFloor.Visits(
                url: url, count: count ?? 100, screenshots: browsing.screenshots, slots: slots)
            let floor = try await BrowserFloor.measure(pool, browsing.tabs, visits)
            report.add("minimal script: \(browsing.tabs) new tabs, a context each", floor.coldTabs, "s")
            report.add("minimal script: \(browsing.tabs) new tabs, one context", floor.coldPages, "s")
            report.add("minimal script: \(visits.count) visits, a new tab and context each", floor.visits * 1_000, "ms")
            report.add("minimal script: \(visits.count) visits in tabs opened before", floor.warmVisits * 1_000, "ms")
            report.add("minimal script: \(visits.screenshots) screenshots", floor.screenshots * 1_000, "ms")
            try await BrowserLoad.measure(pool, tabs: browsing.tabs, leases: browsing.leases, report)
            try await Lab.run(report, settings: settings) { try await visit(visits, $0) }
        }
    }

    private func visit(_ visits: BrowserFloor.Visits, _ lab: Lab) async throws {
        let names = try await lab.start(workers: workers ?? 1)
        func kinds(_ members: String) -> [JobKind] {
            [JobKind("browser.visit.v1", #"{"url":"\#(visits.url)"\#(members)}"#)]
        }
        func awaitTabs() async throws {
            try await lab.wait(for: "the worker's tabs to be ready", every: .milliseconds(100), within: .seconds(120)) {
                let holdings = try await lab.store.workers().flatMap(\.load).compactMap(\.holdings)
                return holdings.contains { $0.contains(" 0 leased, \(browsing.warm) ready") }
            }
        }
        try await lab.bursts(
            visits.count, "visits", rounds: rounds ?? 3, workers: names, target: 2_000,
            kinds: { _ in kinds(#","want":["text"],"evaluate":"document.links.length""#) }, pause: awaitTabs)
        try await lab.bursts(
            visits.screenshots, "screenshots", rounds: rounds ?? 3, workers: names, target: 5_000,
            kinds: { _ in kinds(#","screenshot":{"full_page":true}"#) }, pause: awaitTabs)
        guard browsing.jobs > 0, let worker = lab.fleet.processID(of: names[0]) else { return }
        func noteResources(_ moment: String) throws {
            let descriptors = try FileManager.default.contentsOfDirectory(atPath: "/proc/\(worker)/fd").count
            let children = try ProcessTable().family(of: worker).count - 1
            lab.report.note(
                "The worker \(moment) \(browsing.jobs) more visits: \(children) child processes, \(descriptors) descriptors, "
                    + "\(Terminal.megabytes(lab.largest([names[0]]))) without children.")
        }
        try noteResources("before")
        let many = try await lab.run(Load(count: browsing.jobs, keys: "many-", kinds: kinds("")), workers: names)
        lab.report.note("more visits", jobs: many.jobs, failures: many.failures, bytes: many.workerBytes)
        try noteResources("after")
    }

    /// A page with styles, links, a picture, and a script that creates a list.
    static let page = """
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
