import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import TestSupport
import Testing

@Suite("Pull workers on the backlog", .features("pull-workers", "sessions"), .timeLimit(.minutes(30)))
struct PullBacklogTests {
    private func withSubsystem(isRepeatable: Bool = true, _ body: @Sendable (PullLedger) async throws -> Void)
        async throws
    {
        try await PullLedger.with { pull in
            try await pull.store.serveByPull("test", attemptsMax: 4, isRepeatable: isRepeatable)
            try await body(pull)
        }
    }

    @Test("A subsystem's limit of one job at once holds for a claim of five")
    func concurrency() async throws {
        try await withSubsystem { pull in
            try await pull.store.setLimit("subsystem.test", rate: nil, concurrency: 1)
            try await pull.offer(["a", "b", "c", "d", "e"])
            let (first, second) = (try await pull.worker("first"), try await pull.worker("second"))
            let claims = try await pull.claim(first, atMost: 5)
            #expect(claims.map(\.identity.key) == ["a"])
            let waiting = try await pull.waiting(second)
            #expect(try await pull.store.match([waiting], atMost: 9).workers == [])
            try await pull.settle(claims.head(), by: first)
            #expect(try await pull.store.match([waiting], atMost: 9).workers == [second.owner.worker])
            #expect(try await pull.keys(second) == ["b"])
        }
    }

    @Test("A job of another subject does not wait behind a flood")
    func subjects() async throws {
        try await withSubsystem { pull in
            for (key, subject) in (1...20).map({ ("flood-\($0)", "a") }) + [("one", "b")] {
                try await pull.offer(Job(type: "test.work.v1", key: key, payload: Array("{}".utf8), subject: subject))
            }
            #expect(try await pull.keys(pull.worker("w"), atMost: 4).contains("one"))
        }
    }

    @Test("A restart under the same name counts as a crash, so the next job gets its turn", arguments: [true, false])
    func restarts(isRepeatable: Bool) async throws {
        try await withSubsystem(isRepeatable: isRepeatable) { pull in
            try await pull.offer(["poison", "next"])
            var lives: [PullCaller] = []
            for expected in (isRepeatable ? ["poison", "poison", "poison"] : ["poison"]) + ["next"] {
                let life = try await pull.worker("w")
                #expect(try await pull.keys(life, atMost: 1) == [expected])
                lives.append(life)
            }
            #expect(try await pull.record("poison").state == (isRepeatable ? "discarded" : "indeterminate"))
            let first = try lives.head()
            #expect(try await refusal { try await pull.claim(first) } == .staleEpoch)
            #expect(try await refusal { try await pull.worker("w") { $0.previous = first.owner.worker } } == .nameInUse)
            #expect(try await pull.worker("w") { $0.continues = true }.owner == lives.last?.owner)
            #expect(try await pull.record("next").state == "running")
        }
    }

