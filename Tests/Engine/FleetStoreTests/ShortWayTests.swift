import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// The short claim reads almost nothing, and the short success tells nobody. So whatever else concerns a job must turn it away from them.
@Suite("The short way of a plain job")
struct ShortWayTests {
    private static let success = Settlement.succeed(output: "1")

    @Test("A plain job that fails once and then succeeds neither reads nor writes a table of a capability")
    func untouchedTables() async throws {
        try await Ledger.with { (shared: Ledger) async throws -> Void in
            var single = shared.configuration
            // Each connection keeps its own statistics until they are flushed.
            single.poolSize = 1
            try await withPool(single) { pool in
                let ledger = Ledger(store: FleetStore(pool: pool), pool: pool, configuration: shared.configuration)
                let worker = try await ledger.worker()
                let before = try await ledger.usesOfCapabilities()
                let failure = JobFailure(.transient, code: "busy", message: "try again")
                for settlement in [Settlement.retry(failure, delay: .zero, spendsAttempt: true), Self.success] {
                    let owned = try await ledger.own("k", by: worker)
                    let completion = Completion(
                        identity: Ledger.identity("k"), owner: worker, token: owned.token, attempt: owned.attempt,
                        settlement: settlement, hasSteps: false, place: owned.place)
                    let answers = try await ledger.store.complete([completion], worker: "w")
                    #expect(owned.place != nil && answers != [.fenced])
                }
                let after = try await ledger.usesOfCapabilities()
                #expect(after == before)
                let jobs = try await ledger.lines("select concat_ws(' ', state, attempt, is_plain) from gaia.job")
                #expect(jobs == ["succeeded 2 t"])
            }
        }
    }

    // MARK: Between the claim and the success

    @Test("A repeat that is parked gets the result")
    func parkedRepeat() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owned = try await ledger.ownPlain("k", by: ledger.worker())
            let answer = try await ledger.claim(Ledger.request("k", replyTo: "q"), by: ledger.worker("other"))
            #expect(answer.word == "parked")
            let waiters = try await ledger.succeed("k", owned)
            #expect(waiters == [Waiter(identity: Ledger.identity("k"), replyTo: "q", correlationID: "k")])
        }
    }

    @Test("A repeat from SQL gets the result, from the worker or from the leader", arguments: [false, true])
    func repeatFromSQL(isLeaderFirst: Bool) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owned = try await ledger.ownPlain("k", by: ledger.worker())
            try await ledger.pool.script(#"select gaia.enqueue('test.do.v1', '{"n": 1}', 'k', reply_to => 'q')"#)
            if isLeaderFirst {
                try await ledger.followAllWakes()
                let waiters = try await ledger.succeed("k", owned)
                #expect(waiters == [Waiter(identity: Ledger.identity("k"), replyTo: "q", correlationID: "k")])
            } else {
                try await ledger.succeed("k", owned)
                try await ledger.followAllWakes()
                #expect(try await ledger.scheduledJob("k")?.reason == "answer")
            }
        }
    }

    @Test("The row that has taken the place of a long job's message is deleted when its result is published")
    func longJob() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let owned = try await ledger.ownPlain("k", by: worker)
            _ = try await ledger.store.classify([Ledger.request("k")], by: worker)
            #expect(try await ledger.scheduledJob("k")?.reason == "recheck")
            let waiters = try await ledger.succeed("k", owned)
            try await ledger.store.answered(waiters)
            #expect(try await ledger.scheduledJob("k") == nil)
        }
    }

    @Test(
        "A job that waits for it is released without a review, whenever it is stored and whenever the leader looks",
        arguments: ["absent", "running", "ended"], [false, true])
    func dependent(upstream: String, isLeaderPrompt: Bool) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let waits = "select coalesce(waits_for, 'nothing')::text from gaia.job where key = 'next'"
            func addDependent(whileUpstreamIs state: String) async throws {
                guard state == upstream else { return }
                try await ledger.pool.script(#"select gaia.enqueue_after('["test/k"]', 'test.do.v1', '{}', 'next')"#)
                guard isLeaderPrompt, state != "ended" else { return }
                try await ledger.followAllWakes()
                #expect(try await ledger.lines(waits) == ["jobs"])
            }
            try await addDependent(whileUpstreamIs: "absent")
            let owned = try await ledger.own("k", by: ledger.worker())
            try await addDependent(whileUpstreamIs: "running")
            try await ledger.succeed("k", owned)
            try await addDependent(whileUpstreamIs: "ended")
            try await ledger.followAllWakes()
            #expect(try await ledger.lines(waits) == ["nothing"])
            #expect(try await ledger.scheduledJob("next")?.reason == "scheduled")
        }
    }

    @Test("A job whose progress has moved its row still succeeds, and keeps that progress")
    func progress() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owned = try await ledger.ownPlain("k", by: ledger.worker())
            try await ledger.store.note([(Ledger.identity("k"), owned.token, JobProgress(0.25, "a quarter"))])
            try await ledger.succeed("k", owned)
            let record = try await ledger.record("k")
            #expect(record.state == "succeeded" && record.output == "1")
            #expect(record.progress?.contains("a quarter") == true)
        }
    }

    @Test("The output of a job whose person was erased is not stored")
    func erasure() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let job = Job(type: "test.do.v1", key: "k", payload: Array("{}".utf8), subject: "zoe")
            let request = ClaimRequest(job: job, payload: "{}", attemptsMax: 5)
            let claimed = try await ledger.claim(request, by: ledger.worker())
            let owned = try #require(claimed.ownership)
            #expect(owned.place != nil)
            try await ledger.pool.script("select fixture.list_as_erased('zoe'); select gaia.erase_jobs('zoe', 10)")
            let answer = try await ledger.complete("k", owned, .succeed(output: #""zoe""#))
            #expect(answer == .fenced)
            let states = try await ledger.lines("select state::text from fixture.job where job::text !~ 'zoe'")
            #expect(states == ["cancelled"])
        }
    }

    // MARK: Before the claim

    @Test("A cancellation that comes before its job ends that job, and the rest of its batch stays plain")
    func earlyCancellation() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            _ = try await ledger.store.cancel(Ledger.identity("k"), reason: "never mind")
            let answers = try await ledger.store.claim([Ledger.request("k"), Ledger.request("other")], by: worker)
            #expect(answers.map(\.word) == ["ended as cancelled", "claimed"])
            #expect(try await ledger.lines("select key from gaia.job where is_plain") == ["other"])
        }
    }

    @Test("A job whose key an earlier job with steps has had is not plain, and gets new keys for its steps")
    func usedKey() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let first = try await ledger.ownPlain("k", by: worker)
            try await ledger.pool.script("select gaia.record_step('test/k', \(first.token), 'charge')")
            try await ledger.succeed("k", first)
            try await ledger.pool.script("select gaia.delete_jobs('test', '{k}')")
            let second = try await ledger.own("k", by: worker)
            #expect(second.place == nil)
            #expect(second.revisions?["/"]?.text != nil)
        }
    }
}

