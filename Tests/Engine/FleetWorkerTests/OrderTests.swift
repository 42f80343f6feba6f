import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import PostgresClient
import TestSupport
import Testing

@Suite("Cancellation, retries and progress", .timeLimit(.minutes(30)))
struct OrderTests {
    private let identity = JobIdentity(subsystem: "test", key: "k")

    @Test("A running job is cancelled, and its result has the reason")
    func cancelRunning() async throws {
        let recorder = Recorder()
        let never = Gate()
        let waiting = Work.definition(recorder) { work, _ in
            try await never.pass()
            return work.text
        }
        try await TestFleet.use(dispatchers: 1, definitions: [waiting]) { fleet in
            try await fleet.enqueue(Work("a"), key: "k")
            try await recorder.awaitRun(of: "k")
            #expect(try await fleet.store.cancel(identity, reason: "the bell rang") == .requested)
            let reply = try await fleet.mailbox.reply("k")
            #expect((reply.outcome, reply.errorCode) == ("cancelled", "cancelled"))
            #expect(reply.description.contains("the bell rang"))
            #expect(try await fleet.job("k")?.state == "cancelled")
            try await recorder.wait(for: "the handler to be cancelled") { $0.map(\.end) == [.cancelled] }
            try await fleet.mailbox.wait(for: "the event") { contents in
                contents.events.contains { $0.type == "gaia.job.cancelled" }
            }
            #expect(try await fleet.leftover() == 0)
        }
        never.open()
    }

