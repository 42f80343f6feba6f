import FleetModel
import FleetStack
import Foundation
import LabTestKit
import LoadGenerators
import TestSupport
import Testing

@testable import NetworkSubsystem

/// Serialized, because the tests count connections. `gaia bench subsystems --only network` shows how close a download gets to its limit.
@Suite("Limits of network jobs", .serialized, .timeLimit(.minutes(30)))
struct LimitTests {
    /// By how much a measurement can exceed the limit, as a fraction.
    private static let tolerance = 0.05

    @Test("A download keeps its own bandwidth limit", arguments: [1_000_000, 10_000_000, 100_000_000])
    func ownLimit(_ rate: Int) async throws {
        try await PrivateWebServer.with { nginx in
            try await NetworkFixture.with { fixture in
                let output = try await fixture.download(
                    DownloadParameters(url: try nginx.url(rate * 2), path: "data:a", bytesPerSecond: rate))
                let share = Double(output.bytesPerSecond) / Double(rate)
                #expect(share < 1 + Self.tolerance, "\(output.bytesPerSecond) B/s")
            }
        }
    }

    @Test("Concurrent downloads together keep the fleet's bandwidth limit")
    func fleetLimit() async throws {
        try await PrivateWebServer.with { nginx in
            let rate = 8_000_000
            let limits = InMemoryLimits(rates: ["network.bytes": .init(perSecond: Double(rate), burst: 100_000)])
            try await NetworkFixture.with { fixture in
                let row = try await NetworkLoad(fixture.subsystem).shared(
                    rate: rate, downloads: 4, url: try nginx.url(4_000_000), root: "data", limits: limits)
                let share = row.measured / Double(rate)
                #expect(share < 1 + Self.tolerance, "\(row.measured) B/s")
            }
            #expect(limits.spent["network.bytes"] == 16_000_000)
        }
    }

    @Test("If the fleet's limit is exhausted, the download is postponed")
    func postponed() async throws {
        try await PrivateWebServer.with { nginx in
            let limits = InMemoryLimits(rates: ["network.bytes": .init(perSecond: 0.0001, burst: 200_000)])
            try await NetworkFixture.with { fixture in
                let parameters = DownloadParameters(url: try nginx.url(4_000_000), path: "data:a")
                let failure = try await fixture.failure(parameters, limits: limits)
                guard case .throttled = failure.kind else {
                    Issue.record("\(failure)")
                    return
                }
                let received = try fixture.count("download_bytes")
                #expect(try await fixture.download(parameters, token: 2).resumedBytes == received)
                #expect(try fixture.content("a") == (try nginx.content(4_000_000)))
            }
        }
    }

    @Test("A thousand connections can be open at the same time", .long)
    func thousand() async throws {
        let server = try await FileServer()
        try await NetworkFixture.with { fixture in
            _ = try await NetworkLoad(fixture.subsystem).connections(
                1_000, url: { server.url(10_000, "hold=1000", id: "\($0)").url }, root: "data")
        }
        #expect(try await server.stats().most >= 1_000)
        try await server.stop()
    }

    @Test("The limits on connections of the worker and of the fleet are kept")
    func connections() async throws {
        for (own, limits) in [(7, InMemoryLimits()), (1_000, InMemoryLimits(concurrency: ["network.connections": 7]))] {
            let server = try await FileServer()
            try await NetworkFixture.with({ $0.connections = own }) { fixture in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for number in 0..<60 {
                        group.addTask {
                            _ = try await fixture.download(
                                DownloadParameters(
                                    url: server.url(100_000, "hold=7", id: "\(number)").url, path: "data:\(number)"),
                                key: "\(number)", limits: limits)
                        }
                    }
                    try await group.waitForAll()
                }
            }
            #expect(try await server.stats().most == 7)
            try await server.stop()
        }
    }

    @Test("If too many jobs wait for a connection, others are postponed without using an attempt")
    func overloaded() async throws {
        let server = try await FileServer()
        try await NetworkFixture.with({ settings in
            settings.connections = 1
            settings.waitingMax = 1
        }) { fixture in
            let running = Task {
                try await fixture.download(
                    DownloadParameters(url: server.url(10, "stall=0").url, path: "data:a"), key: "a")
            }
            try await eventually("one is running") { try await server.stats().open == 1 }
            let waiting = Task {
                try await fixture.download(DownloadParameters(url: server.url(10).url, path: "data:b"), key: "b")
            }
            try await eventually("one waits") { fixture.subsystem.semaphore.waiting == 1 }
            let failure = try await fixture.failure(DownloadParameters(url: server.url(10).url, path: "data:c"))
            #expect((failure.kind, failure.code) == (.throttled(retryAfter: .seconds(1)), "network.overloaded"))
            running.cancel()
            #expect(try await waiting.value.bytes == 10)
            await #expect(throws: (any Error).self) { try await running.value }
        }
        try await server.stop()
    }

    @Test("A job that waits too long for a connection is postponed")
    func waitedTooLong() async throws {
        let server = try await FileServer()
        try await NetworkFixture.with({ settings in
            settings.connections = 1
            settings.limitWait = .milliseconds(100)
        }) { fixture in
            let running = Task {
                try await fixture.download(
                    DownloadParameters(url: server.url(10, "stall=0").url, path: "data:a"), key: "a")
            }
            try await eventually("one is running") { try await server.stats().open == 1 }
            let failure = try await fixture.failure(DownloadParameters(url: server.url(10).url, path: "data:b"))
            #expect((failure.kind, failure.code) == (.throttled(retryAfter: .seconds(1)), "network.overloaded"))
            #expect(fixture.subsystem.semaphore.waiting == 0)
            running.cancel()
            await #expect(throws: (any Error).self) { try await running.value }
        }
        try await server.stop()
    }
}