    @Test("A job that must run alone goes to a worker without jobs, which then gets no others")
    func alone() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["held", "suspect"])
            let busy = try await pull.worker("busy")
            #expect(try await pull.keys(busy, atMost: 1) == ["held"])
            for _ in 1...2 { #expect(try await pull.keys(pull.worker("victim")) == ["suspect"]) }
            let idle = try await pull.worker("victim")
            #expect(try await pull.keys(busy) == [])
            try await pull.offer(["other"])
            #expect(try await [pull.keys(idle), pull.keys(idle), pull.keys(busy)] == [["suspect"], [], ["other"]])
        }
    }

    @Test("If all workers are busy, the one with the fewest jobs drains for a job that must run alone")
    func drainsForAlone() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["a", "b", "c", "suspect"])
            let (most, fewest) = (try await pull.worker("most"), try await pull.worker("fewest"))
            #expect(try await pull.keys(most, atMost: 2) == ["a", "b"])
            let last = try await pull.claim(fewest, atMost: 1).head()
            for _ in 1...2 { #expect(try await pull.keys(pull.worker("victim")) == ["suspect"]) }
            try await pull.store.leave(pull.worker("victim"))
            try await pull.offer(["d", "e"])
            #expect(try await [pull.keys(fewest), pull.keys(most, atMost: 1)] == [[], ["d"]])
            try await pull.settle(last, .succeeded(output: "1"), by: fewest)
            #expect(try await [pull.keys(fewest), pull.keys(most)] == [["suspect"], ["e"]])
        }
    }

    @Test("A job that waits for a huge number of units holds up the others only for the burst and a minute")
    func hugeUnits() async throws {
        try await withSubsystem { pull in
            try await pull.store.setLimit("n", rate: 1, burst: 1)
            try await pull.offer(["greedy"])
            let worker = try await pull.worker("w")
            let failure = LimitError.busy(name: "n", retryAfter: .zero, units: 1_000_000_000_000).failure
            try await pull.settle(pull.claim(worker).head(), .failed(failure), by: worker)
            try await pull.ledger.pool.script("select fixture.expire('limit wait')")
            #expect(try await pull.keys(worker) == ["greedy"])
            let soon = "select count(*)::text from gaia.limit_wait where paid_until < now() + interval '62 seconds'"
            #expect(try await pull.value(soon) == "1")
        }
    }

    @Test("Jobs that wait for a limit without a rate start one after the other, without a delay")
    func withoutRate() async throws {
        try await withSubsystem { pull in
            try await pull.store.setLimit("n", rate: nil, concurrency: 1)
            try await pull.offer(["a", "b"])
            let worker = try await pull.worker("w")
            let failure = LimitError.busy(name: "n", retryAfter: .zero).failure
            for claim in try await pull.claim(worker) { try await pull.settle(claim, .failed(failure), by: worker) }
            try await pull.ledger.pool.script("select fixture.expire('limit wait'), fixture.expire('limit debt')")
            for key in ["a", "b"] {
                let claims = try await pull.claim(worker)
                #expect(claims.map(\.identity.key) == [key])
                try await pull.settle(claims.head(), .succeeded(output: "1"), by: worker)
            }
        }
    }

    @Test("A worker that keeps releasing a job gets the jobs behind it")
    func released() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["new"], type: "test.work.v2")
            try await pull.offer(["a", "b", "c"])
            let old = try await pull.worker("old")
            for expected in ["new", "new", "a", "b", "c"] {
                let claim = try await pull.claim(old, atMost: 1).head()
                #expect(claim.identity.key == expected)
                try await pull.settle(claim, expected == "new" ? .handedBack : .succeeded(output: "1"), by: old)
            }
            try await pull.ledger.pool.script(
                "select fixture.expire('backlog delay', array(select key from gaia.backlog where state = 'away'))")
            #expect(try await pull.keys(pull.worker("other")) == ["new"])
            #expect(try await pull.record("new").attempt == 1)
        }
    }

    @Test("A worker with types gets only those, with their rules, and the fleet knows them")
    func types() async throws {
        try await withSubsystem { pull in
            var entry = PullProfile.TypeEntry("test.work.v1")
            (entry.maxAttempts, entry.repeatable, entry.summary) = (2, false, "Works.")
            try await pull.offer(["new"], type: "test.work.v2")
            let old = try await pull.worker("old") { [entry] in $0.types = [entry] }
            #expect(
                try await pull.offer(Job(type: "test.work.v2", key: "late", payload: Array("{}".utf8)))
                    == "unknown type")
            #expect(try await pull.store.match([pull.waiting(old)], atMost: 9).workers == [])
            try await pull.offer(["a"])
            #expect(try await pull.keys(old) == ["a"])
            #expect(try await pull.keys(pull.worker("any")) == ["new"])
            let attempts: [String] = try await pull.value(
                "select array(select concat(attempts_max, repeatable) from gaia.job order by key)")
            #expect(attempts == ["2f", "4t"])
            #expect(try await pull.store.jobTypes().filter { $0.type.subsystem == "test" }.map(\.summary) == ["Works."])

            let many = (1...PullLimit.subsystemTypes).map { PullProfile.TypeEntry("test.many.v\($0)") }
            #expect(try await refusal { try await pull.worker("many") { $0.types = many } } == .invalid)
        }
    }

    @Test("No worker makes a type repeatable while another relies on the opposite", arguments: [nil, true] as [Bool?])
    func unrepeatableType(isRepeatable: Bool?) async throws {
        try await withSubsystem { pull in
            func worker(_ name: String, isRepeatable: Bool?) async throws -> PullCaller {
                var entry = PullProfile.TypeEntry("test.work.v1")
                entry.repeatable = isRepeatable
                return try await pull.worker(name) { [entry] in $0.types = [entry] }
            }
            let careful = try await worker("careful", isRepeatable: false)
            _ = try await worker("other", isRepeatable: isRepeatable)
            try await pull.offer(["a"])
            #expect(try await pull.keys(careful) == ["a"])
            try await pull.expireLease(of: careful)
            #expect(try await pull.record("a").state == "indeterminate")

            _ = try await worker("later", isRepeatable: isRepeatable)
            let isStored: Bool = try await pull.value(
                "select repeatable from gaia.job_type where name = 'test.work.v1'")
            #expect(isStored)
        }
    }

    @Test("A cancelled job that must not be repeated is indeterminate if its worker dies, as on a Swift worker")
    func cancelledAndLost() async throws {
        try await withSubsystem(isRepeatable: false) { pull in
            try await pull.offer(["k"])
            let worker = try await pull.worker("w")
            #expect(try await pull.keys(worker) == ["k"])
            try await pull.ledger.pool.script("select gaia.cancel('test', 'k')")
            try await pull.expireLease(of: worker)
            #expect(try await pull.record("k").state == "indeterminate")
        }
    }

    @Test("A claim passes over cancelled jobs, and stops at 4 MB")
    func unclaimed() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["cancelled", "small"])
            try await pull.ledger.pool.script("select gaia.cancel('test', 'cancelled')")
            let worker = try await pull.worker("w")
            #expect(try await pull.keys(worker, atMost: 1) == ["small"])
            try await pull.offer(["a", "b", "c"])
            try await pull.ledger.pool.script("select fixture.set_payload(to_json(repeat('x', 3000000))::text)")
            #expect(try await [pull.keys(worker), pull.keys(worker)] == [["a", "b"], ["c"]])
        }
    }

    @Test("Claims that share a statement stop at 32 MB, and the largest job can be claimed")
    func sharedSize() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["a", "b"])
            try await pull.ledger.pool.script("select fixture.set_step_usage(new_bytes => \(2 * StepLimit.totalBytes))")
            let callers = [try await pull.worker("first"), try await pull.worker("second")]
            let answers = try await pull.store.claim(together: callers.map { PullRequest($0, id: "r", jobsMax: 1) })
            #expect(answers.compactMap { $0?.jobs.count }.sorted() == [0, 1])
            #expect(try await pull.keys(pull.worker("third")).count == 1)
        }
    }

    @Test("The subsystems of a worker take turns")
    func subsystems() async throws {
        try await withSubsystem { pull in
            try await pull.store.serveByPull("other")
            try await pull.offer(["a", "b", "c"])
            try await pull.offer(["x", "y", "z"], type: "other.work.v1")
            let token = PullCredential(principal: "token:all:0", scopes: ["*"])
            var profile = PullProfile(name: "w", host: "here", subsystems: ["other", "test"])
            profile.slots = 100
            let worker = PullCaller(
                token, owner: try await pull.store.register(profile, with: token, lease: noTimeLimit).owner)
            #expect(try await Set(pull.keys(worker, atMost: 1) + pull.keys(worker, atMost: 1)) == ["a", "x"])
            #expect(try await pull.keys(worker, atMost: 3).count == 3)
        }
    }

    @Test("Requests share statements, and those that are refused or come twice are left to be sent alone")
    func together() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["a", "b", "c"])
            let (first, second) = (try await pull.worker("first"), try await pull.worker("second"))
            let thief = PullCaller(
                PullCredential(principal: "token:t:1", scopes: ["*"]), owner: try await pull.worker("third").owner)
            let callers = [first, thief, second, first]
            let answers = try await pull.store.claim(together: callers.map { PullRequest($0, id: "r", jobsMax: 1) })
            #expect(answers.map { $0?.jobs.count } == [1, nil, 1, nil])

            let claims = try await [pull.claim(first, request: "r").head(), pull.claim(second, request: "r").head()]
            let failed = Outcome.failed(JobFailure(.permanent, code: "c", message: "m"))
            let done = PullReport(.complete, [PulledOutcome(claims[0], .succeeded(output: "1"))], by: first)
            let reports = [thief, second].map { PullReport(.fail, [PulledOutcome(claims[1], failed)], by: $0) }
            let receipts = try await pull.store.complete(
                together: [done] + reports + [done], retryAgeMax: RetryPolicy.ageDefault)
            #expect(receipts.map { $0?.first?.state } == [.succeeded, nil, .discarded, nil])
            #expect(try await pull.value("select worker from gaia.discarded_job") == "second")
        }
    }

    @Test("A claim leaves out a job that a trigger refuses, but fails if the server is at fault")
    func refusedClaim() async throws {
        try await withSubsystem { pull in
            func refuse(with code: String) async throws {
                try await pull.ledger.pool.script(
                    """
                    create or replace function refuse() returns trigger language plpgsql
                    as $$ begin raise 'refused' using errcode = '\(code)'; end $$;
                    create or replace trigger refuse before update on gaia.job
                    for each row when (new.key = 'a' and new.state = 'running') execute function refuse()
                    """)
            }
            try await pull.offer(["a", "b"])
            let worker = try await pull.worker("w")
            try await refuse(with: "io_error")
            let error = await #expect(throws: PostgresError.self) { try await pull.claim(worker) }
            #expect(error?.sqlState == "58030")
            try await refuse(with: "raise_exception")
            #expect(try await pull.keys(worker) == ["b"])
        }
    }

    @Test("If gaia web dies before it has settled successes, the sweep has them published, also past a locked job")
    func lostPublication() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["published", "lost", "locked"])
            let worker = try await pull.worker("w")
            let claims = try await pull.claim(worker)
            let report = PullReport(.complete, claims.map { PulledOutcome($0, .succeeded(output: "1")) }, by: worker)
            let receipts = try await pull.store.complete(report, retryAgeMax: RetryPolicy.ageDefault)
            let first = try #require(receipts.first?.delivery(isPublished: true, verb: .complete))
            try await pull.store.settle(pulled: [first])
            func due() async throws -> [String] {
                try await pull.store.dueResults(atMost: 9, term: pull.term).map(\.identity.key).sorted()
            }
            #expect(try await due() == [])
            try await pull.ledger.pool.withTransaction { session in
                try await session.script("select from gaia.job where key = 'locked' for update")
                try await pull.expireLease(of: worker)
                #expect(try await due() == ["lost"])
            }
            try await pull.sweep()
            #expect(try await due() == ["locked", "lost"])
            #expect(try await pull.value("select count(*) from gaia.backlog") == 0)
        }
    }

    @Test("If gaia web dies after it has written an outcome, a repeat or the sweep has the leader publish the result")
    func unpublished() async throws {
        try await withSubsystem { pull in
            try await pull.offer(["repeated", "swept"])
            let worker = try await pull.worker("w")
            let claims = try await pull.claim(worker)
            let report = PullReport(.complete, claims.map { PulledOutcome($0, .succeeded(output: "1")) }, by: worker)
            _ = try await pull.store.complete(report, retryAgeMax: RetryPolicy.ageDefault)
            func due() async throws -> [String] {
                try await pull.store.dueResults(atMost: 9, term: pull.term).map(\.identity.key).sorted()
            }
            #expect(try await pull.settle(claims.head(), by: worker) == .succeeded)
            #expect(try await due() == ["repeated"])
            try await pull.expireLease(of: worker)
            #expect(try await due() == ["repeated", "swept"])
            #expect(try await pull.value("select count(*) from gaia.pull_receipt") == 0)
        }
    }
}
