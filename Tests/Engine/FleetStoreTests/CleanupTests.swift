import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// These tests follow only `gaia.wake`, unless they say otherwise. So they also show that no job waits for the leader's pass.
@Suite("Clean-up jobs, in the ledger", .timeLimit(.minutes(30)))
struct CleanupTests {
    private static let failure = Settlement.discard(JobFailure(.permanent, code: "broken", message: "it broke"))
    private static let success = Settlement.succeed(output: "1")

    /// The first example of docs/how-to/workflows.md, with one more job between `report` and `tidy`.
    private static func example(_ ledger: Ledger) async throws {
        try await ledger.send("report", after: ["test/a", "test/b"])
        try await ledger.send("mail", after: ["test/report"])
        try await ledger.send("tidy", after: [Upstream("test/mail", always: true)])
    }

    @Test("A clean-up job runs behind blocked jobs, but only when nothing else runs; it reads what has failed")
    func blocked() async throws {
        try await Ledger.with { ledger in
            try await Self.example(ledger)
            try await ledger.run("a", to: Self.failure)
            #expect(try await ledger.woken("report", "mail", "tidy") == ["blocked", "blocked", "waiting"])
            #expect(try await ledger.lines("select subject from gaia.outbox where topic = 'job.blocked'") == ["report"])
            try await ledger.run("b", to: .snooze(delay: .zero))
            #expect(try await ledger.woken("tidy") == ["waiting"])
            try await ledger.run("b", to: Self.success)
            #expect(try await ledger.woken("tidy") == ["scheduled"])
            #expect(try await ledger.lines("select key from fixture.job where is_cleanup") == ["tidy"])

            let context = ledger.context("tidy", try await ledger.own("tidy", by: ledger.worker()))
            let failures = try await context.upstreamFailures()
            #expect(failures.map(\.job.key) == ["a"] && failures.first?.error?.message == "it broke")
            #expect(try await context.upstream("test/mail").state == .scheduled)

            _ = try await ledger.store.retry(Ledger.identity("a"))
            #expect(try await ledger.woken("report", "mail", "tidy") == ["waiting", "waiting", "running"])
        }
    }

    @Test("A clean-up job waits through cancelled jobs for a handler that still runs", arguments: [false, true])
    func cancelled(isAddedLater: Bool) async throws {
        try await Ledger.with { ledger in
            let tidy = [Upstream("test/report", always: true)]
            try await ledger.send("a", after: [])
            try await ledger.send("report", after: ["test/a", "test/b"])
            if !isAddedLater { try await ledger.send("tidy", after: tidy) }
            let attempt = try await ledger.own("b", by: ledger.worker())
            for key in ["a", "b"] { _ = try await ledger.store.cancel(Ledger.identity(key), reason: "no") }
            #expect(try await ledger.woken("report") == ["cancelled"])
            if isAddedLater { try await ledger.send("tidy", after: tidy) }
            #expect(try await ledger.woken("tidy") == ["waiting"])
            _ = try await ledger.complete("b", attempt, Self.success)
            #expect(try await ledger.woken("tidy") == ["scheduled"])
        }
    }

    @Test("A released clean-up job that has not started waits again after a retry")
    func retryAfterRelease() async throws {
        try await Ledger.with { ledger in
            try await Self.example(ledger)
            try await ledger.run("a", to: Self.failure)
            try await ledger.run("b", to: Self.success)
            #expect(try await ledger.woken("tidy") == ["scheduled"])
            _ = try await ledger.store.retry(Ledger.identity("a"))
            #expect(try await ledger.woken("tidy") == ["waiting"])
            #expect(try await ledger.claim(Ledger.request("tidy"), by: ledger.worker()).word == "parked")
            for key in ["a", "report", "mail"] {
                #expect(try await ledger.woken("tidy") == ["waiting"])
                try await ledger.run(key, to: Self.success)
            }
            #expect(try await ledger.woken("tidy") == ["scheduled"])
        }
    }

    @Test("A clean-up job that is paused in the backlog, and waits again after a retry, is due when it is released")
    func pausedAfterRelease() async throws {
        try await Ledger.with { ledger in
            try await ledger.send("tidy", after: [Upstream("test/a", always: true)])
            try await ledger.run("a", to: Self.failure)
            #expect(try await ledger.woken("tidy") == ["scheduled"])
            let worker = try await ledger.worker("tidying")
            #expect(try await ledger.store.store([Ledger.request("tidy")], by: worker).map(\.word) == ["parked"])
            _ = try await ledger.store.retry(Ledger.identity("a"))
            #expect(try await ledger.woken("tidy") == ["waiting"])
            try await ledger.run("a", to: Self.success)
            #expect(try await ledger.woken("tidy") == ["scheduled"])
            _ = try await ledger.store.pick(Pick(subsystem: "test", types: nil, owner: worker, id: "p", wanted: 1))
            try await ledger.own("tidy", by: worker)
        }
    }

