import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// Each test takes the leader's part itself, so it decides what happens between two reviews.
@Suite("Jobs that wait for other jobs, in the ledger", .timeLimit(.minutes(30)))
struct DependencyTests {
    private static let failure = JobFailure(.permanent, code: "broken", message: "it broke")

    private static func job(_ key: String) -> Job { Ledger.request(key).job }

    private static func enqueueSQL(_ key: String, after: String) -> String {
        #"select gaia.enqueue_after('\#(after)', 'test.do.v1', '{"n": 1}', '\#(key)');"#
    }

    @Test("A job is released when its last upstream job succeeds, whether that finished before or arrives later")
    func release() async throws {
        try await Ledger.with { ledger in
            try await ledger.end("early", .succeed(output: "1"))
            #expect(try await ledger.add("last", after: ["test/early", "test/late"]) == .scheduled)
            #expect(try await ledger.reviewed("last") == "waiting")
            let attempt = try await ledger.own("late", by: ledger.worker())
            #expect(try await ledger.reviewed("last") == "waiting")
            _ = try await ledger.complete("late", attempt, .succeed(output: "2"))
            #expect(try await ledger.reviewed("last") == "due")
            try await ledger.own("last", by: ledger.worker())
        }
    }

    @Test("Neither a repeat of its message, nor 'run now', nor a deposed leader starts a waiting job")
    func repeats() async throws {
        try await Ledger.with { ledger in
            try await ledger.add("b", after: ["test/a"])
            let answer = try await ledger.claim(Ledger.request("b", replyTo: "queue"), by: ledger.worker())
            #expect(answer.word == "parked")
            #expect(try await !ledger.store.runNow(Ledger.identity("b")))
            #expect(try await ledger.reviewed("b") == "waiting")
            #expect(try await ledger.record("b").notBefore == nil)
            try await ledger.end("a", .succeed(output: "1"))
            _ = try await ledger.store.reviewDependencies(after: nil, atMost: 10, term: 0)
            #expect(try await ledger.store.due(atMost: 10).isEmpty)
            #expect(try await ledger.reviewed("b") == "due")
            #expect(try await ledger.waiters("b").count == 1)
        }
    }

