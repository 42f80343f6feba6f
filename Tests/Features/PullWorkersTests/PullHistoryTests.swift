import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PullWorkersFeature
import TestSupport
import Testing
import WebTestKit

@Suite("The history of pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullHistoryTests {
    @Test("Their jobs are counted and timed once, also if a request is repeated", .long)
    func counts() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            for (verb, members) in [("fail", #", "message": "m", "kind": "permanent""#), ("complete", "")] {
                try await pull.enqueue(verb)
                let job = try await worker.claim()
                for _ in 0..<2 { #expect(try await worker.send(verb, job: job, members).status == 200) }
            }
            try await eventually("gaia web to send its counts") {
                try await pull.store.history(of: "demo", over: .day).total.outcomes.succeeded > 0
            }
            let total = try await pull.store.history(of: "demo", over: .day).total
            #expect(total.outcomes == OutcomeCounts(succeeded: 1, discarded: 1))
            #expect(total.run.total == 2 && total.wait.total == 2)
        }
    }

    @Test("The release in a registration is marked")
    func release() async throws {
        try await PullLedger.with { pull in
            for release in ["1", "2", "2"] { _ = try await pull.session("w") { $0.release = release } }
            let history = try await pull.store.history(over: .day)
            #expect(history.releases.map(\.name) == ["1", "2"])
            _ = try await pull.session("unnamed") { $0.release = nil }
            #expect(try await pull.store.releases().map(\.release) == ["2"])
        }
    }
}