    @Test("A job is released if it is stored while the leader follows an old wake-up for its key")
    func storedDuringWake() async throws {
        try await Ledger.with { ledger in
            try await ledger.run("a", to: Self.success)
            // As after a request that has added the job and withdrawn it.
            try await ledger.pool.script("select gaia.wake_dependencies('test', 'b', '{test}', '{a}')")
            // The lock stops the leader after it has found no job.
            let storing = """
                lock gaia.dependency; select gaia.enqueue_after('["test/a"]', 'test.do.v1', '{}', 'b')
                """
            #expect(try await ledger.pool.overlap(storing) { try await ledger.woken("b") } == ["scheduled"])
        }
    }

    @Test("A dependency that was met does not start a clean-up job early, even if the leader has not heard of a retry")
    func unnoticedRetry() async throws {
        try await Ledger.with { ledger in
            try await ledger.send("report", after: ["test/a"])
            try await ledger.send("tidy", after: ["report", "b"].map { Upstream("test/\($0)", always: true) })
            try await ledger.run("a", to: Self.failure)
            #expect(try await ledger.woken("report") == ["blocked"])
            _ = try await ledger.store.retry(Ledger.identity("a"))
            try await ledger.pool.script("select fixture.lose_wakes()")
            try await ledger.run("b", to: Self.success)
            #expect(try await ledger.woken("report", "tidy") == ["waiting", "waiting"])
            try await ledger.run("a", to: Self.failure)
            #expect(try await ledger.woken("tidy") == ["scheduled"])
        }
    }

