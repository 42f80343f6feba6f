import FleetObservability
import Synchronization
import TestSupport
import Testing

@Suite("Health of a process")
struct HealthTests {
    private static func part(_ name: String, _ status: ComponentHealth.Status, isNeeded: Bool = true) -> HealthCheck {
        HealthCheck(name, isNeeded: isNeeded) { ComponentHealth(status, status == .pass ? nil : "\(name) is broken") }
    }

    @Test(
        "A failed check makes the process fail only if the component is needed",
        arguments: [
            ([], ComponentHealth.Status.pass, true),
            ([("a", .pass, true), ("b", .warn, true)], .warn, true),
            ([("a", .fail, true), ("b", .pass, true)], .fail, false),
            ([("a", .pass, true), ("b", .fail, false)], .warn, true),
        ] as [([(String, ComponentHealth.Status, Bool)], ComponentHealth.Status, Bool)])
    func worst(parts: [(String, ComponentHealth.Status, Bool)], status: ComponentHealth.Status, isReady: Bool) async {
        let monitor = HealthMonitor(timeout: testTimeout)
        monitor.add(parts.map { Self.part($0.0, $0.1, isNeeded: $0.2) })
        monitor.stage = .serving
        let report = await monitor.report()
        #expect(report.status == status)
        #expect(report.isReady == isReady)
        #expect(report.parts.map(\.name) == parts.map(\.0))
    }

    @Test("A process that is starting or stopping is not ready")
    func stages() async {
        let monitor = HealthMonitor(timeout: testTimeout)
        monitor.add([Self.part("a", .pass)])
        #expect(await !monitor.report().isReady)
        monitor.stage = .serving
        #expect(await monitor.report().isReady)
        monitor.stage = .stopping
        #expect(await !monitor.report().isReady)
    }

    @Test("A check that hangs fails, does not delay the others, and is not started again")
    func hanging() async throws {
        let asked = Mutex(0)
        let gate = AsyncStream.makeStream(of: Never.self)
        let monitor = HealthMonitor(timeout: .milliseconds(50), cacheTime: .zero)
        monitor.add([
            HealthCheck("slow", isNeeded: true) {
                asked.withLock { $0 += 1 }
                for await _ in gate.stream {}
                return ComponentHealth(.pass)
            }, Self.part("quick", .pass),
        ])
        for _ in 0..<3 {
            let report = await monitor.report()
            #expect(report.parts[0].health.status == .fail)
            #expect(report.parts[0].health.reason?.contains("has not answered") == true)
        }
        // On a busy machine the quick check can miss its limit too.
        try await eventually("the quick check to pass") { await monitor.report().parts[1].health.status == .pass }
        try await eventually("the slow check to have started") { asked.withLock { $0 } > 0 }
        #expect(asked.withLock { $0 } == 1)
        gate.continuation.finish()
        try await eventually("it to answer") { await monitor.report(of: "slow")?.health.status == .pass }
    }

    @Test("Concurrent requests share one check, and its result is cached")
    func coalesced() async {
        let asked = Mutex(0)
        let monitor = HealthMonitor(timeout: testTimeout, cacheTime: .seconds(3_600))
        monitor.add([
            HealthCheck("a", isNeeded: true) {
                asked.withLock { $0 += 1 }
                return ComponentHealth(.warn, "so so")
            }
        ])
        await withTaskGroup(of: ComponentHealth.Status.self) { group in
            for _ in 0..<100 { group.addTask { await monitor.report().status } }
            for await status in group { #expect(status == .warn) }
        }
        #expect(asked.withLock { $0 } == 1)
        #expect(await monitor.report(of: "b") == nil)
    }

    @Test("Duplicate names get a prefix. The worst status wins, and all reasons are kept")
    func names() async {
        let monitor = HealthMonitor(timeout: testTimeout)
        monitor.add([Self.part("broker", .pass)])
        monitor.add([Self.part("broker", .fail), Self.part("other", .pass)], prefix: "second")
        #expect(await monitor.report().parts.map(\.name) == ["broker", "second-broker", "other"])
        var health = ComponentHealth(.pass)
        health.worsen(.fail, "one")
        health.worsen(.warn, "two")
        #expect(health.status == .fail && health.reason == "one; two")
    }
}
