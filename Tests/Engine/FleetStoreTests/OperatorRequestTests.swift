import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Decisions of operators")
struct OperatorRequestTests {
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
