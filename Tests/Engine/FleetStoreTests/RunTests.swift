import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

extension Ledger {
    fileprivate func texts(_ sql: String) async throws -> [String] {
        try await pool.execute(PostgresStatement(name: "test-\(sql.hashValue)", sql: sql)).map { try $0.get(0) }
    }

    /// Enqueues a job of the run `r` by SQL.
    fileprivate func add(_ key: String, after: String = "[]", _ more: String = "") async throws {
        try await pool.script("select gaia.enqueue_after('\(after)', 'test.do.v1', '{}', '\(key)', run => 'r'\(more))")
        try await pool.script("select fixture.mark_normalised(array['\(key)'])")
    }

    fileprivate func states() async throws -> [String: String] {
        let jobs = try await store.run(named: "r")?.jobs ?? []
        return Dictionary(uniqueKeysWithValues: jobs.map { ($0.identity.key, $0.state) })
    }

    fileprivate func summary(countedMax: Int = 10_000) async throws -> RunSummary {
        try #require(try await store.run(named: "r", countedMax: countedMax)).summary
    }

    fileprivate func start(_ key: String, by owner: WorkerEpoch, isRepeatable: Bool = true) async throws -> Ownership {
        try #require(try await claim(delivery(key, isRepeatable: isRepeatable), by: owner).ownership)
    }

    fileprivate func followWakes(term: Int64) async throws {
        while try await store.followWakes(atMost: 100, term: term).followed > 0 {}
    }
}

private func delivery(_ key: String, run: String? = "r", isRepeatable: Bool = true) -> ClaimRequest {
    let job = Job(type: "test.do.v1", key: key, payload: Array("{}".utf8), run: run)
    return ClaimRequest(job: job, payload: "{}", attemptsMax: 5, isRepeatable: isRepeatable)
}

@Suite("Runs in the ledger", .timeLimit(.minutes(30)))
struct RunTests {
    private static let broken = JobFailure(.permanent, code: "broken", message: "it broke")
    private static let stopped = JobFailure(.permanent, code: "cancelled", message: "stop")

