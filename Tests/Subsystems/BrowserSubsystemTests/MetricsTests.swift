import FleetModel
import Foundation
import MetricsTestKit
import Testing

@testable import BrowserSubsystem

@Suite("Metrics of browser jobs", .timeLimit(.minutes(30)))
struct MetricsTests {
    @Test("Jobs, times and bytes are counted, and no label has a URL")
    func counted() async throws {
        let server = try await PageServer.shared.value
        try await BrowserFixture.with { fixture in
            let url = server.url("nowhere")
            _ = try await fixture.visit(VisitParameters(url: url, screenshot: ScreenshotOptions()))
            _ = try await fixture.failure(VisitParameters(url: url, evaluate: "nothing.at.all"))
            _ = try await fixture.script(url, .click(selector: "#part", count: 1))
            var failing = BrowserFixture.parameters(url, [.click(selector: "#nowhere", count: 1)])
            failing.steps[1].timeoutMilliseconds = 300
            _ = try await fixture.failure(failing)

            func total(_ name: String, _ dimensions: [(String, String)] = []) throws -> Int64 {
                try fixture.metrics.expectCounter("gaia_browser_\(name)_total", dimensions).totalValue
            }
            #expect(try total("jobs", [("type", "visit"), ("outcome", "succeeded")]) == 1)
            #expect(try total("jobs", [("type", "visit"), ("outcome", "permanent")]) == 1)
            #expect(try total("jobs", [("type", "script"), ("outcome", "succeeded")]) == 1)
            #expect(try total("jobs", [("type", "script"), ("outcome", "transient")]) == 1)
            // The requested screenshot, and the one of the failed step.
            #expect(try total("file_bytes") > 2_000)
            let visits = try fixture.metrics.expectTimer("gaia_browser_job_seconds", [("type", "visit")])
            #expect(visits.values.count == 2)
            #expect(
                try fixture.metrics.expectTimer("gaia_browser_stage_seconds", [("stage", "navigate")]).values.count == 4
            )
            #expect(
                try fixture.metrics.expectTimer("gaia_browser_stage_seconds", [("stage", "collect")]).values.count == 1)
            #expect(try fixture.metrics.expectMeter("gaia_browser_active").values.last == 0)
            for counter in fixture.metrics.counters {
                #expect(!counter.dimensions.contains { $0.1.contains("127.0.0.1") || $0.1.contains("/") })
            }
        }
    }
}
