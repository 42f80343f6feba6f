import BrowserPool
import DevTools
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import Foundation

/// Measures the browser pool: how fast tabs open and are leased, the memory of idle tabs, and what is left after many leases. The
/// reference is a minimal script without a pool (``BrowserFloor``).
enum BrowserLoad {
    /// - Parameters:
    ///   - settings: the limits for tabs, warm tabs and leases are overwritten. The profile directory should be empty.
    ///   - tabs: the number of tabs to open in a new browser.
    ///   - leases: the number of leases, two at a time.
    static func measure(_ settings: BrowserPoolSettings, tabs: Int, leases: Int, _ report: Report) async throws {
        try await measureCold(settings, tabs, report)
        try await measureWarm(settings, leases, warm: 10, report)
        report.add("alone: memory of an idle tab", bytes: try await measureMemory(settings, idle: 40))
    }

    // MARK: Cold

    private static func measureCold(_ settings: BrowserPoolSettings, _ tabs: Int, _ report: Report) async throws {
        var settings = settings
        (settings.instancesMax, settings.tabsMax, settings.tabsPerInstanceMax) = (1, tabs, tabs)
        settings.warmTabs = 0
        settings.checkInterval = .milliseconds(500)
        let start = ContinuousClock.now
        let pool = try BrowserPool(settings)
        try await closing(pool) {
            try await allAtOnce(pool, tabs)
            report.add("alone: \(tabs) new tabs, a context each", start.secondsAgo, "s")
        }
        let again = ContinuousClock.now
        let other = try BrowserPool(settings)
        try await closing(other) {
            try await other.withTab(within: Lab.stall) { tab in
                report.add("alone: first tab of a new browser", again.secondsAgo, "s")
                try await withThrowingDiscardingTaskGroup { group in
                    for _ in 1..<tabs {
                        group.addTask {
                            try await tab.browser.send(
                                "Target.createTarget", ["url": "about:blank", "browserContextId": tab.contextID])
                        }
                    }
                }
                report.add("alone: \(tabs) new tabs, one context", again.secondsAgo, "s", target: 1.5)
            }
        }
    }

    /// Holds this number of leases at the same time.
    private static func allAtOnce(_ pool: BrowserPool, _ count: Int) async throws {
        let gate = Barrier(count)
        try await withThrowingDiscardingTaskGroup { group in
            for _ in 0..<count {
                group.addTask { try await pool.withTab(within: Lab.stall) { _ in await gate.arrive() } }
            }
        }
    }

    // MARK: Warm

    private static func measureWarm(
        _ settings: BrowserPoolSettings, _ leases: Int, warm: Int, _ report: Report
    ) async throws {
        var settings = settings
        (settings.instancesMax, settings.tabsMax, settings.tabsPerInstanceMax) = (1, 64, 64)
        settings.warmTabs = warm
        settings.leasesPerInstanceMax = leases * 10
        settings.checkInterval = .milliseconds(500)
        let parent = settings.profileParent
        let pool = try BrowserPool(settings)
        try await closing(pool) {
            for _ in 0..<(2 * warm) { try await lease(pool) }
            report.note("Before \(leases) leases: \(try await resources(pool, parent, warm: warm)).")
            let start = ContinuousClock.now
            async let first = waits(pool, leases: leases / 2)
            async let second = waits(pool, leases: (leases + 1) / 2)
            let spread = Spread(try await first + second)
            report.add("alone: leases", Double(leases) / start.secondsAgo, "/s")
            // The table of times has too few digits for these.
            report.add("alone: lease of a warm tab, p50", spread.p50, "ms")
            report.add("alone: lease of a warm tab, p99", spread.p99, "ms", target: 50)
            report.note("After them: \(try await resources(pool, parent, warm: warm)).")
        }
    }

    private static func waits(_ pool: BrowserPool, leases: Int) async throws -> [Duration] {
        var waits: [Duration] = []
        for _ in 0..<leases { waits.append(try await lease(pool)) }
        return waits
    }

    /// Leases a tab and runs a short script in it. Returns how long it waited for the tab.
    @discardableResult
    private static func lease(_ pool: BrowserPool) async throws -> Duration {
        let start = ContinuousClock.now
        return try await pool.withTab(within: Lab.stall) { tab in
            let wait = ContinuousClock.now - start
            try await tab.session.evaluate("1 + 1")
            return wait
        }
    }

    /// The memory per idle tab: the difference between many idle tabs and one, divided by their number.
    private static func measureMemory(_ settings: BrowserPoolSettings, idle: Int) async throws -> Int {
        var held: [Int] = []
        for warm in [1, 1 + idle] {
            var settings = settings
            (settings.instancesMax, settings.tabsMax, settings.tabsPerInstanceMax) = (1, warm + 1, warm + 1)
            settings.warmTabs = warm
            settings.checkInterval = .milliseconds(500)
            let pool = try BrowserPool(settings)
            try await closing(pool) {
                try await lease(pool)
                try await awaitIdle(pool, warm: warm)
                held.append(pool.status.memoryBytes)
            }
        }
        return (held[1] - held[0]) / idle
    }

    // MARK: Resources

    private static func awaitIdle(_ pool: BrowserPool, warm: Int) async throws {
        let deadline = ContinuousClock.now + Lab.stall
        while pool.status.warm != warm || pool.status.tabs != warm {
            guard ContinuousClock.now < deadline else { throw failure("the pool did not become idle") }
            try await Task.sleep(for: .milliseconds(20))
        }
        // Twice the interval at which the pool measures its memory.
        try await Task.sleep(for: .seconds(1))
    }

    private static func resources(_ pool: BrowserPool, _ parent: String, warm: Int) async throws -> String {
        try await awaitIdle(pool, warm: warm)
        let descriptors = try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").count
        let files = FileManager.default.enumerator(atPath: parent)?.reduce(0) { count, _ in count + 1 } ?? 0
        return "\(pool.status.processes) processes, \(descriptors) descriptors, \(files) files, "
            + Terminal.megabytes(pool.status.memoryBytes)
    }

    private static func closing(_ pool: BrowserPool, _ body: () async throws -> Void) async throws {
        try await withCleanup(body) { await pool.close() }
    }
}
