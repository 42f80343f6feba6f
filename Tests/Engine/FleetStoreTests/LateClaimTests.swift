import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("A claim that comes late")
struct LateClaimTests {
    @Test("A claim whose epoch ends while it waits for a lock does not take a job that runs in that epoch")
    func endedEpoch() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            try await ledger.own("k", by: owner)
            let isClaimed: Bool = try await ledger.pool.overlap("select from gaia.job where key = 'k' for update") {
                () async throws -> Bool in
                let answers = try await ledger.store.claim([Ledger.request("k")], by: owner, replacing: [])
                return answers[0] != nil
            } meanwhile: {
                try await ledger.pool.script("select fixture.lose_workers()")
            }
            #expect(!isClaimed)
        }
    }

    @Test("A job that was cancelled and then deleted by hand does not run when its message arrives")
    func deletedJob() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            try await ledger.pool.script(
                "select gaia.enqueue('test.do.v1', '{}', 'k'); select gaia.cancel('test', 'k')")
            try await ledger.pool.script("select fixture.lose_jobs()")
            _ = try await ledger.claim(Ledger.request("k", payload: "{}"), by: owner)
            let states = try await ledger.lines("select state::text from gaia.job")
            #expect(states == ["cancelled"])
        }
    }
}
