import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import TestSupport
import Testing

@Suite("Claims and leases of pull workers", .features("pull-workers", "sessions"), .timeLimit(.minutes(30)))
struct PullClaimTests {
    @Test("A repeated request gets the same answer, even after the job has run again")
    func repeats() async throws {
        try await PullLedger.with { pull in
            let (first, second) = (try await pull.session("a"), try await pull.session("b"))
            try await pull.offer("k")
            let claim = try await pull.claim(first, request: "r").head()
            try await pull.offer("next")
            #expect(try await pull.claim(first, request: "r") == [claim])
            #expect(try await pull.settle(claim, .handedBack, by: first, verb: "release") == .queued)
            #expect(try await pull.keys(first) == ["next"], "others get a released task first")
            #expect(try await pull.keys(second) == ["k"])
            for _ in 1...2 { try await pull.store.leave(first) }
            #expect(try await pull.settle(claim, .handedBack, by: first, verb: "release") == .queued)
            #expect(try await pull.settle(claim, by: first, verb: "complete") == nil)
            let record = try await pull.record("k")
            #expect(record.state == "running" && record.attempt == 1 && record.token == 2)
            #expect(try await pull.record("next").crashes == 0)
            #expect(try await pull.keys(second) == ["next"])
        }
    }

    @Test("A principal has a bounded number of workers, live or gone, and another principal can still register")
    func workersOfPrincipal() async throws {
        try await PullLedger.with { pull in
            let (store, other) = (pull.store, PullCredential(principal: "user:bo", scopes: ["*"]))
            @Sendable func register(_ name: String, _ credential: PullCredential) async throws -> PullCaller {
                let profile = PullProfile(name: name, host: "here", subsystems: ["session"])
                return PullCaller(
                    credential,
                    owner: try await store.register(profile, with: credential, lease: noTimeLimit, workersMax: 1).owner)
            }
            let refused = try await withThrowingTaskGroup(of: PullRefusal.Code?.self) { group in
                for number in 1...4 {
                    group.addTask { try await refusal { try await register("w\(number)", pull.token) } }
                }
                return try await group.reduce(0) { $0 + ($1 == .tooManyWorkers ? 1 : 0) }
            }
            #expect(refused == 3)
            for _ in 1...15 { try await store.leave(register("short", other)) }
            let rows: Int = try await pull.value("select count(*) from gaia.worker where name = 'short'")
            #expect(rows == 11)
        }
    }

    @Test("A write with a wrong token, worker, epoch or principal changes nothing")
    func stale() async throws {
        try await PullLedger.with { pull in
            let (me, other) = (try await pull.session("a"), try await pull.session("b"))
            try await pull.offer("k")
            let claim = try await pull.claim(me).head()
            let rows =
                "select concat(j, c, w, p) from gaia.job j, gaia.pull_claim c, gaia.worker w, gaia.pull_worker p where w.name = 'a' and p.worker = w.id"
            let before: String = try await pull.value(rows)
            for (claim, caller) in [(ClaimID(claim.identity, token: 2), me), (claim, other)] {
                #expect(try await pull.settle(claim, by: caller) == nil)
                #expect(try await pull.store.extend([(claim, 1, "x")], by: caller).head() == nil)
            }
            let later = PullCaller(me.credential, owner: WorkerEpoch(worker: me.owner.worker, epoch: 2))
            let thief = PullCaller(PullCredential(principal: "token:t:1", scopes: ["*"]), owner: me.owner)
            #expect(try await pull.settle(claim, by: later) == nil)
            #expect(try await refusal { try await pull.settle(claim, by: thief) } == .unknownWorker)
            let narrowed = PullCaller(
                PullCredential(principal: me.credential.principal, scopes: ["session@b"]), owner: me.owner)
            #expect(try await refusal { try await pull.settle(claim, by: narrowed) } == .missingGrant)
            for (caller, code) in [
                (later, PullRefusal.Code.staleEpoch), (thief, .unknownWorker), (narrowed, .missingGrant),
            ] {
                let codes = try await [
                    refusal { try await pull.claim(caller) }, refusal { try await pull.store.leave(caller) },
                    refusal { try await pull.store.renew(caller, lease: .seconds(9), busy: .seconds(9)) },
                    refusal { try await pull.store.extend([(claim, 1, "x")], by: caller) },
                ]
                #expect(Set(codes) == [code])
            }
            #expect(try await pull.value(rows) == before)
        }
    }

