import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Discarded jobs")
struct DiscardedJobTests {
    private func discard(_ ledger: Ledger, _ key: String, by worker: WorkerEpoch, _ message: String) async throws {
        let owned = try await ledger.own(key, by: worker)
        let failure = JobFailure(.permanent, code: "api.404", message: message)
        _ = try await ledger.complete(key, owned, .discard(failure))
    }

    @Test(
        "A handler's error code does not count as a reason that only the ledger can find",
        arguments: ["cycle", "expired", "erased"])
    func borrowedCode(code: String) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.playAttempt(
                "k", [:], then: .discard(JobFailure(.permanent, code: code, message: "")))
            #expect(try await ledger.lines("select gaia.why_ended(state, errors)::text from gaia.job") == ["other"])
        }
    }

    @Test("A retried job runs again under its key from its first attempt, keeps its errors, and is no longer listed")
    func retry() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            try await discard(ledger, "k", by: worker, "no")
            // An old request to cancel it, or its age of a month, must not end it.
            try await ledger.pool.script(
                """
                select fixture.add_cancellation('k', 'stop');
                select fixture.age('job created', '30 days'), fixture.set_time('job deadline', now() - interval '29 days');
                update gaia.job_deadline set deadline = '1 day';
                """)
            #expect(try await ledger.store.retry(Ledger.identity("k")) == "retried")
            #expect(try await ledger.store.discardedGroups().isEmpty)
            #expect(try await ledger.store.due(atMost: 10).map(\.job.key) == ["k"])
            let owned = try #require(try await ledger.claim(Ledger.request("k"), by: worker).ownership)
            #expect((owned.attempt, owned.token) == (1, 3))
            #expect(owned.age < .seconds(3_600))
            #expect(owned.remaining.map { $0 > .seconds(80_000) } == true)
            let record = try await ledger.record("k")
            #expect(record.errors.contains("api.404") && record.errors.contains("retried"))
            #expect(try await ledger.store.retry(Ledger.identity("k")) == "running")
            _ = try await ledger.complete("k", owned, .succeed(output: "1"))
            #expect(try await ledger.store.retry(Ledger.identity("k")) == "succeeded")
            #expect(try await ledger.store.retry(Ledger.identity("none")) == "unknown")
        }
    }

    @Test("A job that is discarded again is listed again, with its new cause")
    func again() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            try await discard(ledger, "k", by: worker, "first")
            _ = try await ledger.store.retry(Ledger.identity("k"))
            try await discard(ledger, "k", by: worker, "second")
            #expect(try await ledger.store.discardedGroups().map(\.message) == ["second"])
        }
    }

    @Test("After a retry with another payload only messages with that payload can claim the job")
    func changed() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            try await discard(ledger, "k", by: worker, "no")
            let jobs = try await ledger.store.discardedJobs(.job(key: "k", subsystem: "test"), atMost: 1)
            #expect(jobs.map(\.payload) == [#"{"n":1}"#])
            let payload = #"{"m":[1],"n":1}"#
            #expect(try await ledger.store.retry(Ledger.identity("k"), payload: payload) == "retried")
            #expect(try await ledger.claim(Ledger.request("k"), by: worker).word == "conflict with test.do.v1")
            #expect(try await ledger.claim(Ledger.request("k", payload: payload), by: worker).word == "claimed")
        }
    }

    @Test("Jobs that an operator resolved are not listed, old ones leave the list, and dropped ones are still stored")
    func leaving() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let term = try await ledger.store.beginTerm(name: "d")
            let owned = try await ledger.own("decided", by: worker)
            _ = try await ledger.complete(
                "decided", owned, .markIndeterminate(JobFailure(.unsafe, code: "x", message: "who knows")))
            #expect(try await ledger.store.resolve(Ledger.identity("decided"), as: .discarded, reason: "") == nil)
            #expect(try await ledger.store.discardedGroups().isEmpty)
            for key in ["old", "dropped"] { try await discard(ledger, key, by: worker, key) }
            #expect(try await ledger.store.dropDiscarded([Ledger.identity("dropped")]) == 1)
            #expect(try await ledger.store.discardedGroups().map(\.message) == ["old"])
            #expect(try await ledger.record("dropped").state == "discarded")
            try await ledger.pool.script("select fixture.set_time('job finished', now() - interval '31 days')")
            _ = try await ledger.store.retainAll(term: term)
            #expect(try await ledger.store.discardedGroups().isEmpty)
        }
    }
}