    @Test("A job that waits for a retry is cancelled at once, and its result is published")
    func cancelWaiting() async throws {
        let recorder = Recorder()
        let failing = Work.definition(
            recorder, retry: RetryPolicy(backoff: .fixed(.seconds(3_600)), attemptsMax: 5)
        ) { _, _ in throw JobFailure(.transient, code: "busy", message: "not now") }
        try await TestFleet.use(dispatchers: 1, definitions: [failing]) { fleet in
            try await fleet.enqueue(Work("a"), key: "k")
            try await eventually("the job to wait for its retry") { try await fleet.job("k")?.state == "retrying" }
            #expect(try await fleet.store.cancel(identity, reason: "never mind") == .cancelled)
            #expect(try await fleet.mailbox.reply("k").outcome == "cancelled")
            #expect(recorder.runs.count == 1)
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test("A snoozed job runs again without losing an attempt")
    func snooze() async throws {
        let recorder = Recorder()
        let snoozing = Work.definition(recorder) { work, context in
            if context.token < 3 { throw JobSnooze(for: .milliseconds(20)) }
            return work.text
        }
        try await TestFleet.use(dispatchers: 1, definitions: [snoozing]) { fleet in
            try await fleet.enqueue(Work("a"), key: "k")
            let reply = try await fleet.mailbox.reply("k")
            #expect((reply.outcome, reply.attempt) == ("succeeded", 1))
            #expect(recorder.runs.map(\.context.attempt) == [1, 1, 1])
            #expect(try await fleet.job("k")?.errors == "[]")
        }
    }

    @Test("A message can set its own backoff, which also applies to retries that the dispatcher publishes")
    func backoff() async throws {
        let recorder = Recorder()
        let failing = Work.definition(
            recorder, retry: RetryPolicy(backoff: .fixed(.seconds(3_600)), attemptsMax: 3)
        ) { _, _ in throw JobFailure(.transient, code: "busy", message: "not now") }
        try await TestFleet.use(dispatchers: 1, definitions: [failing]) { fleet in
            var job = try Job(Work("a"), key: "k", replyTo: fleet.mailbox.replyQueue)
            job.backoff = .schedule([.milliseconds(10), .milliseconds(20)])
            try await fleet.enqueue([job])
            #expect(try await fleet.mailbox.reply("k").outcome == "discarded")
            #expect(recorder.runs.count == 3)
            #expect(try await fleet.job("k")?.backoff == "schedule 10ms 20ms")
        }
    }

    @Test("A handler's progress is stored in the ledger and published as an event")
    func progress() async throws {
        let recorder = Recorder()
        let go = Gate()
        let reporting = Work.definition(recorder) { work, context in
            for step in 1...10 { context.progress(Double(step) / 20, "step \(step)") }
            try await go.pass()
            return work.text
        }
        try await TestFleet.use(dispatchers: 0, definitions: [reporting]) { fleet in
            try await fleet.enqueue(Work("a"), key: "k")
            // The worker can also report between two steps.
            let contents = try await fleet.mailbox.wait(for: "the event of the last step") { contents in
                contents.events.last?.document["data"]?["progress"]?["note"]?.string == "step 10"
            }
            #expect(contents.events.count < 10 && contents.events.allSatisfy { $0.type == "gaia.job.progress" })
            let progress = contents.events.last?.document["data"]?["progress"]
            #expect(progress?["fraction"] == .number(0.5) && progress?["note"] == .string("step 10"))
            #expect(try await fleet.job("k")?.progress?.contains("step 10") == true)
            go.open()
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
        }
    }

    @Test("An interrupted job that must not be repeated is indeterminate until an operator runs it again")
    func unrepeatable() async throws {
        let recorder = Recorder()
        let never = Gate()
        let careful = JobDefinition(Work.self, isRepeatable: false) { (work: Work, context: JobContext) in
            recorder.note(work, context)
            if recorder.runs.count == 1 { try await never.pass() }
        }
        try await TestFleet.use(
            dispatchers: 1, definitions: [careful], configure: { $0.drain = .zero }
        ) { fleet in
            try await fleet.enqueue(Work("a"), key: "k")
            try await recorder.awaitRun(of: "k")
            try await fleet.stopFirstWorker()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "indeterminate")
            #expect(try await fleet.job("k")?.state == "indeterminate")
            try await fleet.addWorker([careful])
            #expect(try await fleet.store.retry(identity) == "retried")
            let result = try await fleet.mailbox.wait(for: "the second result") { contents in
                contents.results.contains { $0.outcome == "succeeded" }
            }
            #expect(Set(result.results.map(\.outcome)) == ["indeterminate", "succeeded"])
            #expect(recorder.runs.count == 2)
        }
        never.open()
    }

    @Test("A job enqueued by SQL runs after the commit, or after its delay, and has a result")
    func bySQL() async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await fleet.place.withPool { pool in
                try await pool.script(
                    """
                    select gaia.enqueue('test.work.v1', '{"text": "b"}', 'k', reply_to => 'reply');
                    select gaia.enqueue('test.work.v1', '{"text": "c"}', 'later', delay => interval '300 ms',
                        reply_to => 'reply');
                    """)
            }
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
            #expect(try await fleet.mailbox.reply("later").outcome == "succeeded")
            #expect(Set(recorder.runs.map(\.work.text)) == ["b", "c"])
            // Compare the database's times, not the order of the results, because the machine can be slow at any time.
            let delayed = PostgresStatement(
                name: "delayed",
                sql: "select claimed_at - created_at >= interval '300 ms' from gaia.job where key = 'later'")
            let wasLater = try await fleet.place.withPool { try await $0.execute(delayed).first?.get(0, as: Bool.self) }
            #expect(wasLater == true)
        }
    }

    @Test("A schedule creates normal jobs")
    func cron() async throws {
        let recorder = Recorder()
        try await TestFleet.use(dispatchers: 3, definitions: [Work.definition(recorder)]) { fleet in
            try await fleet.store.put(
                CronSchedule(
                    name: "bell", expression: try CronExpression("* * * * *"), type: Work.type,
                    payload: #"{"text":"ring"}"#, catchUp: .all))
            try await fleet.place.withPool { pool in
                try await pool.script(
                    "select fixture.set_time('next tick', date_trunc('minute', now()) - interval '2 minutes')")
            }
            try await recorder.wait(for: "three ticks") { $0.count >= 3 }
            let keys = recorder.runs.map(\.context.key)
            #expect(Set(keys).count == keys.count && keys.allSatisfy { $0.hasPrefix("cron/bell/") })
        }
    }
}
