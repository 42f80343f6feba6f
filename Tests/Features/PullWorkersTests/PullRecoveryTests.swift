import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

@Suite(
    "Pull workers with deadlines, lost messages and restores", .features("pull-workers", "sessions"),
    .timeLimit(.minutes(30)))
struct PullRecoveryTests {
    /// Makes the ledger look as if it had been in another database.
    private static let move = "select fixture.pretend_restore()"

    @Test("A deadline starts with the first claim")
    func deadline() async throws {
        try await PullLedger.with { pull in
            var job = try Job(SessionTask(title: "t"), key: "k")
            job.deadline = .seconds(3_600)
            try await pull.offer(job)
            #expect(try await pull.record("k").deadlineAt == nil)
            let gone = try await pull.session("gone")
            let claim = try await pull.claim(gone, request: "r").head()
            try await pull.store.withdraw([claim], of: PullRequest(gone, id: "r", jobsMax: 1))
            #expect(try await pull.record("k").deadlineAt == nil, "the claim reached nobody")
            #expect(try await pull.keys(pull.session("me")) == ["k"])
            #expect(try await pull.store.timedClaims(term: pull.term).map(\.deadline) == [.seconds(3_600)])
        }
    }

    @Test("Jobs that wait for a pull worker or run on one need no message")
    func messages() async throws {
        try await PullLedger.with { pull in
            for key in ["running", "waiting", "without-row"] { try await pull.offer(key) }
            _ = try await pull.claim(pull.session("me"), atMost: 1)
            try await pull.ledger.pool.script(
                """
                select fixture.lose_backlog_rows('{without-row}');
                select fixture.set_time('message seen', now() - interval '1 hour');
                select fixture.mark_queue_checked('session');
                """)
            var findings: [String: QueueFindings] = [:]
            _ = try await pull.store.compare(pages: 0..<1_000, wait: .zero, into: &findings)
            let due: [String] = try await pull.value(
                "select array(select key from gaia.scheduled_job where due_at <= now())")
            #expect(due == ["without-row"])
        }
    }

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

    @Test("A job can be suspended although a failover has lost its wait")
    func lostWait() async throws {
        try await PullLedger.with { pull in
            try await pull.store.checkTimeline()
            try await pull.offer("task")
            let session = try await pull.session("me")
            let report = PullReport(
                .suspend, [PulledOutcome(try await pull.claim(session).head(), .suspended)], by: session)
            await #expect(throws: PullRefusal.self) { try await pull.store.complete(report, retryAgeMax: noTimeLimit) }
            try await pull.ledger.pool.script(Self.move)
            #expect(try await pull.store.complete(report, retryAgeMax: noTimeLimit).map(\.state) == [.scheduled])
        }
    }

    @Test("A job that is suspended after a failover asks for all its waits again")
    func lostSecondWait() async throws {
        try await PullLedger.with { pull in
            let ledger = pull.ledger
            try await ledger.store.checkTimeline()
            let attempt = try await ledger.own("k", by: ledger.worker())
            let claim = ClaimID(Ledger.identity("k"), token: attempt.token)
            #expect(
                try await StepStore(ledger.store).write(.signal("go", within: nil), step: "go", of: claim) == .waiting)
            try await ledger.pool.script(Self.move)
            _ = try await ledger.complete("k", attempt, .suspend)
            #expect(try await pull.value("select not_before < now() + '1 hour' from gaia.job") as Bool)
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
                var profile = PullProfile(name: "me", host: "here", subsystems: ["session"])
                profile.continues = true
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
}