    @Test("A session that comes back within its lease keeps its tasks and tokens; later, others have them")
    func comeback() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            for key in ["a", "b"] { try await pull.offer(key) }
            let claims = try await pull.claim(me)
            #expect(try await !pull.store.endEpoch(of: me.owner, term: pull.term), "it needs no liveness lock")
            #expect(try await refusal { try await pull.session("me") { $0.host = "there" } } == .nameInUse)
            #expect(try await pull.settle(claims.head(), by: pull.session("me")) == .succeeded)
            try await pull.expireLease(of: me)
            #expect(try await pull.settle(claims[1], by: me) == nil)
            #expect(try await pull.settle(claims[1], by: pull.session("me") { $0.host = "there" }) == nil)
            #expect(try await pull.claim(pull.session("other")) == [ClaimID(claims[1].identity, token: 2)])
            #expect(try await pull.record("b").attempt == 1)
        }
    }

    @Test("Jobs that reached nobody wait again, but not if a repeat of the request has them")
    func withdrawn() async throws {
        try await PullLedger.with { pull in
            let (me, other) = (try await pull.session("a"), try await pull.session("b"))
            var request = PullRequest(me, id: "r", jobsMax: 1)
            request.poll = try await pull.store.claim(request).poll
            try await pull.offer("k")
            let claims = try await pull.claim(me, request: "r")
            #expect(try await pull.claim(me, request: "r") == claims && claims.count == 1)
            #expect(try await refusal { try await pull.store.claim(request) } == .superseded)
            try await pull.store.withdraw(claims, of: request)
            #expect(try await pull.keys(other) == [])
            try await pull.store.withdraw(claims, of: request)
            #expect(try await pull.keys(other) == ["k"])
            #expect(try await pull.record("k").attempt == 1)

            try await pull.offer("next")
            #expect(try await pull.claim(me, request: "r").count == 1)
            try await pull.store.withdraw(claims, of: request)
            #expect(try await pull.record("next").state == "running", "a late copy")
        }
    }

    @Test(
        "A job that kills two workers runs alone, and is discarded after the third; workers that come back do not count"
    )
    func poison() async throws {
        try await PullLedger.with { pull in
            for key in ["poison", "good"] { try await pull.offer(key) }
            var previous: Int64?
            for _ in 1...4 {
                let survivor = try await pull.session("survivor") { $0.previous = previous }
                #expect(try await pull.keys(survivor) == ["poison", "good"])
                try await pull.expireLease(of: survivor)
                previous = survivor.owner.worker
            }
            _ = try await pull.session("survivor") { $0.previous = previous }
            for expected in [["poison", "good"], ["poison", "good"], ["poison"]] {
                let victim = try await pull.session("victim")
                #expect(try await pull.keys(victim) == expected)
                try await pull.expireLease(of: victim)
            }
            #expect(try await pull.record("poison").state == "discarded")
            #expect(try await pull.keys(pull.session("last")) == ["good"])
        }
    }

    @Test("A drained session gets no tasks after it has lost its lease; a new process with its name does")
    func drained() async throws {
        try await PullLedger.with { pull in
            let first = try await pull.session("me")
            #expect(try await pull.store.drain(pullWorker: "me"))
            try await pull.expireLease(of: first)
            try await pull.offer("k")
            let again = try await pull.session("me") { $0.previous = first.owner.worker }
            #expect(try await pull.keys(again) == [])
            try await pull.expireLease(of: again)
            #expect(try await pull.keys(pull.session("me")) == ["k"])
        }
    }

    @Test("A job that must not be repeated waits for an operator if its worker dies, leaves or stops reporting")
    func unrepeatable() async throws {
        try await PullLedger.with { pull in
            try await pull.store.serveByPull("session", isRepeatable: false)
            for key in ["dies", "leaves", "stops"] {
                let me = try await pull.session(key)
                try await pull.offer(key)
                #expect(try await pull.keys(me) == [key])
                switch key {
                case "dies": try await pull.expireLease(of: me)
                case "leaves": try await pull.store.leave(me)
                default:
                    _ = try await pull.store.expire(
                        pull.store.timedClaims(term: pull.term).head(), with: Self.timeout, term: pull.term)
                }
                #expect(try await pull.record(key).state == "indeterminate")
            }
        }
    }

    private static let timeout = JobFailure(.transient, code: "timeout", message: "no progress")

    @Test("Progress keeps the leader from ending a claim; a heartbeat does not, and a deposed leader ends none")
    func expiry() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            try await pull.offer("k")
            let claim = try await pull.claim(me).head()
            var seen = try await pull.store.timedClaims(term: pull.term).head()
            #expect(seen.limit == .seconds(600))
            _ = try await pull.store.extend([(claim, nil, nil)], by: me)
            #expect(try await pull.store.expire(seen, with: Self.timeout, term: pull.term).state == nil)
            seen = try await pull.store.timedClaims(term: pull.term).head()
            _ = try await pull.store.renew(me, lease: .seconds(30))
            #expect(try await pull.store.expire(seen, with: Self.timeout, term: pull.term - 1).state == nil)
            #expect(try await pull.store.expire(seen, with: Self.timeout, term: pull.term).state == .retrying)
            #expect(try await pull.settle(claim, by: me) == nil)
        }
    }

    @Test("A locked job holds up neither claims nor the rescue of other jobs")
    func locked() async throws {
        try await PullLedger.with { pull in
            let (dead, other) = (try await pull.session("dead"), try await pull.session("other"))
            for key in ["locked-1", "free-1", "locked-2", "free-2"] { try await pull.offer(key) }
            _ = try await pull.claim(dead, atMost: 2)
            try await pull.ledger.pool.withTransaction { session in
                try await session.script("select from gaia.job where key like 'locked%' for update")
                try await pull.expireLease(of: dead)
                #expect(try await pull.keys(other) == ["free-1", "free-2"])
            }
            #expect(try await pull.sweep() == 1)
            // The claim has found one of them locked, and left it alone for a moment.
            try await pull.ledger.pool.script(
                "select fixture.expire('backlog delay', array(select key from gaia.backlog where state = 'away'))")
            #expect(try await pull.keys(other) == ["locked-1", "locked-2"])
        }
    }
}