    @Test("The same job is a duplicate; a job that does not wait for the named jobs is a conflict")
    func duplicates() async throws {
        try await Ledger.with { ledger in
            try await ledger.add("c", after: ["test/a", "test/b"])
            #expect(try await ledger.add("c", after: ["test/b", "test/a"]) == .duplicate(.scheduled))
            #expect(
                try await ledger.add("c", after: ["test/x"])
                    == .conflict("list in 'after', which does not wait for these jobs"))
            #expect(
                try await ledger.add("c", after: [Upstream("test/a", always: true)])
                    == .conflict("list in 'after', which does not wait for these jobs"))
            try await ledger.add("plain", after: [])
            #expect(
                try await ledger.add("plain", after: ["test/a"])
                    == .conflict("list in 'after', which does not wait for these jobs"))
            try await ledger.pool.script(Self.enqueueSQL("c", after: #"["test/a"]"#))
            let error = await #expect(throws: PostgresError.self) {
                try await ledger.pool.script(Self.enqueueSQL("c", after: #"["test/x"]"#))
            }
            #expect(error?.sqlState == "23505")
            #expect(try await ledger.lines("select upstream_key from gaia.dependency order by 1") == ["a", "b"])
        }
    }

    @Test("An expired job blocks its dependents, and waits for its upstream job again when it is retried")
    func expired() async throws {
        try await Ledger.with { ledger in
            let attempt = try await ledger.own("a", by: ledger.worker())
            try await ledger.add("b", after: ["test/a"])
            try await ledger.add("c", after: ["test/b"])
            try await ledger.pool.script(
                "select fixture.expire('job expiry', '{b}'); select gaia.expire_jobs(9)")
            #expect(try await ledger.reviewed("b") == "discarded")
            #expect(try await ledger.lines("select state from gaia.dependency order by key") == ["closed", "blocked"])
            _ = try await ledger.store.retry(Ledger.identity("b"))
            #expect(try await ledger.reviewed("b") == "waiting")
            _ = try await ledger.complete("a", attempt, .succeed(output: "1"))
            #expect(try await ledger.reviewed("b") == "due")
            try await ledger.end("b", .succeed(output: "2"))
            #expect(try await ledger.reviewed("c") == "due")
        }
    }

    @Test("A failed or indeterminate upstream job blocks with one event, until it is retried or resolved")
    func blocked() async throws {
        try await Ledger.with { ledger in
            let events = "select data ->> 'upstream' from gaia.outbox where topic = 'job.blocked' and subject = 'c'"
            try await ledger.add("c", after: ["test/a", "test/b"])
            try await ledger.end("a", .discard(Self.failure))
            #expect(try await ledger.reviewed("c") == "waiting")
            try await ledger.end("b", .markIndeterminate(Self.failure))
            #expect(try await ledger.reviewed("c") == "waiting")
            #expect(try await ledger.lines(events) == ["test/a"])
            _ = try await ledger.store.retry(Ledger.identity("a"))
            _ = try await ledger.store.resolve(Ledger.identity("b"), as: .succeeded(output: nil), reason: "")
            #expect(try await ledger.reviewed("c") == "waiting")
            try await ledger.end("a", .discard(Self.failure))
            #expect(try await ledger.reviewed("c") == "waiting")
            #expect(try await ledger.lines(events) == ["test/a", "test/a"])
            _ = try await ledger.store.retry(Ledger.identity("a"))
            try await ledger.end("a", .succeed(output: "1"))
            #expect(try await ledger.reviewed("c") == "due")
        }
    }

    @Test("A retry also reaches a job that the leader cancels at the same time", arguments: [false, true])
    func retryDuringCancellation(isRetryFirst: Bool) async throws {
        try await Ledger.with { ledger in
            try await ledger.add("a", after: [])
            try await ledger.add("b", after: ["test/a"])
            _ = try await ledger.store.cancel(Ledger.identity("a"), reason: "a mistake")
            let retry = "select gaia.retry('test', 'a')"
            let cancel = "select gaia.settle_dependencies('test', 'b', '{test}', '{a}', 10)"
            try await ledger.pool.overlap(isRetryFirst ? retry : cancel) {
                try await ledger.pool.script(isRetryFirst ? cancel : retry)
            }
            #expect(try await ledger.reviewed("b") == "waiting")
        }
    }

    @Test("An upstream job that is cancelled, dropped or absent for a week cancels a chain; 'always' accepts any end")
    func cancelled() async throws {
        try await Ledger.with { ledger in
            let causes = ["cancelled", "dropped", "resolved", "absent"]
            for cause in causes {
                try await ledger.add("1-\(cause)", after: ["test/\(cause)"])
                try await ledger.add("0-\(cause)", after: ["test/1-\(cause)"])
            }
            let ends = ["0-absent", "cancelled", "dropped", "resolved"].map { Upstream("test/\($0)", always: true) }
            try await ledger.add("callback", after: ends)
            try await ledger.add("cancelled", after: [])
            try await ledger.end("dropped", .discard(Self.failure))
            try await ledger.end("resolved", .markIndeterminate(Self.failure))
            try await ledger.pool.script("select fixture.set_time('dependency added', now() - interval '167 hours')")
            for cause in causes { #expect(try await ledger.reviewed("1-\(cause)") == "waiting") }

            _ = try await ledger.store.cancel(Ledger.identity("cancelled"), reason: "no")
            _ = try await ledger.store.dropDiscarded([Ledger.identity("dropped")])
            _ = try await ledger.store.resolve(Ledger.identity("resolved"), as: .discarded, reason: "")
            try await ledger.pool.script("select fixture.set_time('dependency added', now() - interval '169 hours')")
            for cause in causes {
                #expect(try await ledger.reviewed("0-\(cause)") == "cancelled")
                #expect(try await ledger.record("1-\(cause)").errors.contains("it waited for test/\(cause)"))
                #expect(try await ledger.scheduledJob("0-\(cause)")?.reason == "answer")
            }
            #expect(try await ledger.reviewed("callback") == "due")
            let unsettled = try await ledger.pool.execute(
                PostgresStatement(
                    name: "test-open-dependencies",
                    sql: "select from gaia.dependency where state in ('waiting', 'blocked') or progress = 'busy'"))
            #expect(unsettled.isEmpty)
        }
    }

    @Test(
        "A dead-lettered upstream job counts as failed, whether it is named before or after that, until the ledger has it"
    )
    func deadLettered() async throws {
        try await Ledger.with { ledger in
            let bad = [Ledger.identity("bad")]
            try await ledger.add("early", after: ["test/bad"])
            try await ledger.store.noteDeadLetters(.added, of: bad + bad)
            try await ledger.add("late", after: ["test/bad"])
            try await ledger.add("callback", after: [Upstream("test/bad", always: true)])
            #expect(try await ledger.reviewed("callback") == "due")
            for key in ["early", "late"] { #expect(try await ledger.record(key).wait == "blocked") }
            let context = ledger.context("callback", try await ledger.own("callback", by: ledger.worker()))
            #expect(try await context.upstream("test/bad").state == .discarded)

            // The copy is dead-lettered before the retry has noted its success.
            let begin = try await ledger.store.now()
            try await ledger.store.noteDeadLetters(.added, of: bad)
            try await ledger.store.noteDeadLetters(.retried(since: begin), of: bad)
            #expect(try await context.upstream("test/bad").state == .discarded)

            try await ledger.store.noteDeadLetters(.retried(since: ledger.store.now()), of: bad)
            try await ledger.add("second callback", after: [Upstream("test/bad", always: true)])
            #expect(try await ledger.reviewed("second callback") == "waiting")
            #expect(try await ledger.record("early").wait == "waiting")

            try await ledger.store.noteDeadLetters(.added, of: bad)
            let attempt = try await ledger.own("bad", by: ledger.worker())
            #expect(try await ledger.reviewed("second callback") == "waiting")
            _ = try await ledger.complete("bad", attempt, .succeed(output: "1"))
            for key in ["early", "late", "second callback"] { #expect(try await ledger.reviewed(key) == "due") }
        }
    }

    @Test("Dropping a dead-lettered message cancels the jobs that need it then, but not later ones")
    func droppedMessage() async throws {
        try await Ledger.with { ledger in
            let bad = [Ledger.identity("bad")]
            try await ledger.store.noteDeadLetters(.added, of: bad)
            try await ledger.add("blocked", after: ["test/bad"])
            #expect(try await ledger.reviewed("blocked") == "waiting")
            try await ledger.add("unseen", after: ["test/bad"])
            try await ledger.add("callback", after: [Upstream("test/bad", always: true)])
            try await ledger.add("further", after: ["test/blocked", "test/unseen"])
            #expect(try await ledger.store.countDependents(of: bad) == 3)
            try await ledger.store.noteDeadLetters(.dropped, of: bad)
            try await ledger.add("later", after: ["test/bad"])
            for key in ["blocked", "unseen"] { #expect(try await ledger.reviewed(key) == "cancelled") }
            #expect(try await ledger.reviewed("callback") == "due")
            #expect(try await ledger.record("later").wait == "waiting")

            // The broker has dead-lettered the first message, so it has no note. The second one is no longer in gaia.dead.
            for key in ["expired", "purged"] { try await ledger.add("after \(key)", after: ["test/\(key)"]) }
            try await ledger.store.noteDeadLetters(.dropped, of: [Ledger.identity("expired")])
            try await ledger.store.noteDeadLetters(.added, of: [Ledger.identity("purged")])
            _ = try await ledger.store.cancel(Ledger.identity("purged"), reason: "no")
            for key in ["expired", "purged"] { #expect(try await ledger.reviewed("after \(key)") == "cancelled") }
        }
    }

    @Test("Retention keeps a request to cancel a job for as long as the job waits")
    func retentionOfCancellations() async throws {
        try await Ledger.with { ledger in
            for key in ["b", "absent"] {
                _ = try await ledger.store.cancel(Ledger.identity(key), reason: "no")
            }
            try await ledger.add("b", after: ["test/a"])
            try await ledger.pool.script("select fixture.set_time('cancel requested', now() - interval '8 days')")
            try await ledger.store.retainRest(Retention(), term: ledger.store.beginTerm(name: "d"))
            #expect(try await ledger.lines("select key from gaia.cancellation") == ["b"])
        }
    }

    @Test("Retention keeps the note of a dead letter while a job needs it, but not longer than a job with its key")
    func retentionOfDeadLetters() async throws {
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.store.noteDeadLetters(
                .added, of: ["needed", "old", "new", "replaced"].map { Ledger.identity($0) })
            try await ledger.add("b", after: ["test/needed"])
            try await ledger.end("replaced", .succeed(output: "1"))
            try await ledger.pool.script(
                """
                select fixture.set_time('dead letter listed', now() - interval '8 days', '{needed,old}');
                select fixture.age('job finished', '8 days'); select fixture.lose_scheduled_rows()
                """)
            _ = try await ledger.store.retainAll(term: term)
            try await ledger.store.retainRest(Retention(), term: term)
            #expect(try await ledger.lines("select key from gaia.dead_letter order by 1") == ["needed", "new"])
        }
    }

    @Test(
        "A retried job gets its own time to the deadline again, without the time that it waited",
        arguments: [false, true])
    func deadlineOfRetry(isIndeterminate: Bool) async throws {
        try await Ledger.with { ledger in
            var request = Ledger.request("b").job
            request.deadline = .seconds(3_600)
            _ = try await ledger.store.schedule([
                JobDocument(job: request, payload: Ledger.request("b").payload, delay: .zero, after: ["test/a"])
            ])
            try await ledger.pool.script("select fixture.set_time('job created', now() - interval '3 days')")
            try await ledger.end("a", .succeed(output: "1"))
            #expect(try await ledger.reviewed("b") == "due")
            try await ledger.end("b", isIndeterminate ? .markIndeterminate(Self.failure) : .discard(Self.failure))
            _ = try await ledger.store.retry(Ledger.identity("b"))
            #expect(try await ledger.record("b").deadlineAt == nil)
            #expect(try await ledger.own("b", by: ledger.worker()).remaining == .seconds(3_600))
        }
    }

    @Test("A release does not start the deadline, and a delay still holds")
    func times() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script(
                """
                select gaia.enqueue_after('["test/a"]', 'test.do.v1', '{}', 'now', deadline => '1 hour');
                select gaia.enqueue_after('["test/a"]', 'test.do.v1', '{}', 'later', '5 hours', deadline => '1 hour');
                """)
            try await ledger.end("a", .succeed(output: "1"))
            #expect(try await ledger.reviewed("now") == "due")
            let times = try await ledger.lines(
                """
                select concat_ws(' ', j.key, j.deadline, j.deadline_at, j.not_before > a.finished_at,
                    j.not_before = j.created_at + interval '5 hours', s.due_at = j.not_before)
                from fixture.job j join gaia.scheduled_job s using (key), gaia.job a where a.key = 'a' order by 1
                """)
            #expect(times == ["later 01:00:00 t t t", "now 01:00:00 t f t"])
        }
    }

    @Test(
        "Retention keeps an upstream job while its downstream job can still run, and deletes dependencies with their job"
    )
    func retention() async throws {
        try await Ledger.with { ledger in
            func kept() async throws -> [String] {
                try await ledger.pool.script(
                    "select fixture.age('job finished', '8 days'); select fixture.lose_scheduled_rows()")
                _ = try await ledger.store.retainAll(term: ledger.store.beginTerm(name: "d"))
                return try await ledger.lines("select key from gaia.job order by 1")
            }
            try await ledger.add("b", after: ["test/a"])
            for key in ["a", "other"] { try await ledger.end(key, .succeed(output: "1")) }
            #expect(try await kept() == ["a", "b"])
            #expect(try await ledger.reviewed("b") == "due")
            try await ledger.end("b", .discard(Self.failure))
            #expect(try await kept() == ["a", "b"])
            _ = try await ledger.store.retry(Ledger.identity("b"))
            try await ledger.end("b", .succeed(output: "1"))
            #expect(try await kept() == [])
            #expect(try await ledger.lines("select key from gaia.dependency") == [])
        }
    }

    @Test("A job that would close a cycle is refused, and leaves nothing behind", arguments: [1, 2, 100])
    func cycle(length: Int) async throws {
        try await Ledger.with { ledger in
            let ring = (0..<length).map {
                JobDocument(
                    job: Self.job("k\($0)"), payload: #"{"n":1}"#, delay: .zero, after: ["test/k\(($0 + 1) % length)"])
            }
            let answers = try await ledger.store.schedule(ring)
            #expect(answers == Array(repeating: .upstreamNotAdded, count: length - 1) + [.cycle])
            #expect(try await ledger.lines("select key from gaia.job") == [])
            #expect(try await ledger.store.schedule(Array(ring.dropLast())).allSatisfy { $0 == .scheduled })
            let error = await #expect(throws: PostgresError.self) {
                try await ledger.pool.script(Self.enqueueSQL("k\(length - 1)", after: #"["test/k0"]"#))
            }
            #expect(error?.message.contains("would wait for itself") == true)
            #expect(try await ledger.lines("select key from gaia.job").count == length - 1)
            #expect(try await ledger.lines("select key from gaia.scheduled_job") == [])
        }
    }

    @Test("The leader cancels a cycle that two transactions made without seeing each other")
    func concurrentCycle() async throws {
        try await Ledger.with { ledger in
            try await ledger.add("c", after: ["test/a"])
            try await ledger.pool.withTransaction { session in
                try await session.script(Self.enqueueSQL("b", after: #"["test/c"]"#))
                #expect(try await ledger.add("a", after: ["test/b"]) == .scheduled)
                #expect(try await ledger.reviewed("a") == "waiting")
            }
            for key in ["a", "b", "c"] { #expect(try await ledger.reviewed(key) == "cancelled") }
            #expect(try await ledger.record("a").errors.contains("a cycle"))
        }
    }

    @Test("SQL refuses a malformed list")
    func malformed() async throws {
        let lists = [
            "{}", #""test/a""#, "[1]", "[null]", #"["a"]"#, #"["test/"]"#, #"["Test/a"]"#, #"["ordered/a"]"#, "[{}]",
            #"[["test/a"]]"#, #"[{"job": "test/a", "always": 1}]"#, #"[{"job": "test/a", "allways": true}]"#,
            #"[{"job": "test/a", "on_failure": 1}]"#, #"[{"job": "test/a", "on_failure": true, "always": true}]"#,
            #"[{"job": "test/a", "on_failure": true}, "test/a"]"#,
        ]
        try await Ledger.with { ledger in
            for after in lists {
                let error = await #expect(throws: PostgresError.self) {
                    try await ledger.pool.script(Self.enqueueSQL("k", after: after))
                }
                #expect(error?.sqlState == "22023" && error?.message.contains("'after'") == true, "\(after)")
                #expect(throws: InvalidJobDocument.self, "\(after)") {
                    try JobDocument(Array(#"{"type": "a.b.v1", "key": "k", "payload": {}, "after": \#(after)}"#.utf8))
                }
            }
        }
    }

    @Test("SQL refuses an upstream job of a subsystem that does not exist")
    func unknownSubsystem() async throws {
        try await Ledger.with { ledger in
            let error = await #expect(throws: PostgresError.self) {
                try await ledger.pool.script(Self.enqueueSQL("k", after: #"["test/a", "cart/1"]"#))
            }
            #expect(error?.sqlState == "22023" && error?.message.contains("'cart'") == true)
        }
    }

    // MARK: Fan-out

    @Test("Only the attempt that owns a job can fan out, and only before a job that waits for it")
    func fanOut() async throws {
        try await Ledger.with { ledger in
            let (first, second) = try await (ledger.worker(), ledger.worker())
            let old = ledger.context("parent", try await ledger.own("parent", by: first))
            func refusal(_ context: JobContext, _ jobs: [Job], after: [Upstream] = []) async -> String? {
                await #expect(throws: (any Error).self) {
                    try await context.enqueue(jobs, after: after, before: "test/report")
                }.map { JobFailure($0).code }
            }
            #expect(await refusal(old, [Self.job("x")]) == "workflow.unavailable")
            try await ledger.add("report", after: ["test/middle"])
            #expect(await refusal(old, [Self.job("x")]) == "workflow.invalid")
            try await ledger.add("middle", after: ["test/parent"])
            #expect(await refusal(old, [Self.job("x")], after: ["test/report"]) == "workflow.invalid")
            try await old.enqueue([Self.job("child-1")], before: "test/report")

            try await ledger.pool.script("select fixture.raise_epoch(1, \(first.worker))")
            #expect(await refusal(old, [Self.job("x")]) == "claim.lost")
            let attempt = try await ledger.own("parent", by: second)
            #expect(await refusal(old, [Self.job("x")]) == "claim.lost")
            let new = ledger.context("parent", attempt)
            let other = Ledger.request("child-1", payload: "{}").job
            #expect(await refusal(new, [Self.job("a"), other]) == "workflow.invalid")
            try await new.enqueue([Self.job("child-1"), Self.job("child-2")], before: "test/report")
            #expect(
                try await ledger.lines("select upstream_key from gaia.dependency where key = 'report' order by 1")
                    == ["child-1", "child-2", "middle"])
            #expect(try await ledger.lines("select key from gaia.job where key in ('a', 'x')") == [])
        }
    }

    @Test("A job can repeat its fan-out after a failover has lost it, if the next job was restored from its message")
    func lostFanOut() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            func arrive(_ key: String, publishedAgo age: Duration) async throws {
                let plain = Ledger.request(key)
                let request = ClaimRequest(
                    job: plain.job, payload: plain.payload, attemptsMax: 5,
                    publishedAt: WallClock.milliseconds - age.milliseconds)
                _ = try await ledger.claim(request, by: worker)
            }
            try await ledger.store.checkTimeline()
            try await ledger.pool.script(
                """
                select fixture.pretend_restore(), fixture.set_time('timeline noticed', now() - interval '1 hour');
                select fixture.set_time('leader renewed', now() - interval '1 hour')
                """)
            try await arrive("report", publishedAgo: .seconds(60))
            try await arrive("plain", publishedAgo: .seconds(7_200))
            let parent = ledger.context("parent", try await ledger.own("parent", by: worker))
            // Before the leader has noticed the failover, and afterwards.
            for _ in 0..<2 {
                try await parent.enqueue([Self.job("report")], after: ["test/parent"])
                try await parent.enqueue([Self.job("child")], before: "test/report")
                await #expect(throws: (any Error).self) {
                    try await parent.enqueue([Self.job("child")], before: "test/plain")
                }
                try await ledger.store.checkTimeline()
            }
            // It ran before the report was released.
            #expect(try await ledger.lines("select key from gaia.job where key = 'child'") == [])
        }
    }

    @Test("A fan-out that commits after its job has ended elsewhere still keeps the next job waiting")
    func slowFanOut() async throws {
        try await Ledger.with { ledger in
            try await ledger.add("report", after: ["test/parent"])
            let attempt = try await ledger.own("parent", by: ledger.worker())
            try await ledger.pool.withTransaction { session in
                try await session.script(
                    """
                    select gaia.fan_out('test', 'parent', \(attempt.token), null,
                        '[{"type": "test.do.v1", "key": "child", "payload": {}}]', '[]', 'test', 'report', false)
                    """)
                _ = try await ledger.complete("parent", attempt, .succeed(output: "1"))
                #expect(try await ledger.reviewed("report") == "waiting")
            }
            #expect(try await ledger.reviewed("report") == "waiting")
            #expect(try await ledger.lines("select upstream_key from gaia.open_dependency") == ["child"])
        }
    }

    // MARK: Cost

    @Test(
        "A release reads a fixed number of rows for each upstream job, and plain jobs write nothing for the leader",
        .long)
    func cost() async throws {
        let count = 3_000
        try await Ledger.with(isAlone: true) { shared in
            var single = shared.configuration
            // Each connection keeps its own plans, and its own statistics until they are flushed.
            single.poolSize = 1
            try await withPool(single) { pool in
                let ledger = Ledger(store: FleetStore(pool: pool), pool: pool, configuration: single)
                func reads(of tables: String) async throws -> Int {
                    _ = try await ledger.lines("select pg_stat_force_next_flush()::text")
                    let sum = try await ledger.lines(
                        """
                        select sum(pg_stat_get_tuples_returned(oid) + pg_stat_get_numscans(oid))::text
                        from pg_class where relnamespace = 'gaia'::regnamespace and relname ~ '^(\(tables))'
                        """)
                    return try #require(Int(sum[0]))
                }
                // The plans are made for empty tables.
                try await pool.script("vacuum analyze")
                try await ledger.add("small", after: ["test/k0"])
                try await ledger.end("k0", .succeed(output: "1"))
                #expect(try await ledger.reviewed("small") == "due")

                try await ledger.add("last", after: (1...count).map { "test/k\($0)" })
                try await pool.script("select fixture.lose_wakes()")
                try await ledger.end("plain", .succeed(output: "1"))
                #expect(try await ledger.lines("select key from gaia.wake") == [])
                let owner = try await ledger.worker()
                _ = try await ledger.store.claim((1...count).map { Ledger.request("k\($0)") }, by: owner)
                _ = try await ledger.store.complete(
                    (1...count).map {
                        Completion(
                            identity: Ledger.identity("k\($0)"), owner: owner, token: 1, attempt: 1,
                            settlement: .succeed(output: "1")
                        )
                    }, worker: "w")

                let start = try await reads(of: "dependency|job")
                // An open transaction keeps the index entries of changed rows, as a backup does.
                try await shared.pool.withTransaction { session in
                    try await session.script("select pg_current_xact_id()")
                    #expect(try await ledger.reviewed("last", page: 50) == "due")
                }
                let read = try await reads(of: "dependency|job") - start
                #expect((count..<count * 40).contains(read))
            }
        }
    }
}

extension Ledger {
    @discardableResult
    fileprivate func add(_ key: String, after: [Upstream]) async throws -> ScheduleAnswer {
        let request = Self.request(key)
        return try await store.schedule([
            JobDocument(job: request.job, payload: request.payload, delay: .zero, after: after)
        ])[0]
    }

    /// Runs a job to this end.
    fileprivate func end(_ key: String, _ settlement: Settlement) async throws {
        _ = try await complete(key, own(key, by: worker()), settlement)
    }

    /// Reviews all dependencies until nothing changes.
    ///
    /// - Returns: `waiting`, `due`, or the state of the job.
    fileprivate func reviewed(_ key: String, page: Int = 3) async throws -> String {
        let term = try await store.beginTerm(name: "d")
        var quietPasses = 0
        // A pass that only checks for cycles reports no change, so one quiet pass is not enough.
        while quietPasses < 2 {
            quietPasses += 1
            var last: Dependency?
            repeat {
                let review = try await store.reviewDependencies(after: last, atMost: page, term: term)
                if review.hasChanged { quietPasses = 0 }
                last = review.last
            } while last != nil
        }
        let job = try #require(try await store.diagnostics(of: Self.identity(key)))
        return job.waitsForJobs ? "waiting" : job.state == .scheduled && job.isDue ? "due" : job.state.rawValue
    }

    func context(_ key: String, _ attempt: Ownership) -> JobContext {
        JobContext(
            type: "test.do.v1", key: key, attempt: attempt.attempt, token: attempt.token, subject: nil,
            traceparent: nil,
            workflows: EnqueuedJobs(LedgerWorkflows(store: store)))
    }
}
