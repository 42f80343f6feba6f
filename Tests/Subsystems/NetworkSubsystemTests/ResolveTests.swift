import AddressPolicy
import CurlClient
import Dispatch
import FleetModel
import MetricsTestKit
import Outbound
import TestSupport
import Testing

@testable import NetworkSubsystem

@Suite("network.resolve.v1", .timeLimit(.minutes(30)))
struct ResolveTests {
    @Test("The system resolves a name, the cache answers the next lookups, and the metrics show the hit rate")
    func cached() async throws {
        try await NetworkFixture.with { fixture in
            for (name, fresh, cached) in [
                ("localhost", false, false), ("LocalHost", false, true), ("localhost", true, false),
                ("localhost", false, true),
            ] {
                let output = try await fixture.run(ResolveParameters(name: name, fresh: fresh), ResolveOutput.self)
                #expect(output.addresses.contains("127.0.0.1") && output.cached == cached)
            }
            #expect(try fixture.count("name_questions", [("source", "hit")]) == 2)
            #expect(try fixture.count("name_queries", [("outcome", "answered")]) == 2)
        }
    }

    @Test("An answer leaves the cache when it expires, or when the cache is full")
    func leaving() async throws {
        let many = (0..<Resolver.generationSize).compactMap { _ in IPAddress(bytes: [192, 0, 2, 1]) }
        let resolver = Resolver(lifetime: .seconds(600), metrics: TestMetrics()) { $0 == "none" ? [] : many }
        let begin = ContinuousClock.now
        for (name, lifetime) in [("none", Resolver.negativeLifetimeMax), ("a", .seconds(600))] {
            #expect(try await !resolver.resolve(name).isCached)
            #expect(try await resolver.resolve(name, now: begin + lifetime).isCached)
            #expect(try await !resolver.resolve(name, now: .now + lifetime).isCached)
        }
        for name in ["b", "c"] { _ = try await resolver.resolve(name) }
        #expect(try await resolver.resolve("b", now: begin).isCached)
        #expect(try await !resolver.resolve("a", now: begin).isCached)
    }

    @Test("Callers share a lookup and can be cancelled while it blocks. A failure is not cached")
    func blocked() async throws {
        let (metrics, release) = (TestMetrics(), DispatchSemaphore(value: 0))
        let resolver = Resolver(lifetime: .seconds(600), metrics: metrics) { _ in
            release.wait()
            throw Failure("no answer")
        }
        let (first, second) = (Task { try await resolver.resolve("a") }, Task { try await resolver.resolve("a") })
        try await eventually("the second caller") {
            try metrics.expectCounter("gaia_network_name_questions_total", [("source", "joined")]).totalValue == 1
        }
        first.cancel()
        await #expect(throws: CancellationError.self) { try await first.value }
        release.signal()
        #expect(await #expect(throws: CurlError.self) { try await second.value }?.kind == .resolve)
        release.signal()
        await #expect(throws: CurlError.self) { try await resolver.resolve("a") }
        #expect(try metrics.expectCounter("gaia_network_name_queries_total", [("outcome", "failed")]).totalValue == 2)
    }
}