    @Test("Each failed attempt keeps its start, and a job that is cancelled while it waits has not run in that time")
    func spans() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            let failure = JobFailure(.transient, code: "busy", message: "later")
            for _ in 1...3 {
                let ownership = try await ledger.start("k", by: owner)
                _ = try await ledger.complete("k", ownership, .retry(failure, delay: .zero, spendsAttempt: true))
            }
            _ = try await ledger.store.cancelRun("r", reason: "stop")
            let spans = try await ledger.store.spans(of: [Ledger.identity("k")], stepsMax: 10)[0]
            let kinds: [TimeSpan.Kind] = [.failed, .retrying, .failed, .retrying, .failed, .retrying]
            #expect(spans.map(\.kind) == kinds)
            #expect(spans.compactMap(\.name) == ["Attempt 1", "Attempt 2", "Attempt 3"])
            #expect(spans.dropFirst().map(\.start) == spans.dropLast().map(\.end))
        }
    }

    @Test("Each statement that stores a job keeps its run, and messages from the ledger have it")
    func carried() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            #expect(try await ledger.start("claimed", by: owner).run == "r")
            _ = try await ledger.store.store([delivery("stored")], by: owner)
            _ = try await ledger.store.schedule([
                JobDocument(job: delivery("scheduled").job, payload: "{}", delay: .zero)
            ])
            try await ledger.add("sql")
            #expect(try await ledger.states().keys.sorted() == ["claimed", "scheduled", "sql", "stored"])
            #expect(try await ledger.store.due(atMost: 10).map(\.job.run) == ["r", "r"])
            let pick = Pick(subsystem: "test", types: nil, owner: owner, id: "p", wanted: 1)
            #expect(try await ledger.store.pick(pick).jobs.map(\.job.run) == ["r"])
            #expect(try await ledger.record("sql").run == "r")
        }
    }

    @Test(
        "SQL refuses a name that is empty, too long or not printable", arguments: ["''", "repeat('ä', 101)", "chr(10)"])
    func names(name: String) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for call in [
                "enqueue('test.do.v1', '{}', 'k', run => \(name))", "cancel_run(\(name))", "retry_run(\(name))",
            ] {
                let error = await #expect(throws: PostgresError.self) {
                    try await ledger.pool.script("select gaia.\(call)")
                }
                #expect(String(describing: error).contains("the name of a run"))
            }
        }
    }

    @Test("A repeat that names a cancelled run neither moves the job nor cancels it")
    func repeats() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            _ = try await ledger.complete("a", ledger.start("a", by: owner), .handBack)
            _ = try await ledger.store.cancelRun("other", reason: "stop")
            #expect(try await ledger.claim(delivery("a", run: "other"), by: owner).ownership?.run == "r")
        }
    }

    @Test("Children inherit the run and the role of a clean-up job, unless they name another run")
    func inheritance() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let token = try await ledger.start("a", by: ledger.worker()).token
            try await ledger.pool.script(
                """
                select fixture.mark_cleanup();
                select gaia.fan_out('test', 'a', \(token), null, '[{"type": "test.do.v1", "key": "b", "payload": {}},
                    {"type": "test.do.v1", "key": "c", "payload": {}, "run": "own"}]', '[]', null, null, false)
                """)
            let jobs = try await ledger.texts(
                "select key || ' ' || run || ' ' || is_cleanup from fixture.job order by key")
            #expect(jobs == ["a r true", "b r true", "c own false"])
            #expect(try await ledger.store.run(named: "r")?.jobs.map(\.parent) == [nil, Ledger.identity("a")])
        }
    }

    @Test("A job of a schedule starts a run that is named like its key")
    func cron() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                """
                select fixture.add_schedule('night', '@daily', now())
                """)
            _ = try await ledger.store.runSchedule("night", id: "1")
            #expect(try await ledger.store.runs(prefix: "cron/night/").runs.map(\.name) == ["cron/night/run-1"])
        }
    }

    @Test("Cancel reaches stored, running, arriving and later jobs, and spares clean-up jobs unless it includes them")
    func cancel() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            let running = try await ledger.start("running", by: owner)
            try await ledger.add("delayed", ", delay => '1 day'")
            try await ledger.add("waiting", after: #"["test/running"]"#)
            try await ledger.add("tidy", after: #"[{"job": "test/absent", "always": true}]"#)
            let answer = try await ledger.store.cancelRun("r", reason: "stop")
            #expect([answer.cancelled, answer.requested, answer.spared] == [2, 1, 1])
            #expect(answer.isKnown && answer.isComplete)
            #expect(try await ledger.store.cancelledJobs(owner).map(\.reason) == ["stop"])
            #expect(try await ledger.summary().state == .cancelling)

            #expect(try await ledger.claim(delivery("arrives"), by: owner).word == "ended as cancelled")
            try await ledger.add("later", ", delay => '1 day'")
            _ = try await ledger.store.store([delivery("stored")], by: owner)
            _ = try await ledger.complete("running", running, .cancel(Self.stopped))
            try await ledger.followWakes(term: term)
            #expect(try await ledger.summary().counts == ["cancelled": 6, "waiting": 1])

            #expect(try await ledger.store.cancelRun("r", reason: "again", includesCleanup: true).cancelled == 1)
            #expect(try await ledger.summary().state == .cancelled)
            #expect(try await ledger.store.run(named: "r")?.jobs.allSatisfy { $0.errorMessage == "stop" } == true)
        }
    }

    @Test("The leader cancels a large run in batches, and finds jobs that an open transaction has locked or added")
    func sweep() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.pool.script(
                "select gaia.enqueue('test.do.v1', '{}', 'k' || n, '1 day', run => 'r') from generate_series(1, 1100) n"
            )
            try await ledger.pool.withConnection { application in
                try await application.script(
                    """
                    begin;
                    select from gaia.job where key = 'k1' for update;
                    select gaia.enqueue('test.do.v1', '{}', 'open', '1 day', run => 'r')
                    """)
                let answer = try await ledger.store.cancelRun("r", reason: "stop")
                #expect(answer.cancelled == 999 && !answer.isComplete)
                #expect(try await !ledger.store.sweepCancelledRun(term: term - 1))
                #expect(try await ledger.store.sweepCancelledRun(term: term))
                try await application.script("commit")
            }
            #expect(try await ledger.summary().counts == ["cancelled": 1_099, "scheduled": 2])
            try await ledger.followWakes(term: term)
            #expect(try await ledger.record("k1").state == "cancelled")
            try await ledger.pool.script("select fixture.expire('run cancel sweep')")
            for _ in 0..<2 { try await ledger.store.sweepCancelledRun(term: term) }
            #expect(try await ledger.summary().counts == ["cancelled": 1_101])
        }
    }

    @Test("A request to cancel a run is kept for a week, and as long as the run has jobs")
    func retention() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add("a")
            for name in ["r", "old", "recent"] {
                #expect(try await ledger.store.cancelRun(name, reason: "stop").isKnown == (name == "r"))
            }
            try await ledger.pool.script(
                """
                select fixture.set_time('run cancel requested', now() - interval '8 days',
                    array(select run from gaia.run_cancellation where run <> 'recent'))
                """)
            try await ledger.store.retainRest(Retention(), term: ledger.store.beginTerm(name: "d"))
            #expect(try await ledger.texts("select run from gaia.run_cancellation order by run") == ["r", "recent"])
        }
    }

    @Test("An erasure removes the name of a run, which stays cancelled")
    func erasure() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for key in ["a", "b"] { try await ledger.add(key, ", subject => 'ada'") }
            _ = try await ledger.store.cancelRun("r", reason: "ada left")
            try await ledger.pool.script(
                "select fixture.list_as_erased('ada'); select gaia.erase_jobs('ada', 10)")
            #expect(try await ledger.store.runs().runs.isEmpty)
            #expect(try await ledger.texts("select concat(run, reason) from gaia.run_cancellation") == ["(erased)"])
            #expect(try await ledger.claim(delivery("c"), by: ledger.worker()).word == "ended as cancelled")
        }
    }

    @Test("Retry restores delays, dependencies and the order of a group, and leaves out what must not run again")
    func retry() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            try await ledger.store.setMode(.fair, of: "test")
            _ = try await ledger.complete("failed", ledger.start("failed", by: owner), .discard(Self.broken))
            _ = try await ledger.complete("unsafe", ledger.start("unsafe", by: owner), .markIndeterminate(Self.broken))
            let once = try await ledger.start("once", by: owner, isRepeatable: false)
            try await ledger.add("delayed", ", delay => '1 day'")
            try await ledger.add("waiting", after: #"["test/failed"]"#)
            try await ledger.pool.script(
                "select gaia.enqueue('test.do.v1', '{}', k, group_name => 'g', run => 'r') from unnest(array['z', 'a', 'm']) k"
            )
            _ = try await ledger.store.cancelRun("r", reason: "stop")
            #expect(try await ledger.store.busyJob(ofRun: "r") == "test/once")
            let early = try await ledger.store.retryRun("r")
            #expect(early.outcome == .busy && early.busyJob == Ledger.identity("once"))
            _ = try await ledger.complete("once", once, .cancel(Self.stopped))

            let answer = try await ledger.store.retryRun("r")
            #expect(answer.retried == 6 && answer.wasCancelled)
            #expect(try await ledger.store.due(atMost: 10).map(\.job.key).sorted() == ["a", "failed", "m", "z"])
            #expect(try await ledger.lines("select key from gaia.backlog order by position") == ["z", "a", "m"])
            let states = try await ledger.states()
            #expect(["delayed", "waiting", "once"].map { states[$0] } == ["scheduled", "waiting", "cancelled"])
            #expect(try await ledger.start("failed", by: owner).attempt == 1)
            #expect(try await ledger.claim(delivery("new"), by: owner).word == "claimed")
            #expect(try await ledger.store.retryRun("r").retried == 0)
            #expect(try await ledger.store.retryRun("none").outcome == .unknown)
        }
    }

    @Test("After a retry, a clean-up job that has not started waits again, and a job that was not needed stays so")
    func cleanup() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            let (a, b) = (try await ledger.start("a", by: owner), try await ledger.start("b", by: owner))
            try await ledger.add("tidy", after: #"[{"job": "test/a", "always": true}]"#)
            try await ledger.add("alert", after: #"[{"job": "test/b", "on_failure": true}]"#)
            _ = try await ledger.complete("a", a, .discard(Self.broken))
            _ = try await ledger.complete("b", b, .succeed(output: "null"))
            try await ledger.followWakes(term: term)
            let before = ["a": "discarded", "b": "succeeded", "tidy": "scheduled", "alert": "skipped"]
            #expect(try await ledger.states() == before)
            #expect(try await ledger.store.run(named: "r")?.failures.map(\.errorCode) == ["broken"])

            #expect(try await ledger.store.retryRun("r").retried == 1)
            try await ledger.followWakes(term: term)
            #expect(
                try await ledger.states() == ["a": "queued", "b": "succeeded", "tidy": "waiting", "alert": "skipped"])
            _ = try await ledger.complete("a", ledger.start("a", by: owner), .succeed(output: "null"))
            try await ledger.followWakes(term: term)
            #expect(try await ledger.states()["tidy"] == "scheduled")
        }
    }

    @Test("A retry is refused while a clean-up job is between two attempts, or a job that it has enqueued waits")
    func begunCleanup() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            _ = try await ledger.complete("a", ledger.start("a", by: owner), .discard(Self.broken))
            try await ledger.add("tidy", after: #"[{"job": "test/a", "always": true}]"#)
            try await ledger.followWakes(term: term)
            _ = try await ledger.complete("tidy", ledger.start("tidy", by: owner), .snooze(delay: .zero))
            #expect(try await ledger.store.retryRun("r").busyJob == Ledger.identity("tidy"))

            let tidy = try await ledger.start("tidy", by: owner)
            try await ledger.pool.script(
                """
                select gaia.fan_out('test', 'tidy', \(tidy.token), null,
                    '[{"type": "test.do.v1", "key": "part", "payload": {}}]', '[]', null, null, false)
                """)
            _ = try await ledger.complete("tidy", tidy, .succeed(output: "null"))
            #expect(try await ledger.store.retryRun("r").busyJob == Ledger.identity("part"))
            _ = try await ledger.store.cancel(Ledger.identity("part"), reason: "no")
            #expect(try await ledger.store.retryRun("r").retried == 1, "a person has cancelled the part")
        }
    }

    @Test("A failed on_failure job that is run again waits for a retried job, and is skipped if that has succeeded")
    func failedCleanup() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            _ = try await ledger.complete("a", ledger.start("a", by: owner), .discard(Self.broken))
            for key in ["named", "retried"] {
                try await ledger.add(key, after: #"[{"job": "test/a", "on_failure": true}]"#)
                try await ledger.followWakes(term: term)
                _ = try await ledger.complete(key, ledger.start(key, by: owner), .discard(Self.broken))
            }
            try await ledger.pool.script("select gaia.retry('test', 'named'), gaia.retry('test', 'a')")
            try await ledger.followWakes(term: term)
            #expect(try await ledger.states()["named"] == "waiting")
            _ = try await ledger.complete("a", ledger.start("a", by: owner), .succeed(output: "null"))
            try await ledger.followWakes(term: term)
            #expect(try await ledger.store.retryRun("r").retried == 1)
            try await ledger.followWakes(term: term)
            #expect(try await ledger.states() == ["a": "succeeded", "named": "skipped", "retried": "skipped"])
        }
    }

    @Test("A run has failed if its jobs wait only for an indeterminate child, or behind a failed job of their group")
    func needsOperator() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            try await ledger.store.setMode(.fair, of: "test")
            let caller = try await ledger.start("caller", by: owner)
            try await ledger.pool.script(
                """
                select gaia.write_step('test', 'caller', \(caller.token), 'call', 'it',
                    '{"type": "test.do.v1", "key": "child", "payload": {"n": 1}}', null, false)
                """)
            _ = try await ledger.complete("caller", caller, .suspend)
            for key in ["first", "second"] { try await ledger.add(key, ", group_name => 'g'") }
            try await ledger.pool.script("select gaia.admit('test', '{first,second}')")
            #expect(try await ledger.summary().counts == ["awaiting-call": 1, "scheduled": 1, "queued": 2])
            try await ledger.pool.script(
                """
                select fixture.mark_normalised('{child,first}'), fixture.end_jobs('indeterminate', '{child,first}');
                select gaia.settle('test', '{first}', array[null::timestamptz], true)
                """)
            #expect(try await ledger.summary().counts == ["blocked": 2, "indeterminate": 2])
            #expect(try await ledger.summary().state == .failed)
        }
    }

    @Test("Retention keeps the cancelled jobs through which a clean-up job waits")
    func waitsThrough() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            let a = try await ledger.start("a", by: owner)
            try await ledger.add("b", after: #"["test/a"]"#)
            try await ledger.add("c", after: #"["test/b"]"#)
            try await ledger.add("tidy", after: #"[{"job": "test/c", "always": true}]"#)
            _ = try await ledger.store.cancel(Ledger.identity("b"), reason: "no")
            try await ledger.followWakes(term: term)
            try await ledger.pool.script(
                """
                select fixture.set_time('job finished', now() - interval '1 year',
                    array(select key from gaia.job where state = 'cancelled'));
                select fixture.lose_scheduled_rows()
                """)
            _ = try await ledger.store.retainAll(term: term)
            #expect(try await ledger.states().keys.sorted() == ["a", "b", "c", "tidy"])
            _ = try await ledger.complete("a", a, .succeed(output: "null"))
            try await ledger.followWakes(term: term)
            #expect(try await ledger.states()["tidy"] == "scheduled")
        }
    }

    @Test("The rows that a large run has left in gaia.wake do not hold up a later job")
    func manyWakes() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            try await ledger.pool.script("select gaia.wake_later('test', 'k' || n) from generate_series(1, 500) n")
            _ = try await ledger.complete("a", ledger.start("a", by: owner), .succeed(output: "null"))
            try await ledger.add("b", after: #"["test/a"]"#)
            #expect(try await ledger.store.followWakes(atMost: 10, term: term).hasMore)
            #expect(try await ledger.states()["b"] == "scheduled")
        }
    }

    @Test("Runs and their jobs are paged, and a count that is cut does not say that a run has succeeded")
    func list() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            // The run r began first, and its later jobs hide the others.
            try await ledger.pool.script(
                """
                select fixture.add_job('k' || n, 'succeeded', created_at => now() + n * interval '1 ms',
                    run => case when n between 2 and 6 then 'n/' || n else 'r' end)
                from generate_series(1, 2500) n
                """)
            func names(_ order: RunList.Order, prefix: String = "") async throws -> [String] {
                var (names, cursor): ([String], String?) = ([], nil)
                repeat {
                    let page = try await ledger.store.runs(prefix: prefix, order: order, after: cursor, atMost: 2)
                    (names, cursor) = (names + page.runs.map(\.name), page.next)
                } while cursor != nil
                return names
            }
            #expect(try await names(.newest) == ["n/6", "n/5", "n/4", "n/3", "n/2", "r"])
            let hurried = try await ledger.store.runs(within: .zero)
            #expect(hurried.runs.isEmpty && hurried.next != nil)
            #expect(try await ledger.store.runs(after: hurried.next, within: .seconds(600)).runs.count == 6)
            #expect(try await names(.name, prefix: "n/") == ["n/2", "n/3", "n/4", "n/5", "n/6"])
            #expect(try await names(.newest, prefix: "r") == ["r"])
            #expect(try await ledger.summary().state == .succeeded)
            let cut = try await ledger.summary(countedMax: 100)
            #expect(cut.isCut && cut.jobs == 100 && cut.state == .unknown && cut.finishedAt == nil)

            let ends = try #require(try await ledger.store.run(named: "r", jobsMax: 4))
            #expect(ends.jobs.map(\.identity.key) == ["k1", "k7", "k2499", "k2500"] && !ends.isWhole)
            let search = JobFilter(key: "k2500", run: "r")
            let found = try await ledger.store.jobs(matching: search, within: .seconds(600))
            #expect(found.jobs.map(\.identity.key) == ["k2500"] && found.next == nil)
            await #expect(throws: InvalidCursor.self) { try await ledger.store.runs(after: "x") }
        }
    }
}
