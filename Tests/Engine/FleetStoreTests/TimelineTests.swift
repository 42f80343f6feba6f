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
    private static let move = "update gaia.timeline set database_oid = 1"

    @Test(
        "Tokens of jobs, pull jobs and locks jump at once after a change, and keep rising when the leader has recorded it"
    )
    func tokens() async throws {
        try await PullLedger.with { pull in
            let (ledger, store) = (pull.ledger, pull.store)
            let (worker, session) = (try await ledger.worker(), try await pull.session("me"))
            try await pull.offer("task")
            func draw() async throws -> [Int64] {
                let owned = try await ledger.own("k", by: worker)
                let claim = try await pull.claim(session).head()
                try await pull.settle(claim, .handedBack, by: session)
                try await pull.passAffinityWait()
                let lock = try #require(try await store.tryLock("l", holder: "h", lease: .seconds(3_600)))
                _ = try await store.unlock("l", token: lock)
                return [owned.token, claim.token, lock, try await ledger.worker().worker]
            }
            #expect(try await store.checkTimeline() == nil)
            var drawn = [try await draw()]
            #expect(drawn[0].prefix(3) == [1, 1, 1])
            try await ledger.pool.script(Self.move)
            drawn.append(try await draw())
            #expect(drawn[1].allSatisfy { $0 > 1 << 50 && $0 < 1 << 53 })
            #expect(try await store.checkTimeline()?.cause == .restore)
            #expect(try await store.checkTimeline() == nil)
            drawn += [try await draw(), try await draw()]
            for (earlier, later) in zip(drawn, drawn.dropFirst()) {
                #expect(zip(earlier, later).allSatisfy { $0 < $1 })
            }
            #expect(try await store.overview().timelineChange?.cause == .restore)
        }
    }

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
                    settlement: .succeed(output: "1"))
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

    @Test("A job that must not be repeated is not started again under a claim from before a restore")
    func notRepeated() async throws {
        try await PullLedger.with { pull in
            let (ledger, store) = (pull.ledger, pull.store)
            let (worker, session) = (try await ledger.worker(), try await pull.session("me"))
            let once = ClaimRequest(
                job: Ledger.request("once").job, payload: #"{"n":1}"#, attemptsMax: 5, isRepeatable: false)
            try await store.checkTimeline()
            try await ledger.pool.script("update gaia.pull_subsystem set repeatable = false")
            try await pull.offer("task")
            let claim = try await pull.claim(session).head()
            for _ in 0..<2 { #expect(try await ledger.claim(once, by: worker).word == "claimed") }
            try await ledger.pool.script(Self.move)
            try await store.checkTimeline()
            #expect(try await ledger.claim(once, by: worker).word == "ended as indeterminate")
            #expect(try await pull.settle(claim, .handedBack, by: session) == .indeterminate)
        }
    }

    @Test("A token from before a restore is not handed out again", arguments: [false, true])
    func oldTokens(isNoticed: Bool) async throws {
        try await PullLedger.with { pull in
            let store = pull.store
            try await store.checkTimeline()
            try await pull.offer("task")
            _ = try await pull.claim(pull.session("me")).head()
            func claimsAtRegistration() async throws -> Int {
                let profile = PullProfile(name: "me", host: "here", subsystems: ["session"])
                return try await store.register(profile, with: pull.token, lease: noTimeLimit).jobs.count
            }
            #expect(try await claimsAtRegistration() == 1)
            let held = try #require(try await store.tryLock("l", holder: "h", lease: noTimeLimit))
            let waiter = try await store.queueForLock("l", holder: "w", lease: noTimeLimit, wait: noTimeLimit)

            try await pull.ledger.pool.script(Self.move)
            if isNoticed { try await store.checkTimeline() }
            #expect(try await claimsAtRegistration() == 0)
            #expect(try await store.unlock("l", token: held))
            await #expect(throws: PostgresError.self) { try await store.holdsLock("l", number: waiter) }
            #expect(try await store.tryLock("l", holder: "w", lease: noTimeLimit) ?? 0 > waiter)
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
            var findings: [JobQueue: QueueFindings] = [:]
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
