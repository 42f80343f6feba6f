import BrowserPool
import DevTools
import Glibc

/// # BrowserLoad
///
/// Measures the browser pool: how fast tabs open and are leased, the memory of idle tabs, and what is left after many leases. The
/// reference is a minimal script without a pool (``BrowserFloor``).
package enum BrowserLoad {
    /// The results. Times are in seconds.
    package struct Figures: Sendable {
        /// From the start of the browser to the first lease.
        package var coldLease = 0.0
        /// From the start of the browser until all tabs are ready, each with its own browser context.
        package var coldTabs = 0.0
        package var tabs = 0
        /// From the start of the browser until all pages of one job are open, in one browser context.
        package var coldPages = 0.0
        package var leaseMedian = 0.0
        package var leaseP99 = 0.0
        package var leaseMax = 0.0
        /// Leases per second.
        package var leasesPerSecond = 0.0
        /// How much memory one more idle tab takes.
        package var bytesPerIdleTab = 0
        package var before = Footprint()
        package var after = Footprint()
        package var floor = BrowserFloor.Figures()

        package init() {}
    }

    /// The resources of a pool.
    package struct Footprint: Sendable, Hashable {
        package var processes = 0
        /// The open descriptors of this process.
        package var descriptors = 0
        /// The files and directories of the browser profiles.
        package var files = 0
        package var memoryBytes = 0
    }

    /// - Parameters:
    ///   - settings: the limits for tabs, warm tabs and leases are overwritten. The profile directory should be empty.
    ///   - tabs: the number of tabs to open in a new browser.
    ///   - leases: the number of leases, two at a time; at least one.
    ///   - warm: the number of tabs that the pool keeps ready during the leases.
    ///   - idle: the number of idle tabs for the memory measurement.
    ///   - visits: the visits of the minimal script. The pool's visits are measured as jobs.
    package static func measure(
        _ settings: BrowserPoolSettings, tabs: Int = 100, leases: Int = 1_000, warm: Int = 10, idle: Int = 40,
        visits: BrowserFloor.Visits
    ) async throws -> Figures {
        var figures = Figures()
        figures.tabs = tabs
        figures.floor = try await BrowserFloor.measure(settings, tabs, visits)
        try await measureCold(settings, tabs, &figures)
        try await measureWarm(settings, leases, warm, &figures)
        figures.bytesPerIdleTab = try await measureMemory(settings, idle)
        return figures
    }

    // MARK: Cold

    private static func measureCold(_ settings: BrowserPoolSettings, _ tabs: Int, _ figures: inout Figures) async throws
    {
        var settings = settings
        (settings.instancesMax, settings.tabsMax, settings.tabsPerInstanceMax) = (1, tabs, tabs)
        settings.warmTabs = 0
        settings.checkInterval = .milliseconds(500)
        let start = ContinuousClock.now
        let pool = try BrowserPool(settings)
        figures.coldTabs = try await closing(pool) {
            try await allAtOnce(pool, tabs)
            return seconds(since: start)
        }
        let again = ContinuousClock.now
        let other = try BrowserPool(settings)
        (figures.coldLease, figures.coldPages) = try await closing(other) {
            try await other.withTab(within: patience) { tab in
                let lease = seconds(since: again)
                try await withThrowingDiscardingTaskGroup { group in
                    for _ in 1..<tabs {
                        group.addTask {
                            try await tab.browser.send(
                                Target.CreateTarget(url: "about:blank", browserContextId: tab.contextID))
                        }
                    }
                }
                return (lease, seconds(since: again))
            }
        }
    }

    /// Holds this number of leases at the same time.
    private static func allAtOnce(_ pool: BrowserPool, _ count: Int) async throws {
        let gate = Barrier(count)
        try await withThrowingDiscardingTaskGroup { group in
            for _ in 0..<count {
                group.addTask { try await pool.withTab(within: patience) { _ in await gate.arrive() } }
            }
        }
    }

    // MARK: Warm

    private static func measureWarm(
        _ settings: BrowserPoolSettings, _ leases: Int, _ warm: Int, _ figures: inout Figures
    ) async throws {
        var settings = settings
        (settings.instancesMax, settings.tabsMax, settings.tabsPerInstanceMax) = (1, 64, 64)
        settings.warmTabs = warm
        settings.leasesPerInstanceMax = leases * 10
        settings.checkInterval = .milliseconds(500)
        let parent = settings.profileParent
        let pool = try BrowserPool(settings)
        let waits = Waits()
        try await closing(pool) {
            for _ in 0..<(2 * warm) { try await lease(pool) }
            figures.before = try await idleFootprint(pool, parent, warm: warm)
            let start = ContinuousClock.now
            try await withThrowingDiscardingTaskGroup { group in
                for half in 0..<2 {
                    group.addTask {
                        for _ in 0..<((leases + half) / 2) { waits.note(try await lease(pool)) }
                    }
                }
            }
            figures.leasesPerSecond = Double(leases) / seconds(since: start)
            figures.after = try await idleFootprint(pool, parent, warm: warm)
        }
        let sorted = waits.sorted
        figures.leaseMedian = sorted[sorted.count / 2]
        figures.leaseP99 = sorted[sorted.count * 99 / 100]
        figures.leaseMax = sorted[sorted.count - 1]
    }

    /// Leases a tab and runs a short script in it. Returns how long it waited for the tab.
    @discardableResult
    private static func lease(_ pool: BrowserPool) async throws -> Double {
        let start = ContinuousClock.now
        return try await pool.withTab(within: patience) { tab in
            let wait = seconds(since: start)
            try await tab.session.send(Runtime.Evaluate("1 + 1"))
            return wait
        }
    }

    /// The memory per idle tab: the difference between many idle tabs and one, divided by their number.
    private static func measureMemory(_ settings: BrowserPoolSettings, _ idle: Int) async throws -> Int {
        var held: [Int] = []
        for warm in [1, 1 + idle] {
            var settings = settings
            (settings.instancesMax, settings.tabsMax, settings.tabsPerInstanceMax) = (1, warm + 1, warm + 1)
            settings.warmTabs = warm
            settings.checkInterval = .milliseconds(500)
            let pool = try BrowserPool(settings)
            try await closing(pool) {
                try await lease(pool)
                held.append(try await idleFootprint(pool, settings.profileParent, warm: warm).memoryBytes)
            }
        }
        return (held[1] - held[0]) / idle
    }

    // MARK: Resources

    /// The resources of a pool when it is idle.
    private static func idleFootprint(_ pool: BrowserPool, _ parent: String, warm: Int) async throws -> Footprint {
        let deadline = ContinuousClock.now + patience
        while pool.status.warm != warm || pool.status.tabs != warm {
            guard ContinuousClock.now < deadline else { throw LoadFailure("the pool did not become idle") }
            try await Task.sleep(for: .milliseconds(20))
        }
        // Twice the interval at which the pool measures its memory.
        try await Task.sleep(for: .seconds(1))
        let processes = pool.status.processes
        return Footprint(
            processes: processes, descriptors: (0..<65_536).count { fcntl(Int32($0), F_GETFD) >= 0 },
            files: files(in: parent), memoryBytes: pool.status.memoryBytes)
    }

    private static func files(in path: String) -> Int {
        guard let directory = opendir(path) else { return 0 }
        defer { closedir(directory) }
        var count = 0
        while let entry = readdir(directory) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                pointer.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            if name == "." || name == ".." { continue }
            count += 1
            if entry.pointee.d_type == UInt8(DT_DIR) { count += files(in: "\(path)/\(name)") }
        }
        return count
    }

    // MARK: Time

    /// Longer than any step takes on a working machine.
    private static let patience: Duration = .seconds(60)

    static func seconds(since start: ContinuousClock.Instant) -> Double { (ContinuousClock.now - start) / .seconds(1) }

    private static func closing<Value>(
        _ pool: BrowserPool, isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value
    ) async throws -> Value {
        let result: Result<Value, any Error>
        do { result = .success(try await body()) } catch { result = .failure(error) }
        await pool.close()
        return try result.get()
    }
}
