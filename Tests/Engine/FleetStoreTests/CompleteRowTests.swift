import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

/// The columns that programs rely on in each state, and how programs handle rows that are damaged all the same.
@Suite("Complete and incomplete rows")
struct CompleteRowTests {
    private static let enqueueLater = "select gaia.enqueue('test.do.v1', '{\"n\": 1}', 'k', delay => interval '1 hour')"

    @Test("A job from SQL that is cancelled before it is due keeps the time of its end, and its result is `cancelled`")
    func cancelled() async throws {
        try await Ledger.with { ledger in
            let (worker, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            try await ledger.pool.script(Self.enqueueLater)
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "no longer wanted") == .cancelled)
            #expect(try await ledger.store.dueResults(atMost: 10, term: term).map(\.result?.state) == [.cancelled])
            let record = try await ledger.record("k")
            #expect(record.state == "cancelled" && record.finishedAt != nil)
            let result = try #require(try await ledger.claim(Ledger.request("k"), by: worker).result)
            #expect(result.state == .cancelled && result.error?.contains("no longer wanted") == true)
        }
    }

    @Test("Incomplete rows are refused")
    func refused() async throws {
        let changes = [
            "update gaia.job set state = 'succeeded'", "update gaia.job set state = 'running'",
            "update gaia.job set state = 'queued'", "update gaia.job set not_before = null",
            "update gaia.job set reply_to = repeat('r', 256)", "update gaia.scheduled_job set worker = 1",
            "update gaia.scheduled_job set due_at = '-infinity'", "update gaia.job set not_before = 'infinity'",
            "update gaia.job set waits_for = 'rain'", "update gaia.job set state = 'cancelled'",
            "insert into gaia.limit_rule (name, rate, burst) values ('a', 0, 1)",
            "insert into gaia.limit_rule (name, rate, burst) values ('a', 1e-300, 1)",
            "insert into gaia.cron (name, expression, zone, type, payload, next_at) values ('a', '', '', '', '', '-infinity')",
        ]
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(Self.enqueueLater)
            for change in changes {
                let error = await #expect(throws: PostgresError.self) { try await ledger.pool.script(change) }
                #expect(error?.sqlState == "23514", "\(change)")
                #expect(error.map { !"\($0)".contains(#""n""#) } == true, "a payload must not get into logs")
            }
        }
    }

    @Test("A row that cannot be read affects only its own job")
    func unreadable() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("bad", by: worker)
            _ = try await ledger.complete("bad", owned, .succeed(output: "1"))
            try await ledger.pool.script(
                "alter table gaia.job drop constraint job_complete; update gaia.job set finished_at = null")
            let answers = try await ledger.store.claim(["a", "bad", "c"].map { Ledger.request($0) }, by: worker)
            #expect(answers.map(\.word) == ["claimed", "unreadable", "claimed"])
        }
    }

    @Test("A job with the hash of another payload is reported as unreadable and not claimed again and again")
    func changedByHand() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.complete("k", owned, .handBack)
            try await ledger.pool.script(#"select fixture.set_payload('{"n":5}')"#)
            #expect(try await ledger.claim(Ledger.request("k", payload: #"{"n":5}"#), by: worker).word == "unreadable")
        }
    }

    @Test("Scheduled rows that cannot become a message are returned separately, and their jobs are discarded")
    func unreadableScheduledJobs() async throws {
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.pool.script(
                """
                select gaia.enqueue('test.do.v1', '{}', k) from unnest(array['good', 'typeless', 'large']) k;
                update gaia.job set type = 'Do it' where key = 'typeless';
                update gaia.job set payload = jsonb_build_object('a', repeat('x', 1000))::text where key = 'large';
                insert into gaia.scheduled_job (subsystem, key, due_at, reason) values ('test', 'gone', now(), 'retry');
                """)
            let (due, unreadable) = try await ledger.store.readDueJobs(atMost: 10, payloadBytesMax: 500)
            #expect(Set(unreadable.map(\.identity.key)) == ["typeless", "gone"])
            #expect(try await ledger.store.normalise(due, term: term).map(\.job.key) == ["good"])
            try await ledger.store.discardUnreadable(unreadable, term: term)
            #expect(try await ledger.scheduledJob("gone") == nil)
            #expect(try await ledger.scheduledJob("typeless") == nil)
            for (key, code) in [("typeless", "malformed"), ("large", "too-large")] {
                let record = try await ledger.record(key)
                #expect(record.state == "discarded" && record.errors.contains(code))
            }
            #expect(Set(try await ledger.store.discardedGroups().map(\.code)) == ["malformed", "too-large"])
        }
    }

    @Test("The error for an invalid schedule names it")
    func schedules() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            let term = try await store.beginTerm(name: "d")
            try await store.put(
                CronSchedule(name: "n", expression: try CronExpression("@yearly"), type: "test.do.v1", payload: "{}"))
            try await ledger.pool.script("update gaia.cron set next_at = now(), zone = 'Mars/Base'")
            let unknownZone = await #expect(throws: InvalidSchedule.self) { try await store.dueTicks(atMost: 9) }
            #expect(unknownZone?.name == "n")
            try await ledger.pool.script(
                "update gaia.cron set zone = 'UTC', options = jsonb_build_object('reply_to', repeat('r', 300))")
            let tick = try #require(try await store.dueTicks(atMost: 9).first)
            let longReply = await #expect(throws: InvalidSchedule.self) { try await store.handle(tick, term: term) }
            #expect(longReply?.name == "n")
        }
    }
}