extension Ledger {
    /// Claims a job, which must be plain.
    fileprivate func ownPlain(_ key: String, by worker: WorkerEpoch) async throws -> Ownership {
        let owned = try await own(key, by: worker)
        try #require(owned.place != nil)
        return owned
    }

    /// Stores a success as the worker of a job without steps does, and returns the waiters that it must answer.
    @discardableResult
    fileprivate func succeed(_ key: String, _ owned: Ownership) async throws -> [Waiter] {
        let owner = try await store.lastOwner(of: Self.identity(key))
        let completion = Completion(
            identity: Self.identity(key), owner: owner, token: owned.token, attempt: owned.attempt,
            settlement: .succeed(output: "1"), hasSteps: false, place: owned.place)
        let answers = try await store.complete([completion], worker: "w")
        guard case .settled(_, _, let waiters)? = answers.first else {
            Issue.record("the success of \(key) was not stored")
            return []
        }
        return waiters
    }

    /// Following a row of gaia.wake can add more rows.
    fileprivate func followAllWakes() async throws {
        try await pool.script("select gaia.follow_wakes(100) from generate_series(1, 4)")
    }

    /// For each table of a capability, how often it was scanned and how many of its rows were written.
    fileprivate func usesOfCapabilities() async throws -> [String] {
        try await pool.script("select pg_stat_force_next_flush()")
        return try await lines(
            """
            select concat_ws(' ', relname, seq_scan + idx_scan, n_tup_ins + n_tup_upd + n_tup_del) from pg_stat_user_tables
            where schemaname = 'gaia' and relname in (
                'job_deadline', 'job_revision', 'job_people', 'job_order', 'backlog', 'lane', 'job_family', 'dependency', 'awaited_key',
                'run_cancellation', 'job_steps', 'step', 'signal', 'cron', 'cron_job', 'cron_result', 'kept_job')
            order by relname
            """)
    }
}
