import AMQPClient
import FleetBroker
import FleetModel
import FleetStack
import FleetTestKit
import Glibc
import TestSupport
import Testing

/// Real worker processes that are killed, drained and paused. Their jobs are HTTP calls to a server in the test, which decides
/// when they end.
@Suite("The end of a worker", .serialized, .timeLimit(.minutes(30)))
struct CrashTests {
    @Test("A worker whose row was deleted continues with a new epoch")
    func rowGone() async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await fleet.enqueue(Work("a"), key: "before")
            #expect(try await fleet.mailbox.result(of: "before").outcome == "succeeded")
            try await fleet.place.withPool { try await $0.script("select fixture.lose_workers()") }
            try await fleet.enqueue(Work("a"), key: "after")
            #expect(try await fleet.mailbox.result(of: "after").outcome == "succeeded")
            #expect(recorder.runs.count == 2)
        }
    }

    /// Each outage of the database, each lost connection, each pause and each deploy returns the messages that workers hold.
    @Test("A job and an enqueue request are served although they have returned to their queues very often")
    func manyReturns() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.stopMembers()
            try await fleet.enqueue(Work(), key: "job")
            let request = #"{"jobs": [{"type": "test.work.v1", "key": "request", "payload": {"text": "a"}}]}"#
            try await fleet.publish([
                AMQPMessage(
                    exchange: FleetBroker.enqueueExchange, routingKey: "", properties: AMQPProperties(),
                    body: Array(request.utf8))
            ])
            try await fleet.place.withBroker { broker in
                for queue in ["gaia.jobs.test", FleetBroker.enqueueQueue] {
                    for returns in 0..<100 {
                        let delivery = try await eventually("the message") { () async throws -> AMQPDelivery? in
                            let dead = try await broker.queueStatus(FleetBroker.deadQueue)?.messages
                            try #require(dead == 0, "\(queue) has given up after \(returns) returns")
                            return try await broker.get(queue)
                        }
                        try await broker.reject(delivery.tag, requeue: true)
                    }
                }
            }
            try await fleet.addDispatcher()
            try await fleet.addWorker([Work.definition(Recorder()) { work, _ in work.text }])
            for key in ["job", "request"] { #expect(try await fleet.mailbox.result(of: key).outcome == "succeeded") }
        }
    }

    @Test("Jobs that wait behind many suspects all run", .long)
    func manySuspects() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.store.pool.script(
                """
                select gaia.enqueue('test.work.v1', '{"text": "a"}', 'k' || n) from generate_series(1, 60) n;
                select fixture.set_crashes(2)
                """)
            try await eventually("their messages") { try await fleet.place.ready(in: "gaia.jobs.test") ?? 0 >= 60 }
            try await fleet.stopMembers()
            // The workers that died have returned each message twice.
            for _ in 1...2 {
                try await fleet.place.withBroker { broker in
                    for _ in 1...60 { try await eventually("a message") { try await broker.get("gaia.jobs.test") } }
                }
            }
            try await fleet.addWorker([Work.definition(Recorder()) { work, _ in work.text }]) { $0.slotsDefault = 1 }
            try await eventually("all results, or a dead letter") { () async throws -> Bool in
                if Set(fleet.mailbox.now.results.map(\.key)).count == 60 { return true }
                return try await fleet.place.ready(in: FleetBroker.deadQueue) != 0
            }
            #expect(try await fleet.leftover(in: FleetBroker.deadQueue) == 0)
        }
    }
}