/// Stored jobs whose message no worker can run.
@Suite("Jobs that cannot run")
struct RefusalTests {
    private static func message(
        _ key: String, payload: String = #"{"n":1}"#, replyTo: String? = nil
    ) -> RejectedMessage {
        RejectedMessage(
            identity: Ledger.identity(key), type: "test.do.v1", payloads: [payload], bytes: UInt64(payload.utf8.count),
            replyTo: replyTo, correlationID: nil,
            failure: JobFailure(.permanent, code: "invalid-parameters", message: "'n' is no text"))
    }

    /// Enqueues a job by SQL and publishes it.
    private func publish(_ ledger: Ledger, _ key: String, term: Int64) async throws {
        try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{\"n\": 1}', '\(key)', reply_to => 'r')")
        let due = try await ledger.store.normalise(try await ledger.store.due(atMost: 10), term: term)
        #expect(try await ledger.store.staged(due, term: term) == 1)
    }

    @Test("The job is discarded with the reason, is listed, and its waiters get the result")
    func ends() async throws {
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            try await publish(ledger, "k", term: term)
            let other = try await ledger.store.refuse(Self.message("k", payload: #"{"n":2}"#), worker: "w")
            #expect(other == nil, "another message with this key must not end the job")
            for isNew in [true, false] {
                let ended = try #require(try await ledger.store.refuse(Self.message("k", replyTo: "q"), worker: "w"))
                #expect(ended.result.state == .discarded && ended.isNew == isNew)
                #expect(ended.result.error?.contains("'n' is no text") == true)
            }
            #expect(try await ledger.waiters("k").map(\.replyTo) == ["r"])
            #expect(try await ledger.store.discardedGroups().map(\.code) == ["invalid-parameters"])
            #expect(try await ledger.store.refuse(Self.message("unknown"), worker: "w") == nil)
        }
    }

    @Test("The job is discarded even if the clock was set back after it was published", arguments: [true, false])
    func clockSetBack(_ isStagedFirst: Bool) async throws {
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            let request = JobDocument(
                job: Job(type: "test.do.v1", key: "k", payload: []), payload: #"{"n":1}"#, delay: .zero)
            _ = try await ledger.store.schedule([request])
            var due = try await ledger.store.due(atMost: 10)
            try await ledger.passTime(of: "k", hours: -2)
            due[0].dueAt.microsecondsSinceUnixEpoch += 2 * 3_600_000_000
            if isStagedFirst { #expect(try await ledger.store.staged(due, term: term) == 1) }
            let ended = try await ledger.store.refuse(Self.message("k"), worker: "w")
            #expect((ended != nil) == isStagedFirst)
            if isStagedFirst { return }
            #expect(try await ledger.store.staged(due, term: term) == 0)
            #expect(try await ledger.scheduledJob("k") != nil, "the job is no longer scheduled")
        }
    }

    @Test("A job that is running or not yet due is not changed")
    func leftAlone() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            try await ledger.own("running", by: worker)
            let later = JobDocument(
                job: Job(type: "test.do.v1", key: "later", payload: []), payload: #"{"n":1}"#, delay: .seconds(600))
            _ = try await ledger.store.schedule([later])
            for key in ["running", "later"] {
                #expect(try await ledger.store.refuse(Self.message(key), worker: "w") == nil)
            }
        }
    }

    @Test(
        "The corrected job can use the same key, however it is enqueued",
        arguments: ["claim", "schedule", "sql", "standing"])
    func keyIsFree(_ way: String) async throws {
        try await Ledger.with { ledger in
            let (worker, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            try await publish(ledger, "k", term: term)
            _ = try await ledger.store.refuse(Self.message("k"), worker: "w")
            let corrected = #"{"n":"1"}"#
            let job = Job(type: "test.do.v1", key: "k", payload: Array(corrected.utf8))
            switch way {
            case "claim":
                #expect(
                    try await ledger.claim(Ledger.request("k"), by: worker).word == "finished", "the same job again")
                let request = Ledger.request("k", payload: corrected)
                #expect(try await ledger.claim(request, by: worker).word == "again")
                #expect(try await ledger.claim(request, by: worker).word == "claimed")
            case "schedule":
                let request = JobDocument(job: job, payload: corrected, delay: .zero)
                #expect(try await ledger.store.schedule([request]) == [.scheduled])
            case "sql":
                try await ledger.pool.script("select gaia.enqueue('test.do.v1', '\(corrected)', 'k')")
            default:
                let document = JobDocument(job: job, payload: corrected, delay: nil)
                #expect(try await ledger.store.compareWithLedger([document]) == [nil])
                return
            }
            #expect(try await ledger.record("k").state != "discarded")
            #expect(try await ledger.store.discardedGroups().isEmpty)
        }
    }

    @Test("A job that was discarded after it ran keeps its key")
    func keyIsKept() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.complete("k", owned, .discard(JobFailure(.permanent, code: "x", message: "")))
            let request = Ledger.request("k", payload: #"{"n":2}"#)
            #expect(try await ledger.claim(request, by: worker).word == "conflict with test.do.v1")
            let later = JobDocument(job: request.job, payload: #"{"n":2}"#, delay: .zero)
            #expect(try await ledger.store.schedule([later]) == [.conflict("payload")])
            await #expect(throws: PostgresError.self) {
                try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{\"n\": 2}', 'k')")
            }
        }
    }
}