    @Test(
        "A job with on_failure runs after a failure; otherwise it is not needed, and a clean-up job after it still runs",
        arguments: [false, true])
    func onFailure(fails: Bool) async throws {
        try await Ledger.with { ledger in
            try await ledger.send("alarm", after: ["a", "b"].map { Upstream("test/\($0)", onFailure: true) })
            try await ledger.send("call", after: ["test/alarm"])
            try await ledger.send("escalate", after: [Upstream("test/call", onFailure: true)])
            try await ledger.send("tidy", after: [Upstream("test/escalate", always: true)])
            #expect(
                try await ledger.send("alarm", after: [Upstream("test/a", always: true)])
                    == .conflict("list in 'after', which does not wait for these jobs"))
            try await ledger.run("a", to: fails ? Self.failure : Self.success)
            #expect(try await ledger.woken("alarm") == ["waiting"])
            try await ledger.run("b", to: Self.success)
            for key in fails ? ["alarm", "call"] : [] {
                #expect(try await ledger.woken(key, "tidy") == ["scheduled", "waiting"])
                try await ledger.run(key, to: Self.success)
            }
            #expect(try await ledger.woken("tidy") == ["scheduled"])
            let skipped = try await ledger.lines(
                "select key from gaia.job where gaia.is_not_needed(state, errors) order by 1")
            #expect(skipped == (fails ? ["escalate"] : ["alarm", "call", "escalate"]))
            let context = ledger.context("tidy", try await ledger.own("tidy", by: ledger.worker()))
            #expect(try await context.upstreamFailures().map(\.job.key) == (fails ? ["a"] : []))
        }
    }

    @Test(
        "A clean-up job waits for the child of a cancelled caller, but not for an indeterminate child",
        arguments: [false, true])
    func call(isCancelled: Bool) async throws {
        try await Ledger.with { ledger in
            try await ledger.send("report", after: ["test/caller"])
            try await ledger.send("tidy", after: [Upstream("test/report", always: true)])
            try await ledger.send("child", after: [])
            let attempt = try await ledger.own("caller", by: ledger.worker())
            // The child needs another payload than its caller.
            try await ledger.pool.script(
                """
                select fixture.set_payload('{}', '{caller}');
                select gaia.write_step('test', 'caller', \(attempt.token), 'call', 'it',
                    '{"type": "test.do.v1", "key": "child", "payload": {"n": 1}}', null, false)
                """)
            _ = try await ledger.complete("caller", attempt, .suspend)
            if isCancelled {
                // The child was sent by somebody else, so it is not cancelled, and the caller does not wait for it.
                _ = try await ledger.store.cancel(Ledger.identity("caller"), reason: "no")
            }
            #expect(try await ledger.woken("tidy") == ["waiting"])
            try await ledger.run(
                "child", to: .markIndeterminate(JobFailure(.unsafe, code: "unsure", message: "unsure")))
            #expect(try await ledger.woken("report", "tidy") == [isCancelled ? "cancelled" : "blocked", "scheduled"])
            try await ledger.pool.script("select gaia.resolve('test', 'child', 'succeeded')")
            #expect(try await ledger.woken("tidy") == [isCancelled ? "scheduled" : "waiting"])
        }
    }

    @Test("The week of an absent job counts from the tick that its key names; then a clean-up job runs without it")
    func farTick() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script(
                """
                select fixture.add_schedule('year', '0 0 1 1 *', '2999-01-01 00:00Z')
                """)
            let ticks = [
                "future": "year/2999-01", "past": "year/2001-01", "unknown": "other/2999-01", "wrong": "year/2999-13",
            ]
            for (key, tick) in ticks { try await ledger.send(key, after: ["test/cron/\(tick)-01T00:00Z"]) }
            try await ledger.send("tidy", after: [Upstream("test/missing", always: true)])
            try await ledger.pool.script("select fixture.set_time('dependency added', now() - interval '8 days')")
            #expect(
                try await ledger.woken("future", "past", "unknown", "wrong", "tidy")
                    == ["waiting", "cancelled", "cancelled", "cancelled", "scheduled"])
        }
    }

    @Test("The week of an absent job does not end while the job can still be in a long queue")
    func longQueue() async throws {
        try await Ledger.with { ledger in
            try await ledger.send("k", after: ["test/slow"])
            try await ledger.pool.script(
                """
                select fixture.set_time('dependency added', now() - interval '8 days');
                insert into gaia.queue_wait (subsystem, since, messages, held) values ('test', now() - interval '8 days', 1, 0)
                """)
            #expect(try await ledger.woken("k") == ["waiting"])
            // The queue has only messages that were sent after that week.
            try await ledger.pool.script(
                "select fixture.set_time('queue wait began', now()); select gaia.wake_dependents('test', 'slow')")
            #expect(try await ledger.woken("k") == ["cancelled"])
        }
    }

    @Test("Neither a locked job nor one that causes an error holds up the others, and a deposed leader follows nothing")
    func obstacles() async throws {
        try await Ledger.with { ledger in
            for key in ["bad", "locked", "good"] { try await ledger.send(key, after: ["test/a"]) }
            // The leader begins to watch the upstream job, so that its end wakes all three at once.
            #expect(try await ledger.woken("good") == ["waiting"])
            try await ledger.run("a", to: Self.success)
            try await ledger.pool.script("alter table gaia.scheduled_job add constraint no_bad check (key <> 'bad')")
            let term = try await ledger.store.beginTerm(name: "d")
            #expect(try await ledger.store.followWakes(atMost: 50, term: term - 1).followed == 0)
            try await ledger.pool.withTransaction { session in
                try await session.script("select from gaia.job where key = 'locked' for update")
                let round = try await ledger.store.followWakes(atMost: 50, term: term)
                #expect(round.hasMore && round.failure?.contains("test/bad") == true)
                #expect(try await ledger.lines("select key from gaia.scheduled_job") == ["good"])
            }
            try await ledger.pool.script("alter table gaia.scheduled_job drop constraint no_bad")
            #expect(try await ledger.woken("bad", "locked") == ["scheduled", "scheduled"])
        }
    }
}

extension Ledger {
    @discardableResult
    fileprivate func send(_ key: String, after: [Upstream]) async throws -> ScheduleAnswer {
        let request = Self.request(key)
        return try await store.schedule([
            JobDocument(job: request.job, payload: request.payload, delay: .zero, after: after)
        ])[0]
    }

    fileprivate func run(_ key: String, to settlement: Settlement) async throws {
        _ = try await complete(key, own(key, by: worker()), settlement)
    }

    /// Follows `gaia.wake` until it is empty.
    ///
    /// - Returns: for each job, what it waits for, or else its state.
    fileprivate func woken(_ keys: String...) async throws -> [String] {
        let term = try await store.beginTerm(name: "d")
        var hasMore = true
        while hasMore {
            let round = try await store.followWakes(atMost: 3, term: term)
            try #require(round.failure == nil)
            hasMore = round.hasMore
        }
        var words: [String] = []
        for key in keys {
            words += try await lines(
                "select coalesce(gaia.wait_of(subsystem, key, waits_for), state) from gaia.job where key = '\(key)'")
        }
        return words
    }
}
