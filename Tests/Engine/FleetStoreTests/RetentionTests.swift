import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Retention")
struct RetentionTests {
    @Test("Old finished jobs are deleted; unfinished, indeterminate and scheduled jobs stay")
    func ages() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let term = try await ledger.store.beginTerm(name: "d")
            let failure = JobFailure(.permanent, code: "p", message: "")
            let endings: [(String, Settlement)] = [
                ("done", .succeed(output: "1")), ("off", .cancel(failure)), ("failed", .discard(failure)),
                ("doubtful", .markIndeterminate(failure)), ("pending", .succeed(output: "1")),
                ("young", .succeed(output: "1")),
                ("waiting", .retry(failure, delay: .seconds(1), spendsAttempt: true)),
            ]
            for (key, settlement) in endings {
                let owned = try await ledger.own(key, by: worker)
                _ = try await ledger.complete(key, owned, settlement)
            }
            try await ledger.own("running", by: worker)
            try await ledger.pool.script(
                """
                select fixture.set_time('job finished', now() - interval '8 days', array(select key from gaia.job where key <> 'young'));
                select fixture.add_scheduled_row('pending', 'answer');
                """)
            func keys() async throws -> [String] {
                try await ledger.pool.execute(
                    PostgresStatement(name: "test-keys", sql: "select key from gaia.job order by key")
                ).map { try $0.get(0, as: String.self) }
            }
            #expect(try await ledger.store.retainAll(term: term - 1) == 0)
            #expect(try await ledger.store.retainAll(term: term) == 2)
            #expect(try await keys() == ["doubtful", "failed", "pending", "running", "waiting", "young"])
            let short = Retention(succeededHours: 1, discardedHours: 1)
            #expect(try await ledger.store.retainAll(short, term: term) == 1)
            #expect(try await keys() == ["doubtful", "pending", "running", "waiting", "young"])
        }
    }

    @Test("A run stays until the time of all its jobs is over. Then it is deleted, and cannot be retried meanwhile")
    func wholeRun() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            let failure = JobFailure(.permanent, code: "p", message: "")
            _ = try await ledger.complete("a", ledger.own("a", by: worker), .discard(failure))
            _ = try await ledger.complete("b", ledger.own("b", by: worker), .succeed(output: "1"))
            let short = Retention(succeededHours: 1, discardedHours: 1)
            let age = """
                select fixture.set_time(timer, now() - interval '1 day', array[key])
                from unnest(array['job created', 'job finished']) timer, gaia.job
                """
            try await ledger.pool.script("select fixture.set_run('r'); \(age) where key = 'a'")
            #expect(try await ledger.store.retainAll(short, term: term) == 0)
            #expect(try await ledger.lines("select key from fixture.job where outlived") == ["a"])
            #expect(try await ledger.lines("select action from gaia.retry_plan('test', 'a')") == ["run"])

            // An answer that is not sent yet keeps one job a little longer.
            try await ledger.pool.script(
                "\(age); select fixture.add_scheduled_row('a', 'answer')"
            )
            #expect(try await ledger.store.retainAll(short, term: term) == 1)
            #expect(try await ledger.store.retry(Ledger.identity("a")) == "outlived")
            try await ledger.pool.script("select fixture.lose_scheduled_rows()")
            #expect(try await ledger.store.retainAll(short, term: term) == 1)
        }
    }

    @Test("A job that ends after retention has looked at it, or after a retry, is kept for the time of its last state")
    func refiled() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, failure) = (try await ledger.worker(), JobFailure(.permanent, code: "p", message: ""))
            let keys = "select key || ' ' || details_removed from gaia.job order by 1"
            let long = try await ledger.own("long", by: worker)
            try await passTime(ledger)
            _ = try await ledger.complete("long", long, .succeed(output: "1"))
            for key in ["failed", "retried"] {
                _ = try await ledger.complete(key, ledger.own(key, by: worker), .discard(failure))
            }
            #expect(try await ledger.store.retry(Ledger.identity("retried")) == "retried")
            try await succeed(Ledger.request("retried"), ledger)
            try await passTime(ledger, rules: "test details=3h discarded=1h")
            #expect(try await ledger.lines(keys) == ["long false", "retried false"])
            try await passTime(ledger, rules: "test details=3h")
            #expect(try await ledger.lines(keys) == ["long true", "retried true"])
        }
    }

    /// Two hours pass, and details are kept for one.
    private func passTime(_ ledger: Ledger, rules: String = "test details=1h") async throws {
        try await ledger.pool.script(
            """
            select fixture.age('job created', '2 hours'), fixture.age('job finished', '2 hours');
            select fixture.lose_scheduled_rows()
            """)
        var retention = Retention()
        retention.rules = try Retention.rules(parsing: rules)
        try await ledger.store.retainAll(retention, term: ledger.store.beginTerm(name: "d"))
    }

    private func succeed(_ request: ClaimRequest, _ ledger: Ledger) async throws {
        let claim = try #require(try await ledger.claim(request, by: ledger.worker()).ownership)
        _ = try await ledger.complete(request.job.key, claim, .succeed(output: "1"))
    }

    @Test(
        "A wrong rule is refused",
        arguments: [
            "test", "Test details=1h", "test logs=1h", "test details=1", "test succeeded=59s", "test details=99999d",
            "test details=1h, test details=2h", "test details=2h succeeded=1h",
        ])
    func wrongRule(text: String) {
        #expect(throws: InvalidSetting.self) { try Retention.rules(parsing: text) }
    }

    @Test("The rule of a type goes before that of its subsystem, and keys go after their details")
    func byType() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for name in ["a", "b", "c"] {
                try await succeed(Ledger.request(name, type: JobType(validating: "test.\(name).v1")), ledger)
            }
            let rules = "test details=1h succeeded=3h, test.a.v1 succeeded=1h, test.b.v1 details=3h succeeded=1d"
            for kept in [["b false", "c true"], ["b true"]] {
                try await passTime(ledger, rules: rules)
                #expect(try await ledger.lines("select key || ' ' || details_removed from gaia.job order by 1") == kept)
            }
        }
    }

    @Test("Without its payload, a job still tells a repeat in any spelling from a conflict")
    func repeats() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let cases = [
                (#"{"a":[1.50,1e2,0.0],"b":"\u00e9"}"#, #"{"a":[1.5,100.0,0],"b":"é"}"#, #"{"a":[1.5,10,0],"b":"é"}"#),
                (#"{"a":"\"1.0,","b":1.010}"#, #"{"a":"\"1.0,","b":1.01}"#, #"{"a":"\"1,","b":1.01}"#),
                (#"{"a":"3e4567"}"#, #"{"a":"3e4567"}"#, "{}"),
                (#"{"a":"\u0000"}"#, #"{"a":"\u0000"}"#, #"{"a":"\ufffd"}"#),
                (#"{"a":1e99999}"#, #"{"a":1e99999}"#, #"{"a":1e99998}"#),
            ]
            for (index, (first, same, other)) in cases.enumerated() {
                let key = "k\(index)"
                try await succeed(Ledger.request(key, payload: first), ledger)
                try await passTime(ledger)
                let requests = [same, other].map { Ledger.request(key, payload: $0) }
                #expect(try await ledger.claim(requests[0], by: worker).result?.isOutputRemoved == true, "\(same)")
                #expect(try await ledger.claim(requests[1], by: worker).word == "conflict with test.do.v1", "\(other)")
                let documents = requests.map { JobDocument(job: $0.job, payload: $0.payload, delay: nil) }
                #expect(
                    try await ledger.store.compareWithLedger(documents) == [
                        .duplicate(.succeeded), .conflict("payload"),
                    ])
                guard index < 3 else { continue }
                #expect(
                    try await ledger.lines("select gaia.enqueue('test.do.v1', '\(same)', '\(key)')") == ["duplicate"])
                let error = await #expect(throws: PostgresError.self) {
                    try await ledger.lines("select gaia.enqueue('test.do.v1', '\(other)', '\(key)')")
                }
                #expect(error?.sqlState == "23505")
            }
        }
    }

    @Test("Jobs keep their details while they can run again, or while another job needs them")
    func needed() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, failure) = (try await ledger.worker(), JobFailure(.permanent, code: "p", message: ""))
            let endings: [(String, Settlement)] = [
                ("done", .succeed(output: "1")), ("off", .cancel(failure)), ("doubtful", .markIndeterminate(failure)),
                ("failed", .discard(failure)), ("in-run", .cancel(failure)), ("upstream", .succeed(output: "1")),
            ]
            for (key, settlement) in endings {
                let claim = try await ledger.own(key, by: worker)
                try await ledger.pool.script("select gaia.record_step('test/\(key)', \(claim.token), 's')")
                _ = try await ledger.complete(key, claim, settlement)
            }
            try await ledger.pool.script(
                """
                select fixture.set_run('r', '{in-run}');
                select fixture.add_log_line(key, 1, 'line') from gaia.job;
                insert into gaia.signal (subsystem, key, signal_key, name, payload) select subsystem, key, 's', 's', '1' from gaia.job;
                insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, state, progress)
                values ('test', 'failed', 'test', 'upstream', false, 'met', 'done')
                """)
            func expect(_ keys: [String]) async throws {
                try await passTime(ledger)
                for rows in ["job where payload <> ''", "step", "job_log", "signal where payload is not null"] {
                    #expect(try await ledger.lines("select key from gaia.\(rows) order by 1") == keys, "\(rows)")
                }
            }
            try await expect(["doubtful", "failed", "in-run", "upstream"])
            try await ledger.pool.script(
                "select gaia.retry('test', 'failed'), gaia.resolve('test', 'doubtful', 'succeeded')")
            try await expect(["failed", "in-run", "upstream"])
            try await succeed(Ledger.request("failed"), ledger)
            try await expect(["in-run"])
        }
    }

    @Test("A short retention leaves what a retry of a run, a parent's next attempt and an erasure need")
    func relatives() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for key in ["alone", "called", "child", "upstream"] {
                try await succeed(Ledger.request(key, type: JobType(validating: "test.short.v1")), ledger)
            }
            let parent = try await ledger.own("parent", by: ledger.worker())
            try await ledger.pool.script(
                """
                select gaia.enqueue_after('["test/upstream"]', 'test.do.v1', '{}', 'next', run => 'r');
                select gaia.cancel_run('r'), gaia.record_step('test/parent', \(parent.token), 's');
                select fixture.turn_steps_into_calls('called', '1'), fixture.set_subject('mina', '{called}');
                select fixture.provide_rows('gaia.job_family', '{child}');
                update gaia.job_family set parent_subsystem = 'test', parent_key = 'parent',
                    parent_created_at = (select created_at from gaia.job where key = 'parent') where key = 'child';
                -- A client can give itself any name, and that does not make its job a child.
                update gaia.job set producer = 'test/parent' where key = 'alone'
                """)
            let short = "select key || ' ' || details_removed from gaia.job where type = 'test.short.v1' order by 1"
            for _ in 1...2 { try await passTime(ledger, rules: "test.short.v1 succeeded=1h") }
            #expect(try await ledger.lines(short) == ["called true", "child true", "upstream false"])
            _ = try await ledger.complete("parent", parent, .succeed(output: "1"))
            for _ in 1...2 { try await passTime(ledger, rules: "test succeeded=1h") }
            #expect(try await ledger.lines("select key from gaia.job").isEmpty)
        }
    }

    @Test("A failed job stays for the retry of a cancelled job after it, and for the erasure of its caller's copy")
    func failedRelatives() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            for key in ["alone", "called", "upstream"] {
                let owned = try await ledger.own(key, by: worker)
                _ = try await ledger.complete(key, owned, .discard(JobFailure(.permanent, code: "p", message: "mina")))
            }
            let parent = try await ledger.own("parent", by: worker)
            try await ledger.pool.script(
                """
                select gaia.enqueue_after('["test/upstream"]', 'test.do.v1', '{}', 'next', run => 'r');
                select gaia.cancel_run('r'), gaia.record_step('test/parent', \(parent.token), 's');
                select fixture.turn_steps_into_calls('called', '{}', 'failed'), fixture.set_subject('mina', '{called}')
                """)
            _ = try await ledger.complete("parent", parent, .succeed(output: "1"))
            for _ in 1...2 { try await passTime(ledger, rules: "test discarded=1h") }
            let keys = "select key from gaia.job order by 1"
            #expect(try await ledger.lines(keys) == ["called", "next", "parent", "upstream"])
            for _ in 1...2 { try await passTime(ledger, rules: "test discarded=1h succeeded=1h") }
            #expect(try await ledger.lines(keys).isEmpty)
        }
    }

    @Test("Until a parent ends, its cancelled child and the cancelled job after it stay for its next attempt")
    func cancelledRelatives() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let parent = try await ledger.own("parent", by: ledger.worker())
            try await ledger.pool.script(
                """
                select gaia.enqueue_after('["test/parent"]', 'test.do.v1', '{}', 'next');
                select gaia.fan_out(
                    'test', 'parent', \(parent.token), null, '[{"type": "test.do.v1", "key": "child", "payload": {}}]', '[]', null, null, false);
                select gaia.cancel('test', 'child'), gaia.cancel('test', 'next')
                """)
            let keys = "select key from gaia.job order by 1"
            try await passTime(ledger, rules: "test succeeded=1h")
            #expect(try await ledger.lines(keys) == ["child", "next", "parent"])
            _ = try await ledger.complete("parent", parent, .succeed(output: "1"))
            for _ in 1...2 { try await passTime(ledger, rules: "test succeeded=1h") }
            #expect(try await ledger.lines(keys).isEmpty)
        }
    }

    @Test("A later call of a job without details fails, and an erasure still finds that job")
    func afterwards() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script("select gaia.declare_people('test.do.v1', 'user')")
            let (worker, request) = (try await ledger.worker(), Ledger.request("k", payload: #"{"user":"mina"}"#))
            try await succeed(request, ledger)
            try await ledger.pool.script(#"select fixture.set_errors('[{"message": "mina"}]')"#)
            try await passTime(ledger)
            let caller = ClaimID(Ledger.identity("caller"), token: try await ledger.own("caller", by: worker).token)
            let answer = try await StepStore(ledger.store).write(
                .call(document: #"{"type":"test.do.v1","key":"k","payload":{"user":"mina"}}"#), step: "s", of: caller)
            #expect("\(answer)".contains("retention has removed"))

            #expect(try await ledger.store.beginErasure(of: "mina", patience: .zero) == 0)
            #expect(try await ledger.store.eraseJobs(of: "mina", patience: .zero).erased == 1)
            #expect(try await ledger.lines("select key from fixture.job j where j::text ~ '\\mmina'").isEmpty)
            #expect(try await ledger.claim(request, by: worker).result?.isOutputRemoved == true)
        }
    }

    @Test("A late request to cancel a job is deleted with the job, so the next job with this key runs")
    func lateCancelRequest() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let term = try await ledger.store.beginTerm(name: "d")
            let owned = try await ledger.own("k", by: worker)
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "") == .requested)
            _ = try await ledger.complete("k", owned, .succeed(output: "1"))
            try await ledger.pool.script("select fixture.set_time('job finished', now() - interval '8 days')")
            #expect(try await ledger.store.retainAll(term: term) == 1)
            #expect(try await ledger.claim(Ledger.request("k"), by: worker).word == "claimed")
        }
    }

    @Test("Old workers, waiters and requests to cancel are deleted too")
    func rest() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (old, young) = (try await ledger.worker("old"), try await ledger.worker("young"))
            let term = try await ledger.store.beginTerm(name: "d")
            for worker in [old, young] { try await ledger.store.release(worker) }
            _ = try await ledger.store.cancel(Ledger.identity("never-came"), reason: "")
            try await ledger.pool.script(
                """
                select fixture.set_time('worker gone', now() - interval '8 days', '{old}');
                select fixture.set_time('cancel requested', now() - interval '8 days');
                """)
            let rows = PostgresStatement(
                name: "test-rest",
                sql: "select (select count(*) from gaia.worker) + (select count(*) from gaia.cancellation)")
            try await ledger.store.retainRest(Retention(), term: term - 1)
            #expect(try await ledger.pool.execute(rows).single().get(0, as: Int.self) == 3)
            try await ledger.store.retainRest(Retention(), term: term)
            #expect(try await ledger.pool.execute(rows).single().get(0, as: Int.self) == 1)
            #expect(try await ledger.store.workers().map(\.name) == ["young"])
        }
    }
}
