import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import PostgresClient
import TestSupport
import Testing

/// Jobs that are in the ledger before a worker gets them: from SQL, delayed, or from a schedule.
@Suite("Jobs in the ledger that cannot run", .timeLimit(.minutes(30)))
struct RefusalTests {
    private func enqueue(_ fleet: TestFleet, _ arguments: String, by function: String = "enqueue") async throws {
        try await fleet.place.withPool { pool in try await pool.script("select gaia.\(function)(\(arguments))") }
    }

    @Test(
        "A job that no worker can run is discarded with the reason, and the corrected job can have its key",
        arguments: [
            ("'test.work.v1', '{\"text\": 5}'", "invalid-parameters"),
            ("'test.other.v1', '{\"text\": \"a\"}'", "unknown-type"),
        ])
    func flawed(_ job: String, _ code: String) async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            let reply = "reply_to => '\(fleet.mailbox.replyQueue)', correlation_id => "
            // Bypasses the check of known types, as if the worker with this type had stopped.
            let options = #"'{"reply_to": "\#(fleet.mailbox.replyQueue)", "correlation_id": "first"}'"#
            try await enqueue(fleet, "\(job), 'k', options => \(options)", by: "enqueue_known")
            let first = try await fleet.mailbox.reply("first")
            #expect((first.outcome, first.errorCode) == ("discarded", code))
            #expect(try await fleet.mailbox.result(of: "k").outcome == "discarded")
            try await fleet.mailbox.wait(for: "the event") { $0.events.contains { $0.type == "gaia.job.discarded" } }
            #expect(try await fleet.store.discardedGroups().map(\.code) == [code])
            #expect(recorder.runs.isEmpty)

            try await enqueue(fleet, "'test.work.v1', '{\"text\": \"corrected\"}', 'k', \(reply) 'second'")
            #expect(try await fleet.mailbox.reply("second").output?["text"] == .string("corrected"))
            #expect(try await fleet.store.discardedGroups().isEmpty)
            #expect(try await fleet.place.ready(in: FleetBroker.deadQueue) == 0)
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test("A repeat with an invalid header is dead-lettered and does not affect the valid job")
    func flawedRepeat() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let queue = FleetBroker.jobsQueue(Work.type.subsystem)
            try await fleet.place.withBroker {
                try await $0.declare(FleetBroker.topology(subsystems: [Work.type.subsystem]))
            }
            try await enqueue(fleet, "'test.work.v1', '{\"text\": \"a\"}', 'k'", by: "enqueue_known")
            let sound = try await fleet.place.take(1, from: queue)[0]
            try await eventually("the job to be noted as queued") { try await fleet.job("k")?.state == "queued" }
            try await fleet.addWorker([Work.definition(Recorder())])
            var message = AMQPMessage(
                exchange: FleetBroker.jobsExchange, routingKey: sound.routingKey, properties: sound.properties,
                body: sound.body)
            message.properties.headers[JobHeader.attemptsMax] = .string("five")
            try await fleet.publish([message])
            #expect(try await fleet.dead(1)[0].properties.headers[JobHeader.reason] == .string("malformed"))
            message.properties = sound.properties
            try await fleet.publish([message])
            #expect(try await fleet.mailbox.result(of: "k").outcome == "succeeded")
        }
    }

    @Test("The corrected job can also be published as a message")
    func correctedByMessage() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await enqueue(fleet, "'test.work.v1', '{\"text\": 5}', 'k'")
            _ = try await fleet.mailbox.result(of: "k")
            try await fleet.enqueue(Work("corrected"), key: "k")
            #expect(try await fleet.mailbox.reply("k").output?["text"] == .string("corrected"))
        }
    }

    @Test("A job from SQL that is cancelled before it is due has a result, and the worker keeps working")
    func cancelled() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            for (key, payload) in [("sound", #"{"text": "a"}"#), ("flawed", "{}")] {
                try await enqueue(
                    fleet,
                    "'test.work.v1', '\(payload)', '\(key)', delay => interval '1 hour', reply_to => '\(fleet.mailbox.replyQueue)'"
                )
                let identity = JobIdentity(subsystem: "test", key: key)
                #expect(try await fleet.store.cancel(identity, reason: "no longer wanted") == .cancelled)
                let reply = try await fleet.mailbox.reply(key)
                #expect(reply.outcome == "cancelled" && reply.description.contains("no longer wanted"))
            }
            try await fleet.enqueue(Work("after"), key: "after")
            #expect(try await fleet.mailbox.reply("after").outcome == "succeeded")
            #expect(try await fleet.leftover() == 0)
        }
    }

    /// The test drops the table's constraints first, to create an invalid row.
    @Test("If a row of the ledger cannot be read, its message is dead-lettered, and other jobs run")
    func unreadable() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.addWorker([Work.definition(Recorder())])
            try await fleet.enqueue(Work("bad"), key: "bad")
            _ = try await fleet.mailbox.reply("bad")
            try await fleet.place.withPool { pool in
                try await pool.script(
                    "alter table gaia.job drop constraint job_complete; select fixture.set_time('job finished', null)")
            }
            try await fleet.enqueue(Work("bad"), key: "bad", correlationID: "again")
            try await fleet.enqueue(Work("good"), key: "good")
            #expect(try await fleet.mailbox.reply("good").outcome == "succeeded")
            let dead = try await fleet.dead(1)[0]
            #expect(dead.properties.messageID == "bad")
            #expect(dead.properties.headers[JobHeader.reason] == .string(Rejection.Reason.malformed.rawValue))
        }
    }
}
