import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Cancellations during a pause, and other results that the leader publishes", .timeLimit(.minutes(30)))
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

    @Test("A job in a paused queue is found when it is cancelled")
    func onlyInQueue() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            _ = try await fleet.store.pause("test", reason: "")
            try await fleet.addWorker([Work.definition(Recorder())])
            try await fleet.enqueue(Work("a"), key: "k")
            #expect(try await fleet.store.cancel(Self.identity("k"), reason: "no") == .noted)
            #expect(try await fleet.mailbox.reply("k").outcome == "cancelled")
        }
    }

    @Test("A cancellation that commits after its job was stored ends the job too")
    func late() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            _ = try await fleet.store.pause(Work.type.name, reason: "")
            try await fleet.addWorker([Work.definition(Recorder())])
            try await fleet.store.pool.withTransaction { session in
                try await session.script("select gaia.cancel('test', 'k')")
                try await fleet.enqueue(Work("a"), key: "k")
                try await eventually("the job to be stored") { try await fleet.job("k") != nil }
            }
            #expect(try await fleet.mailbox.reply("k").outcome == "cancelled")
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

    @Test("Results that a full queue refuses are published later, and do not hold up others", .long)
    func refused() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.store.remember(subsystems: ["full"])
            let limits: [String: AMQPValue] = ["x-max-length": .int(0), "x-overflow": .string("reject-publish")]
            try await fleet.place.withBroker { session in
                try await session.declare(
                    AMQPTopology(
                        queues: [AMQPQueue(name: "full", arguments: limits)],
                        bindings: [
                            AMQPBinding(queue: "full", exchange: FleetBroker.resultsExchange, routingKey: "full.#")
                        ]))
            }
            try await fleet.store.pool.script(
                """
                select gaia.enqueue('full.work.v1', '{}', 'f' || n), gaia.cancel('full', 'f' || n) from generate_series(1, 600) n
                """)
            try await fleet.store.pool.script(
                "select gaia.enqueue('test.work.v1', '{}', 'k', reply_to => 'reply'), gaia.cancel('test', 'k')")
            #expect(try await fleet.mailbox.reply("k").outcome == "cancelled")
            try await eventually("only the refused results to be left") {
                let state = try await fleet.store.fleetState()
                return state.scheduledJobs == 0 && state.unpublishedResults == 600
            }
            try await fleet.place.withBroker { _ = try await $0.deleteQueue("full") }
            try await eventually("them to be published") { try await fleet.store.unpublishedGroups().isEmpty }
        }
    }
}
