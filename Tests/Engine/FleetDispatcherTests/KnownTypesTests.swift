import AMQPClient
import FleetBroker
import FleetModel
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Types and subsystems of other services", .timeLimit(.minutes(30)))
struct KnownTypesTests {
    @Test("An unroutable job over AMQP is kept with the reason, which its publisher gets too")
    func published() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            let job = Job(
                type: "tests.work.v1", key: "k", payload: Array("{}".utf8), replyTo: fleet.mailbox.replyQueue)
            try await fleet.enqueue([job])
            let refusal = try await fleet.mailbox.reply("k")
            #expect(refusal.outcome == "rejected")
            #expect(refusal.document["data"]?["error"]?["code"] == .string("unroutable"))
            #expect(
                refusal.document["data"]?["error"]?["message"]?.string?.contains("Did you mean test.work.v1?") == true)
            let dead = DeadLetter(try await fleet.dead(1)[0])
            #expect(dead.reason == "unroutable" && dead.key == "k" && dead.type == "tests.work.v1")

            let producer = JobProducer(fleet.place.amqp, logger: testLogger)
            let running = Task { try await producer.run() }
            let outcomes = await producer.enqueue([job, try Job(Work("a"), key: "good"), job])
            await producer.close()
            try await running.value
            let refused = EnqueueResult(job, .failed, "\(UnknownJobType(type: job.type))")
            #expect(outcomes[0] == refused && outcomes[1].status == .queued && outcomes[2] == refused)
        }
    }

    @Test("A job whose queue was missing is published when the queue exists")
    func queueMissing() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.store.remember(subsystems: ["later"])
            try await fleet.enqueue([Job(type: "later.do.v1", key: "k", payload: Array("{}".utf8))])
            let queue = FleetBroker.jobsQueue("later")
            try await eventually("the job to be in its queue") { try await fleet.place.ready(in: queue) == 1 }
            let job = try await fleet.place.take(1, from: queue)[0]
            #expect(job.properties.messageID == "k" && job.routingKey == "later.do.v1")
        }
    }
}
