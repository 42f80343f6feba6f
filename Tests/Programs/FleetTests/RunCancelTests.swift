import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import PostgresClient
import TestSupport
import Testing

@Suite("Cancelling and retrying a run in a fleet", .wholeProduct, .timeLimit(.minutes(30)))
struct RunCancelTests {
    private let recorder = Recorder()
    private let gate = Gate()

    private var definition: JobDefinition {
        Work.definition(recorder) { [gate] work, context in
            if work.text == "parent" {
                try await context.enqueue([Job(Work(), key: "child")], after: ["test/parent"])
                try await gate.pass()
            }
            return context.key
        }
    }

    private func job(_ key: String) throws -> Job {
        var job = try Job(Work(key), key: key)
        job.run = "r"
        return job
    }

    private func awaitCounts(_ counts: [String: Int], in fleet: TestFleet) async throws {
        try await eventually("the run has \(counts)") {
            try await fleet.store.run(named: "r")?.summary.counts == counts
        }
    }

    @Test(
        "Cancel stops running and queued jobs, the clean-up runs once, and retry runs the others again",
        arguments: SubsystemMode.allCases.firstUnlessLong)
    func cancelAndRetry(mode: SubsystemMode) async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            _ = try await fleet.store.setMode(mode, of: "test")
            try await fleet.addWorker([definition]) { $0.slotsDefault = 1 }
            try await fleet.enqueue([job("parent")])
            try await eventually("the child is stored") { try await fleet.job("child") != nil }
            try await fleet.enqueue([job("queued")])
            try await fleet.store.pool.script(
                """
                select gaia.enqueue_after(
                    '[{"job": "test/child", "always": true}]', 'test.work.v1', '{"text": ""}', 'tidy', run => 'r')
                """)
            _ = try await fleet.store.cancelRun("r", reason: "wrong file")
            try await awaitCounts(["cancelled": 3, "succeeded": 1], in: fleet)
            for key in ["parent", "child", "queued"] {
                let result = try await fleet.mailbox.result(of: key)
                #expect(result.document["data"]?["error"]?["message"]?.string == "wrong file")
            }
            #expect(recorder.runs.map(\.context.key) == ["parent", "tidy"])

            gate.open()
            #expect(try await fleet.store.retryRun("r").retried == 3)
            try await awaitCounts(["succeeded": 4], in: fleet)
            let again = recorder.runs.dropFirst(2).map(\.context.key)
            #expect(again.sorted() == ["child", "parent", "queued"])
            #expect(again.filter { $0 != "queued" } == ["parent", "child"])
            #expect(recorder.runs.allSatisfy { $0.context.run == "r" })
        }
    }

    @Test("A job in a paused queue ends when its run is cancelled, and a second cancel has a result of its own")
    func paused() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            _ = try await fleet.store.pause("test", reason: "")
            try await fleet.addWorker([definition])
            try await fleet.enqueue([job("a")])
            #expect(try await !fleet.store.cancelRun("r", reason: "first").isKnown)
            #expect(try await fleet.mailbox.result(of: "a").outcome == "cancelled")
            #expect(try await fleet.store.retryRun("r").retried == 1)
            _ = try await fleet.store.cancelRun("r", reason: "second")
            try await fleet.mailbox.wait(for: "two results") { Set($0.results.compactMap(\.id)).count == 2 }
            #expect(recorder.runs.isEmpty)
        }
    }
}
