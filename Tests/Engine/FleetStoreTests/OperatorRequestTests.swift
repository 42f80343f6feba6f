import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Searches and decisions of operators")
struct OperatorRequestTests {
    @Test("A search without time makes one step, and its cursors lead to every match once")
    func search() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.fill(finished: 8_000) { _ in }
            try await ledger.store.discardFilled(120)
            try await ledger.pool.script(
                """
                update gaia.job set subject = 'ada' where key in (select md5((n * 40)::text) from generate_series(1, 200) n);
                select gaia.enqueue_known(s || '.do.v1', '{}', 'order-' || n) from generate_series(1, 60) n, unnest('{a,z}'::text[]) s;
                """)
            let searches: [(JobSearch, Int)] = [
                (JobSearch(subject: "ada"), 200), (JobSearch(state: .running), 0), (JobSearch(state: .discarded), 120),
                (JobSearch(subject: "ada", state: .discarded), 3), (JobSearch(type: "z.do.v1", state: .scheduled), 60),
                (JobSearch(key: "order-"), 120), (JobSearch(key: "order", type: "a"), 60), (JobSearch(type: "a"), 60),
            ]
            for (search, count) in searches {
                var (found, cursor, steps): ([JobIdentity], String?, Int) = ([], nil, 0)
                repeat {
                    let answer = try await ledger.store.search(search, after: cursor, within: .zero)
                    (found, cursor, steps) = (found + answer.jobs.map(\.identity), answer.next, steps + 1)
                } while cursor != nil && steps < 20
                #expect(found.count == count && Set(found).count == count && steps > 1 && cursor == nil, "\(search)")
            }
        }
    }

    @Test("A decision about one run of a job does not count for its next run", arguments: [false, true])
    func staleForm(isReplay: Bool) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, job) = (try await ledger.worker(), Ledger.identity("k"))
            let failure = JobFailure(.unsafe, code: "x", message: "no answer")
            var seen: Int64?
            for isFirst in [true, false] {
                let owned = try await ledger.own("k", by: worker)
                _ = try await ledger.complete("k", owned, isReplay ? .discard(failure) : .markIndeterminate(failure))
                if isFirst { seen = try await ledger.record("k").token }
                let isDone =
                    try await isReplay
                    ? ledger.store.replay([(job, nil)], token: seen) == [.replayed]
                    : ledger.store.resolve(job, as: .retry, reason: "", token: seen) == nil
                #expect(isDone == isFirst)
            }
        }
    }

    @Test("Activity is kept for 90 days")
    func activity() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            let term = try await store.beginTerm(name: "d")
            for target in ["old", "new"] { _ = try await store.beginAction("drop", on: target, by: "ada") }
            try await ledger.pool.script(
                "update gaia.operator_action set at = now() - interval '91 days' where target = 'old'")
            _ = try await store.retainRest(Retention(), term: term)
            #expect(try await store.actions(atMost: 9).map(\.target) == ["new"])
        }
    }
}
