import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@Suite("Cancellations during a pause, and other results that the leader publishes", .timeLimit(.minutes(30)))
struct StoredResultTests {
    private static func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: "test", key: key) }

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
