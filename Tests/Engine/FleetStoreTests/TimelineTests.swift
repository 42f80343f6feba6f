import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// The rules after the database has gone back in time. `RecoveryTests` has real failovers and restores.
@Suite("Timelines", .timeLimit(.minutes(30)))
struct TimelineTests {
    /// Makes the ledger look as if it had been in another database.
    private static let move = "select fixture.pretend_restore()"

    @Test("A transaction that has drawn the first token after a change does not block others")
    func openTransaction() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.checkTimeline()
            try await ledger.pool.script(Self.move)
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.lock_try('a', 'shop', '1 hour')")
                #expect(try await ledger.store.tryLock("b", holder: "h", lease: .seconds(60)) != nil)
                #expect(try await ledger.store.checkTimeline() != nil)
                try await application.script("rollback")
            }
        }
    }

    @Test("A completion with the right token but from another worker or epoch is rejected")
    func completion() async throws {
        try await Ledger.with { ledger in
            let (owner, other) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: owner)
            func isFenced(_ epoch: WorkerEpoch) async throws -> Bool {
                let completion = Completion(
                    identity: Ledger.identity("k"), owner: epoch, token: owned.token, attempt: 1,
                    settlement: .succeed(output: "1"), place: owned.place)
                return try await ledger.store.complete([completion], worker: "w") == [.fenced]
            }
            #expect(try await isFenced(other))
            #expect(try await isFenced(WorkerEpoch(worker: owner.worker, epoch: owner.epoch + 1)))
            #expect(try await !isFenced(owner))
            #expect(try await isFenced(other), "it must not take the owner's completion for its own")
        }
    }

    @Test("A worker whose row has gone back begins an epoch that it has not had before")
    func epochs() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker().worker
            let registration = WorkerRegistration(name: "w", host: "here", processID: 1, subsystems: ["test"], slots: 1)
            try await ledger.store.restoreWorker(registration, as: WorkerEpoch(worker: worker, epoch: 5))
            #expect(try await ledger.store.beginEpoch(worker: worker, lease: .seconds(60)).epoch == 6)
        }
    }

    @Test("Numbers do not repeat when many sessions draw the first ones after a change")
    func concurrentNumbers() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.checkTimeline()
            for _ in 0..<20 {
                try await ledger.pool.script(Self.move)
                try await ledger.store.checkTimeline()
                let numbers = try await withThrowingTaskGroup(of: [String].self) { group in
                    for _ in 0..<8 {
                        group.addTask {
                            try await ledger.lines(
                                "select gaia.next_number('gaia.lock_number')::text from generate_series(1, 200)")
                        }
                    }
                    return try await group.reduce([], +)
                }
                #expect(Set(numbers).count == numbers.count)
            }
        }
    }

    @Test("A job that its worker has abandoned runs again without a crash, unless it must not be repeated")
    func abandoned() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            let once = ClaimRequest(
                job: Ledger.request("once").job, payload: #"{"n":1}"#, attemptsMax: 5, isRepeatable: false)
            try await store.checkTimeline()
            _ = try await store.claim([Ledger.request("k"), once], by: worker)
            try await ledger.pool.script(Self.move)
            try await store.checkTimeline()
            try await ledger.own("later", by: worker)
            var findings: [String: QueueFindings] = [:]
            _ = try await store.compare(pages: 0..<100, wait: .zero, into: &findings)
            let claims = try await store.recheckedClaims(of: worker)
            #expect(claims.map(\.identity.key).sorted() == ["k", "once"])
            try await store.abandon(claims)
            #expect(try await store.due(atMost: 10).count == 2)
            let again = try await ledger.own("k", by: worker)
            #expect((again.attempt, again.crashes) == (1, 0))
            #expect(try await ledger.claim(once, by: worker).word == "ended as indeterminate")
        }
    }
}
