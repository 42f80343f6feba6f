import BrowserPool
import LoadGenerators
import TestSupport
import Testing

extension Browsers {
    @Test("The benchmark works, and a few leases leak no processes, descriptors or files")
    func load() async throws {
        try await Self.withParent { parent in
            var settings = try Self.settings()
            settings.profileParent = parent
            // Other tests open descriptors in this process too. A leak would show in every measurement.
            let figures = try await eventually("a measurement without new descriptors") {
                let figures = try await BrowserLoad.measure(
                    settings, tabs: 3, leases: 10, warm: 2, idle: 2,
                    visits: BrowserFloor.Visits(url: "data:text/html,<p>a", count: 3, screenshots: 2, slots: 2))
                return figures.after.descriptors <= figures.before.descriptors + 1 ? figures : nil
            }
            // The figures are only meaningful on an idle machine. Here we only check that nothing hangs.
            #expect(
                figures.coldLease > 0 && figures.coldTabs > 0 && figures.coldPages > 0 && figures.leasesPerSecond > 0)
            #expect(figures.leaseMedian <= figures.leaseP99 && figures.leaseP99 <= figures.leaseMax)
            #expect(figures.floor.coldTabs > 0 && figures.floor.coldPages > 0 && figures.floor.tabMedian > 0)
            #expect(figures.floor.visits > 0 && figures.floor.warmVisits > 0 && figures.floor.screenshots > 0)
            #expect(figures.before.processes > 4 && figures.before.memoryBytes > 0)
            #expect(figures.after.processes <= figures.before.processes + 1)
        }
    }
}
