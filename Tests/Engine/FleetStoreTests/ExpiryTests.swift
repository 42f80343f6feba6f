import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("Jobs that expire", .timeLimit(.minutes(30)))
struct ExpiryTests {
    private static let hour: Duration = .seconds(3_600)
    private static let pass =
        "select fixture.expire('job expiry', array(select key from fixture.job where expires_at is not null))"

    private static func job(_ key: String) -> Job {
        var job = Ledger.request(key).job
        job.expiry = .after(hour * 2)
        return job
    }

    private static func request(_ key: String, delay: Duration = .zero, after: [Upstream] = []) -> JobDocument {
        JobDocument(job: job(key), payload: Ledger.request(key).payload, delay: delay, after: after)
    }

    @Test("A job expires whatever it waits for, unless it has started. It keeps its key, and an operator can run it")
    func waiting() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            _ = try await store.schedule([
                Self.request("claimed"), Self.request("delayed", delay: Self.hour), Self.request("paused"),
                Self.request("started"), Self.request("waiting", after: ["test/absent"]),
            ])
            _ = try await store.store([Ledger.request("paused")], by: worker)
            _ = try await ledger.complete("started", ledger.own("started", by: worker), .snooze(delay: .zero))
            var schedule = CronSchedule(
                name: "n", expression: try CronExpression("@yearly"), type: "test.do.v1", payload: "{}")
            schedule.job.expiry = .after(Self.hour)
            #expect(try await [store.put(schedule).isChanged, store.put(schedule).isChanged] == [true, false])
            try await ledger.pool.script(
                """
                select gaia.cron_run('n', '1', true);
                select gaia.enqueue('test.do.v1', '{}', 'sql', expires_at => now() + interval '1 hour');
                select gaia.enqueue('test.do.v1', '{}', 'parent');
                select fixture.mark_normalised('{parent}');
                """)
            let parent = try #require(
                try await ledger.claim(Ledger.request("parent", payload: "{}"), by: worker).ownership)
            let child = JobDocument(job: Self.job("child"), payload: "{}", delay: nil).line
            try await ledger.pool.script(
                "select gaia.fan_out('test', 'parent', \(parent.token), null, '[\(child)]', '[]', null, null, false)")
            let term = try await store.beginTerm(name: "d")
            #expect(try await store.expireJobs(term: term, atMost: 100) == 0)

            try await ledger.pool.script(Self.pass)
            #expect(try await ledger.claim(Ledger.request("claimed"), by: worker).word == "ended as discarded")
            try await ledger.own("started", by: worker)
            #expect(
                try await [store.expireJobs(term: term, atMost: 100), store.expireJobs(term: term, atMost: 100)] == [
                    8, 0,
                ])
            let expired = ["child", "cron/n/run-1", "delayed", "paused", "sql", "waiting"]
            #expect(try await store.dueResults(atMost: 100, term: term).map(\.identity.key).sorted() == expired)
            #expect(
                try await ledger.lines("select key from gaia.discarded_job where code = 'expired'").sorted()
                    == (expired + ["claimed"]).sorted())

            #expect(try await store.schedule([Self.request("delayed")]) == [.duplicate(.discarded)])
            for key in ["delayed", "claimed"] { try await store.retry(Ledger.identity(key)) }
            for key in ["delayed", "claimed"] { try await ledger.own(key, by: worker) }

            try await ledger.pool.script(
                """
                select gaia.enqueue('test.do.v1', '{}', 'cancelled', run => 'r', expires_at => now());
                select gaia.cancel('test', 'cancelled', is_decision => false);
                select gaia.retry_run('r')
                """)
            #expect(try await store.expireJobs(term: term, atMost: 100) == 0)
        }
    }

    @Test("A new job that would expire during its delay is refused, but a repeat is not")
    func delay() async throws {
        try await Ledger.with { ledger in
            let (store, worker, long) = (ledger.store, try await ledger.worker(), Self.hour * 3)
            #expect(try await store.schedule([Self.request("old", delay: Self.hour)]) == [.scheduled])
            #expect(
                try await store.schedule([Self.request("old", delay: long), Self.request("new", delay: long)])
                    == [.duplicate(.scheduled), .expiresInDelay])
            let messages = ["old", "new"].map {
                ClaimRequest(job: Self.job($0), payload: Ledger.request($0).payload, attemptsMax: 1, delay: long)
            }
            #expect(try await store.store(messages, by: worker).map(\.word) == ["parked", "expires in delay"])
            let error = await #expect(throws: (any Error).self) {
                try await ledger.pool.script(
                    "select gaia.enqueue('test.do.v1', '{}', 'new', '1 hour', expires_at => now())")
            }
            #expect("\(String(describing: error))".contains(JobExpiry.delayRefusal))
        }
    }
}
