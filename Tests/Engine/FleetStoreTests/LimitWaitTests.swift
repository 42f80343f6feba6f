import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Jobs that wait for limits", .timeLimit(.minutes(30)))
struct LimitWaitTests {
    private func settlement(_ error: LimitError, age: Duration = .zero) -> Settlement {
        var random = SplitMix64(seed: 1)
        return Settlement(
            .failed(JobFailure(error)), attempt: 1, attemptsMax: 1, age: age, policy: .never, using: &random)
    }

    private func row(_ key: String, _ ledger: Ledger) async throws -> String? {
        let statement = PostgresStatement(
            name: "test-limited-row",
            sql: "select concat_ws(' ', state, limit_name, units) from gaia.backlog where key = $1")
        return try await ledger.pool.execute(statement, [.text(key)]).first.map { try $0.get(0, as: String.self) }
    }

    @Test("A used-up or closed limit makes a job of any age wait; a database that does not answer makes it retry")
    func settlements() {
        let old = Duration.seconds(86_400 * 365)
        #expect(
            settlement(.busy(name: "n", retryAfter: .seconds(2), units: 7), age: old)
                == .awaitLimit(LimitWait(name: "n", units: 7, pause: .seconds(2))))
        #expect(
            settlement(.closed(name: "n", reopens: .seconds(9)))
                == .awaitLimit(LimitWait(name: "n", pause: .seconds(9))))
        #expect(settlement(.unavailable(name: "n", reason: "down")).state == .retrying)
    }

    @Test("A job that is not repeatable waits only if its handler says that this is safe")
    func notRepeatable() throws {
        let job = try JobDefinition(NoopParameters.self, isRepeatable: false) { (_: NoopParameters, _: JobContext) in }
            .prepare(Array("{}".utf8))
        let error = LimitError.busy(name: "n", retryAfter: .seconds(1))
        #expect(job.failure(of: error).kind == .unsafe && job.failure(of: error).limitWait == nil)
        #expect(job.failure(of: error.failure).limitWait?.name == "n")
    }

    @Test(
        "A job that a worker refuses after its limit was opened waits only briefly", arguments: [true, false],
        [true, false])
    func lateRefusal(isClosed: Bool, hasRate: Bool) async throws {
        try await Ledger.with { ledger in
            if hasRate { try await ledger.store.setLimit("n", rate: 1, burst: 1) }
            if isClosed { try await ledger.store.closeLimits([("n", .seconds(3_600))], reason: "") }
            let owned = try await ledger.own("k", by: ledger.worker())
            _ = try await ledger.complete("k", owned, settlement(.closed(name: "n", reopens: .seconds(3_600))))
            let isLong = try await ledger.lines("select (opens_at > now() + '1 minute')::text from gaia.limit_wait")
            #expect(isLong == ["\(isClosed)"])
        }
    }

    @Test("The completion puts the job into the backlog without an attempt or an error, and a repeat changes nothing")
    func completion() async throws {
        try await Ledger.with { ledger in
            let owned = try await ledger.own("k", by: ledger.worker())
            let wait = settlement(.busy(name: "n", retryAfter: .seconds(600), units: 3))
            let written = CompletionAnswer.settled(finishedAt: nil, attempt: 0, waiters: [])
            #expect(try await ledger.complete("k", owned, wait) == written)
            let record = try await ledger.record("k")
            #expect(record.state == "queued" && record.errors == "[]")
            #expect(try await row("k", ledger) == "limited n 3")
            #expect(try await ledger.store.limits().map { "\($0.name) \($0.waiting)" } == ["n 1"])

            try await ledger.pool.script("select fixture.set_backlog_state('ready')")
            #expect(try await ledger.complete("k", owned, wait) == written)
            #expect(try await row("k", ledger) == "ready n 3")
        }
    }

    @Test("The age does not start with a first attempt that has found a limit used up, and a later one keeps it")
    func age() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            _ = try await ledger.complete("later", ledger.own("later", by: worker), .snooze(delay: .zero))
            let wait = settlement(.busy(name: "n", retryAfter: .seconds(600), units: 1))
            for key in ["first", "later"] { _ = try await ledger.complete(key, ledger.own(key, by: worker), wait) }
            #expect(try await ledger.lines("select key from gaia.job where aged_from is not null") == ["later"])
        }
    }
}
