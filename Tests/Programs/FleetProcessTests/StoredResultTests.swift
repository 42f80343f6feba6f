import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite(
    "Cancellations during a pause, and other results that the leader publishes", .wholeProduct, .timeLimit(.minutes(30))
)
struct StoredResultTests {
    private static func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: "test", key: key) }

    @Test(
        "Everybody who waits hears of a cancellation during a pause, wherever the job is",
        arguments: [Work.type.name, "test", Pauses.fleet].firstUnlessLong)
    func paused(_ scope: String) async throws {
        let recorder = Recorder()
        try await HTTPFleet.use(workers: 0) { web in
            let (fleet, store) = (web.fleet, web.fleet.store)
            _ = try await store.pause(scope, reason: "")
            try await fleet.addWorker([Work.definition(recorder)])
            try await store.pool.script(
                """
                select gaia.enqueue('test.work.v1', '{"text": "a"}', 'delayed', delay => interval '1 hour', reply_to => 'reply')
                """)
            async let waiting = web.get("/v1/jobs/test/delayed?wait=60")
            try await eventually("the request to wait") { try await web.count("waiter") == 1 }
            #expect(try await store.cancel(Self.identity("delayed"), reason: "no") == .cancelled)
            #expect(try await fleet.mailbox.reply("delayed").outcome == "cancelled")
            #expect(try await waiting.json["state"]?.string == "cancelled")

            // Only their messages have these jobs.
            #expect(try await store.cancel(Self.identity("early"), reason: "no") == .noted)
            for key in ["other", "early", "queued"] { try await fleet.enqueue(Work("a"), key: key) }
            try await fleet.enqueue(Work("a"), key: "queued", correlationID: "repeat")
            _ = try await store.cancel(Self.identity("queued"), reason: "no")
            for id in ["early", "queued", "repeat"] {
                #expect(try await fleet.mailbox.reply(id).outcome == "cancelled")
            }
            try await fleet.mailbox.wait(for: "the events") {
                Set($0.events.filter { $0.type == "gaia.job.cancelled" }.map(\.key)) == ["delayed", "early", "queued"]
            }
            #expect(recorder.runs.isEmpty)
            _ = try await store.resume(scope)
            #expect(try await fleet.mailbox.reply("other").outcome == "succeeded")
            #expect(recorder.runs.count == 1)
        }
    }

    @Test("A cancelled job of a paused pull subsystem is answered, and leaves the backlog")
    func pulled() async throws {
        try await PullFleet.use { pull in
            _ = try await pull.store.pause("demo", reason: "")
            try await pull.enqueue("k")
            try await eventually("the job to wait") { try await pull.web.count("backlog") == 1 }
            _ = try await pull.web.delete("/v1/jobs/demo/k")
            #expect(try await pull.fleet.mailbox.reply("k").outcome == "cancelled")
            try await eventually("no rows to be left") {
                try await pull.web.count("backlog") + pull.web.count("scheduled_job") == 0
            }
        }
    }
}
