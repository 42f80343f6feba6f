import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Decisions of operators")
struct OperatorRequestTests {
    @Test("A decision about one run of a job does not count for its next run", arguments: [false, true])
    func staleForm(isRetry: Bool) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, job) = (try await ledger.worker(), Ledger.identity("k"))
            let failure = JobFailure(.unsafe, code: "x", message: "no answer")
            var seen: Int64?
            for isFirst in [true, false] {
                let owned = try await ledger.own("k", by: worker)
                _ = try await ledger.complete("k", owned, isRetry ? .discard(failure) : .markIndeterminate(failure))
                if isFirst { seen = try await ledger.record("k").token }
                let isDone =
                    try await isRetry
                    ? ledger.store.retry(job, token: seen) == "retried"
                    : ledger.store.resolve(job, as: .discarded, reason: "", token: seen) == nil
                #expect(isDone == isFirst)
                if isFirst, !isRetry { #expect(try await ledger.store.retry(job) == "retried") }
            }
        }
    }

    @Test("Request ids are kept for a day, and only the latest 1,000 of a user")
    func requests() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                """
                select gaia.begin_request(principal, n::text, '', now(), null, null, '', null, null)
                from unnest(array['user:eve', 'token:a', 'token:old']) principal, generate_series(1, 1050) n;
                select fixture.set_time('request sent', now() - interval '25 hours', array[gaia.request_sender('token:old')])
                """)
            try await ledger.store.retainRest(Retention(), term: ledger.store.beginTerm(name: "d"))
            let counts = PostgresStatement(
                name: "counts", sql: "select count(*) from gaia.request group by sender order by 1")
            #expect(try await ledger.pool.execute(counts).map { try $0.get(0, as: Int.self) } == [1_000, 1_050])
        }
    }

    @Test("Activity is kept for 90 days")
    func activity() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            let term = try await store.beginTerm(name: "d")
            for target in ["old", "new"] { _ = try await store.beginAction("drop", on: target, by: "ada") }
            try await ledger.pool.script(
                "select fixture.set_time('operator acted', now() - interval '91 days', '{old}')")
            try await store.retainRest(Retention(), term: term)
            #expect(try await store.actions(atMost: 9).map(\.target) == ["new"])
        }
    }
}
