import AMQPClient
import FleetBroker
import FleetModel
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing

@Suite("The dispatcher", .timeLimit(.minutes(30)))
struct DispatcherTests {
    /// Sends a request to `gaia.enqueue`.
    private func request(
        _ body: String, _ correlationID: String, to fleet: TestFleet, wantsAnswer: Bool = true
    ) async throws {
        let properties = AMQPProperties(
            contentType: "application/json", correlationID: correlationID,
            replyTo: wantsAnswer ? fleet.mailbox.replyQueue : nil, messageID: correlationID)
        try await fleet.publish([
            AMQPMessage(
                exchange: "", routingKey: FleetBroker.enqueueQueue, mandatory: true, properties: properties,
                body: Array(body.utf8))
        ])
    }

    private func statuses(_ answer: ReceivedMessage) -> [String?] {
        answer.document["jobs"]?.array?.map { $0["status"]?.string } ?? []
    }

    @Test("Jobs from SQL that are too large for a message are published once, rejected, and do not block others", .long)
    func unsendable() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await fleet.place.withPool { pool in
                try await pool.withConnection { session in
                    try await session.script(
                        """
                        select gaia.enqueue('test.work.v1', '{"text": "a"}', 'long-' || n) from generate_series(1, 600) n;
                        alter domain gaia.short_string drop constraint short_string_check;
                        update gaia.job set reply_to = repeat('é', 200);
                        select gaia.enqueue('test.work.v1', '{"text": "a"}', 'right');
                        """)
                }
            }
            #expect(try await fleet.mailbox.result(of: "right").outcome == "succeeded")
            try await eventually("nothing to be due") { try await fleet.store.fleetState().scheduledJobs == 0 }
        }
    }

    @Test("Due jobs for a full queue do not block other subsystems, and are published when there is room", .long)
    func fullQueue() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            let full = FleetBroker.jobsQueue("full")
            try await fleet.store.remember(subsystems: ["full"])
            let limits: [String: AMQPValue] = ["x-max-length": .int(1), "x-overflow": .string("reject-publish")]
            try await fleet.place.withBroker { session in
                try await session.declare(
                    AMQPTopology(
                        queues: [AMQPQueue(name: full, arguments: limits)],
                        bindings: [AMQPBinding(queue: full, exchange: FleetBroker.jobsExchange, routingKey: "full.#")]))
            }
            try await fleet.place.withPool { pool in
                try await pool.script(
                    """
                    select gaia.enqueue('full.work.v1', '{}', 'full-' || n) from generate_series(1, 1200) n;
                    select gaia.enqueue('test.work.v1', '{"text": "a"}', 'other', delay => interval '10 ms');
                    """)
            }
            #expect(try await fleet.mailbox.result(of: "other").outcome == "succeeded")
            let first = try await fleet.place.take(1, from: full)[0]
            // The leader can publish the first job again, because its message is gone.
            try await eventually("another job") { () async throws -> Bool in
                let next = try await fleet.place.take(1, from: full)[0]
                return next.properties.messageID != first.properties.messageID
            }
        }
    }

    @Test("A request gets a status for each job, and delayed jobs run when they are due")
    func batch() async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            let sent = ContinuousClock.now
            try await request(
                """
                {"jobs": [
                  {"type": "test.work.v1", "key": "now", "payload": {"text": "a"}},
                  {"type": "test.work.v1", "key": "later", "payload": {"text": "b"}, "delay_ms": 1500},
                  {"type": "test.work.v1", "key": "later", "payload": {"text": "b"}, "delay_ms": 900},
                  {"type": "test.work.v1", "key": "later", "payload": {"text": "other"}, "delay_ms": 1500},
                  {"type": "No Type", "key": "x", "payload": {}},
                  {"type": "test.work.v1", "payload": {}},
                  {"type": "test.work.v1", "key": "misspelt", "payload": {}, "delayms": 5}
                ]}
                """, "batch", to: fleet)
            let answer = try await fleet.mailbox.reply("batch")
            #expect(
                statuses(answer) == ["queued", "scheduled", "duplicate", "conflict", "invalid", "invalid", "invalid"])
            let jobs = try #require(answer.document["jobs"])
            #expect(jobs[0]?["key"] == .string("now"))
            #expect(jobs[4]?["message"]?.string?.contains("No Type") == true)
            #expect(jobs[5]?["message"]?.string?.contains("'key' is missing") == true)
            #expect(jobs[6]?["message"]?.string?.contains("delayms") == true)
            #expect(try await fleet.mailbox.result(of: "now").outcome == "succeeded")
            let result = try await fleet.mailbox.result(of: "later")
            #expect(result.outcome == "succeeded")
            #expect(result.attempt == 1)
            let run = try #require(recorder.runs(of: "later").first)
            #expect(run.at - sent >= .milliseconds(1_500))
            #expect(recorder.runs.count == 2)

            try await request(
                #"{"jobs": [{"type": "test.work.v1", "key": "later", "payload": {"text": "b"}, "delay_ms": 50}]}"#,
                "repeat", to: fleet)
            let again = try await fleet.mailbox.reply("repeat")
            #expect(statuses(again) == ["duplicate"])
            #expect(again.document["jobs"]?[0]?["message"] == .string("the job is succeeded"))
            #expect(try await fleet.leftover(in: FleetBroker.enqueueQueue) == 0)
        }
    }

    @Test("A request can contain both schedules and jobs")
    func schedule() async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await request(
                """
                {"jobs": [
                  {"type": "test.work.v1", "key": "now", "payload": {"text": "a"}},
                  {"type": "test.work.v1", "key": "bell", "payload": {"text": "ring"}, "cron": {"every": "@yearly"}},
                  {"type": "test.work.v1", "key": "nowhere", "payload": {"text": "a"}, "cron": {"every": "@daily", "zone": "No/Where"}}
                ]}
                """, "batch", to: fleet)
            let answer = try await fleet.mailbox.reply("batch")
            #expect(statuses(answer) == ["queued", "scheduled", "invalid"])
            #expect(answer.document["jobs"]?[2]?["message"]?.string?.contains("No/Where") == true)
            let schedules = try await fleet.store.schedules()
            #expect(schedules.map(\.name) == ["bell"])
            let bell = try #require(schedules.first)
            #expect(bell.expression == "@yearly")
            #expect(answer.document["jobs"]?[1]?["next_at"] == .string(bell.nextAt))
        }
    }

    @Test("A delayed job keeps its options")
    func laterWithProperties() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await request(
                """
                {"jobs": [{"type": "test.work.v1", "key": "k", "payload": {"text": "a"}, "delay_ms": 50,
                           "reply_to": "\(fleet.mailbox.replyQueue)", "correlation_id": "mine", "max_attempts": 3}]}
                """, "request", to: fleet)
            #expect(try await fleet.mailbox.reply("mine").outcome == "succeeded")
            #expect(try await fleet.job("k")?.attemptsMax == 3)
        }
    }

    @Test("If a scheduled job is published too, the publisher gets the result when the job has run")
    func publishedWhileScheduled() async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await request(
                #"{"jobs": [{"type": "test.work.v1", "key": "k", "payload": {"text": "a"}, "delay_ms": 3600000}]}"#,
                "request", to: fleet)
            _ = try await fleet.mailbox.reply("request")
            try await fleet.enqueue(Work("a"), key: "k", correlationID: "impatient")
            let waiters = PostgresStatement(name: "waiters", sql: "select from gaia.waiter")
            try await eventually("the publisher to wait") { try await !fleet.store.pool.execute(waiters).isEmpty }
            #expect(recorder.runs.isEmpty)
            try await fleet.store.pool.script(
                "select fixture.expire('job delay'); select fixture.expire('scheduled row')")
            #expect(try await fleet.mailbox.reply("impatient").outcome == "succeeded")
            #expect(recorder.runs.count == 1)
        }
    }

    @Test(
        "A malformed request is dead-lettered and reported",
        arguments: ["no JSON", "[]", #"{"jobs": 5}"#, #"{"jobs": [], "more": 1}"#, ""].firstUnlessLong)
    func malformed(body: String) async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await request(body, "bad", to: fleet)
            let refusal = try await fleet.mailbox.reply("bad")
            #expect(refusal.type == "gaia.job.rejected")
            #expect(refusal.document["data"]?["error"]?["code"] == .string("invalid-json"))
            let dead = try await fleet.dead(1)[0]
            #expect(dead.properties.headers[JobHeader.reason] == .string("invalid-json"))
            #expect(dead.properties.headers[JobHeader.queue] == .string(FleetBroker.enqueueQueue))
            #expect(dead.body == Array(body.utf8))

            try await request(#"{"jobs": []}"#, "good", to: fleet)
            #expect(statuses(try await fleet.mailbox.reply("good")) == [])
            #expect(try await fleet.leftover(in: FleetBroker.enqueueQueue) == 0)
        }
    }

    @Test("An invalid job in a request without a reply queue is dead-lettered, and the other jobs run")
    func noReplyQueue() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await request(
                """
                {"jobs": [{"type": "test.work.v1", "key": "good", "payload": {"text": "a"}},
                          {"type": "test.work.v1", "key": "", "payload": {}}]}
                """, "mute", to: fleet, wantsAnswer: false)
            #expect(try await fleet.mailbox.result(of: "good").outcome == "succeeded")
            let dead = try await fleet.dead(1)[0]
            #expect(dead.properties.headers[JobHeader.reason] == .string("invalid-parameters"))
            guard case .string(let error)? = dead.properties.headers[JobHeader.error] else {
                Issue.record("no reason")
                return
            }
            #expect(error.contains("1 of 2 jobs"))
        }
    }

    @Test("When the leading dispatcher stops, another one leads with a new term and publishes due jobs")
    func leadership() async throws {
        let recorder = Recorder()
        try await TestFleet.use(definitions: [Work.definition(recorder)]) { fleet in
            let members = [try await fleet.addDispatcher(), try await fleet.addDispatcher()]
            let leader = try await eventually("a leader") {
                try await fleet.store.leader().flatMap { $0.leads ? $0 : nil }
            }
            let follower = try #require(members.first { $0.name != leader.name })
            let first = try #require(members.first { $0.name == leader.name })

            try await request(
                #"{"jobs": [{"type": "test.work.v1", "key": "k", "payload": {"text": "a"}, "delay_ms": 1000}]}"#,
                "request", to: fleet)
            #expect(statuses(try await fleet.mailbox.reply("request")) == ["scheduled"])
            try await first.stop()
            let next = try await eventually("the other to lead") {
                try await fleet.store.leader().flatMap { $0.leads && $0.name == follower.name ? $0 : nil }
            }
            #expect(next.term > leader.term)
            #expect(try await fleet.mailbox.result(of: "k").outcome == "succeeded")
            #expect(recorder.runs.count == 1)
            // Every dispatcher takes requests, not only the leader.
            try await request(#"{"jobs": []}"#, "after", to: fleet)
            _ = try await fleet.mailbox.reply("after")
        }
    }

    /// Enqueues jobs by SQL with the keys k-1, k-2, …
    private func enqueue(_ jobs: Int, in fleet: TestFleet) async throws {
        try await fleet.place.withPool { pool in
            _ = try await pool.execute(
                PostgresStatement(
                    name: "enqueue",
                    sql: """
                        select gaia.enqueue('test.work.v1', '{"text": "a"}', 'k-' || n)
                        from generate_series(1, \(jobs)) n
                        """))
        }
    }

    @Test("If a queue is deleted while no worker runs, jobs in the ledger are not lost", .long)
    func deletedUnseen() async throws {
        let recorder = Recorder()
        let jobs = 50
        try await TestFleet.use(workers: 0, definitions: [Work.definition(recorder)]) {
            (fleet: TestFleet) async throws -> Void in
            _ = try await fleet.addDispatcher()
            try await enqueue(jobs, in: fleet)
            let queue = "gaia.jobs.test"
            try await eventually("all to be in the queue") { try await fleet.place.ready(in: queue) ?? 0 >= jobs }
            try await fleet.place.withBroker { try await $0.deleteQueue(queue) }
            _ = try await fleet.addWorker([Work.definition(recorder)])
            for number in 1...jobs {
                #expect(try await fleet.mailbox.result(of: "k-\(number)").outcome == "succeeded")
            }
            #expect(recorder.runs.count == jobs)
        }
    }

    @Test(
        "If a deleted queue has new jobs before a worker starts, its old jobs are not lost", .long,
        arguments: [false, true])
    func deletedAndRefilled(isDispatcherStarted: Bool) async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { (fleet: TestFleet) async throws -> Void in
            try await enqueue(1, in: fleet)
            try await eventually("the job to be published") { try await fleet.job("k-1")?.state == "queued" }
            try await fleet.place.withBroker { try await $0.deleteQueue("gaia.jobs.test") }
            if isDispatcherStarted { try await fleet.addDispatcher() }
            try await fleet.enqueue(Work("new"), key: "new")
            try await eventually("the queue to be back") { try await fleet.place.ready(in: "gaia.jobs.test") ?? 0 > 0 }
            try await fleet.addWorker([Work.definition(Recorder())])
            #expect(try await fleet.mailbox.result(of: "k-1").outcome == "succeeded")
        }
    }

    @Test("If a queue is deleted, jobs in the ledger are not lost")
    func deletedQueue() async throws {
        let recorder = Recorder()
        let gate = Gate()
        let definition = Work.definition(recorder) { work, _ in
            try await gate.pass()
            return work.text
        }
        // Many more than one worker can prefetch.
        let jobs = 300
        try await TestFleet.use(definitions: [definition], configure: { $0.slotsDefault = 1 }) {
            (fleet: TestFleet) async throws -> Void in
            _ = try await fleet.addDispatcher()
            try await enqueue(jobs, in: fleet)
            try await eventually("all to be published") {
                let counts = try await fleet.store.counts(subsystem: "test")
                return (counts[.queued]?.jobs ?? 0) + (counts[.running]?.jobs ?? 0) == jobs && recorder.runs.count == 1
            }
            try await fleet.place.withBroker { try await $0.deleteQueue("gaia.jobs.test") }
            gate.open()
            for number in 1...jobs {
                #expect(try await fleet.mailbox.result(of: "k-\(number)").outcome == "succeeded")
            }
            #expect(recorder.runs.count == jobs)
            try await eventually("the queue to be empty") { try await fleet.place.ready(in: "gaia.jobs.test") == 0 }
        }
    }
}
