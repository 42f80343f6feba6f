import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Cancels and retries that meet the broker, dead letters and ticks", .timeLimit(.minutes(30)))
struct RunRepairTests {
    private static let stopped = JobFailure(.permanent, code: "cancelled", message: "stop")

    private static func message(_ key: String, run: String? = nil) -> ClaimRequest {
        let job = Job(type: "test.do.v1", key: key, payload: Array("{}".utf8), run: run)
        return ClaimRequest(job: job, payload: "{}", attemptsMax: 5)
    }

    private static func letter(_ key: String, subject: String = "acme", sentAt: Int64? = nil) -> DeadJob {
        DeadJob(
            Ledger.identity(key), type: "test.do.v1", run: "r", subject: subject, reason: "invalid", sentAt: sentAt)
    }

    @Test("A job that a claim cancels while its run is being retried runs again too")
    func cancelledDuringRetry() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (owner, term) = (try await ledger.worker(), try await ledger.store.beginTerm(name: "d"))
            _ = try await ledger.store.cancelRun("r", reason: "stop")
            #expect(try await ledger.claim(Self.message("early", run: "r"), by: owner).word == "ended as cancelled")
            _ = try await ledger.store.cancel(Ledger.identity("decided"), reason: "no")
            let (late, decided) = (Self.message("late", run: "r"), Self.message("decided", run: "r"))
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.retry_run('r')")
                _ = try await ledger.claim(late, by: owner)
                _ = try await ledger.claim(decided, by: owner)
                try await application.script("commit")
            }
            #expect(try await ledger.keysIn("cancelled") == ["decided", "late"])
            #expect(try await ledger.store.run(named: "r")?.summary.counts == ["queued": 2, "cancelled": 1])
            #expect(try await ledger.store.sweepRetriedRun(term: term))
            #expect(try await ledger.keysIn("queued") == ["early", "late"])
            #expect(try await ledger.store.run(named: "r")?.summary.cancellation == nil)

            #expect(try await ledger.store.cancelRun("r", reason: "again").cancelled == 2)
            try await ledger.store.sweepCancelledRun(term: term)
            try await ledger.store.sweepRetriedRun(term: term)
            #expect(try await ledger.keysIn("queued").isEmpty)
        }
    }

    @Test("A dead letter counts in its run, which then has not succeeded")
    func deadLetterInRun() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            let good = try #require(
                try await ledger.claim(Self.message("good", run: "r"), by: ledger.worker()).ownership)
            _ = try await ledger.complete("good", good, .succeed(output: "null"))
            try await store.noteDeadLetters(.added, letters: [Self.letter("bad"), Self.letter("good")])
            let run = try #require(try await store.run(named: "r"))
            #expect(run.summary.counts == ["succeeded": 1, "dead-lettered": 1])
            #expect(run.summary.state == .failed)
            #expect(run.failures.map(\.identity.key) == ["bad"])
            #expect(run.jobs.count == 2)
            #expect(try await store.retryPlan(ofRun: "r").compactMap(\.reason) == ["dead-lettered"])

            #expect(try await store.cancelRun("r", reason: "stop").cancelled == 1)
            #expect(try await store.run(named: "r")?.summary.counts == ["succeeded": 1, "cancelled": 1])
            _ = try await store.retryRun("r")
            try await store.noteDeadLetters(.dropped, letters: [Self.letter("bad")])
            #expect(try await store.run(named: "r")?.summary.counts == ["succeeded": 1, "discarded": 1])
        }
    }

    @Test("A bulk cancel reaches the dead letters that match, also one that the broker has dead-lettered by itself")
    func deadLettersInFilter() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            try await ledger.store.noteDeadLetters(
                .added, letters: [Self.letter("bad"), Self.letter("other", subject: "bo")])
            let id = try await ledger.act(.cancel, on: JobFilter(subject: "acme"))
            #expect(try await ledger.store.bulkAction(id)?.states == ["dead-lettered": 1])
            try await ledger.store.applyBulkCancels(to: [
                Self.letter("expired", sentAt: 1_000), Self.letter("later", sentAt: 4_000_000_000_000),
            ])
            for key in ["bad", "expired", "later", "other"] { _ = try await ledger.claim(Self.message(key), by: owner) }
            #expect(try await ledger.keysIn("cancelled") == ["bad", "expired"])
        }
    }

    @Test("No retry runs an old tick beside the current one", arguments: ["skip", "wait"])
    func overlap(overlap: String) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            func end(_ id: String, as state: String) async throws {
                try await ledger.pool.script(
                    """
                    select fixture.set_errors('[{"kind": "permanent", "code": "broken", "message": "broken"}]', keys),
                        fixture.end_unstaged_jobs('\(state)', keys)
                    from (select array['cron/n/run-\(id)']) selected (keys)
                    """)
            }
            func unfinished() async throws -> [String] {
                try await ledger.lines("select key from gaia.job where finished_at is null")
            }
            try await ledger.pool.script(
                "select fixture.add_schedule('n', '@yearly', now() + '1 day'); select fixture.set_overlap('\(overlap)')"
            )
            for id in ["1", "2", "3", "4"] {
                _ = try await store.runSchedule("n", id: id)
                if id != "4" { try await end(id, as: "discarded") }
            }
            let answer = try await store.retryRun("cron/n/run-1")
            #expect(answer.outcome == .busy && answer.busyJob == Ledger.identity("cron/n/run-4"))
            #expect(try await store.retry(Ledger.identity("cron/n/run-1")) == "overlap")
            let early = try await ledger.counted(.retry, on: JobFilter(state: "discarded"))
            #expect(try await store.bulkAction(early)?.leftAlone == ["overlap": 3])

            try await end("4", as: "succeeded")
            _ = try await ledger.act(.retry, on: JobFilter(state: "discarded"))
            for id in ["1", "2", "3"] {
                _ = try await store.runSchedule("n", id: "5")
                #expect(try await unfinished() == ["cron/n/run-\(id)"])
                try await end(id, as: "succeeded")
                try await ledger.advanceAll()
            }
        }
    }

    @Test("Taking a bulk cancel back runs its jobs again, lifts open requests, and leaves the decisions of others")
    func takeBack() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (store, owner) = (ledger.store, try await ledger.worker())
            let stopping = try #require(try await ledger.claim(Self.message("stopping"), by: owner).ownership)
            try await ledger.pool.script(
                """
                select gaia.enqueue_after('["test/upstream"]', 'test.do.v1', '{}', 'dependent');
                select gaia.enqueue('test.do.v1', '{}', key) from unnest(array['upstream', 'twice']) key
                """)
            try await store.noteDeadLetters(.added, letters: [Self.letter("letter")])
            let cancel = try await ledger.act(.cancel, on: JobFilter(type: "test"))
            _ = try await store.cancel(Ledger.identity("twice"), reason: "the customer left")

            let id = try await store.addTakeBack(of: cancel, by: "ada", within: testTimeout)
            #expect(try await store.startBulkAction(id, by: "ada"))
            try await ledger.advanceAll()
            #expect(try await store.bulkAction(id)?.state == .running)
            #expect(try await store.cancelledJobs(owner).isEmpty)
            // Its worker had already seen the request.
            _ = try await ledger.complete("stopping", stopping, .cancel(Self.stopped))
            try await ledger.advanceAll()

            let action = try #require(try await store.bulkAction(id))
            #expect(action.state == .done && action.changed == 4)
            #expect(action.examples == ["decided": ["test/twice"]])
            #expect(try await ledger.keysIn("cancelled") == ["twice"])
            #expect(try await ledger.claim(Self.message("letter"), by: owner).word == "claimed")
        }
    }

    @Test("A job that has undone a step stays cancelled when the cancel is taken back")
    func undone() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (store, owner) = (ledger.store, try await ledger.worker())
            func write(_ attempt: Ownership, _ arguments: String) async throws {
                try await ledger.pool.script("select gaia.write_step('test', 'k', \(attempt.token), \(arguments))")
            }
            let first = try #require(try await ledger.claim(Self.message("k"), by: owner).ownership)
            try await write(first, #"'record', 'charge', '1', 0, false, '{"undo": "on-cancel"}'"#)
            try await write(first, "'sleep', 'nap', null, 3600000, false")
            _ = try await ledger.complete("k", first, .suspend)
            let cancel = try await ledger.act(.cancel, on: JobFilter(key: "k"))
            try await ledger.followAll()
            let replay = try #require(try await ledger.claim(Self.message("k"), by: owner).ownership)
            try await write(replay, "'record', 'undo:charge', 'null', 0, false")
            _ = try await ledger.complete("k", replay, .cancel(Self.stopped))
            try await ledger.followAll()

            let id = try await store.addTakeBack(of: cancel, by: "ada", within: testTimeout)
            #expect(try await store.bulkAction(id)?.examples == ["undone": ["test/k"]])
            #expect(try await store.bulkAction(id)?.jobs == 0)
        }
    }

    @Test(
        "A job whose replay has begun goes on winding down when the cancel is taken back, because an undo may have run")
    func interruptedUndo() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["k", "l"] {
                try await f.begin(key)
                try await f.charge(key, "charge")
                try await f.write(key, "sleep", "nap", "waiting")
                try await f.end(key, "waiting")
            }
            let cancel = try await f.ledger.act(.cancel, on: JobFilter(type: "test"))
            try await f.ledger.followAll()
            try await f.start("k")
            try await f.throwError("k", "retrying", "timeout")
            let id = try await f.ledger.store.addTakeBack(of: cancel, by: "ada", within: testTimeout)
            #expect(try await f.ledger.store.startBulkAction(id, by: "ada"))
            try await f.ledger.advanceAll()
            try await f.expect("select key from fixture.job where ends_as is not null", is: ["k"])
            try await f.undo("k", "charge")
            try await f.ledger.advanceAll()
            #expect(try await f.ledger.store.bulkAction(id)?.examples == ["undone": ["test/k"]])
            try await f.expect("k cancelled 1, l ready 1")
        }
    }

    @Test("A caller that stops its child asks again when a bulk cancel of that child is taken back")
    func childTakenBack() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("p")
            try await f.wait("p", for: "c")
            try await f.start("c")
            let cancel = try await f.ledger.act(.cancel, on: JobFilter(key: "c"))
            try await f.sql("select gaia.cancel('test', 'p')")
            let id = try await f.ledger.store.addTakeBack(of: cancel, by: "ada", within: testTimeout)
            #expect(try await f.ledger.store.startBulkAction(id, by: "ada"))
            try await f.ledger.advanceAll()
            try await f.write("c", "sleep", "nap", "waiting")
            try await f.end("c", "waiting")
            try await f.expect("c cancelled 2, p cancelled 1")
        }
    }

    @Test("A woken job is due and keeps its wait, and a bulk retry takes it when a deploy has stopped it")
    func wake() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            var attempts: [String: Ownership] = [:]
            for key in ["a", "b", "unsafe"] {
                let attempt = try #require(try await ledger.claim(Self.message(key), by: owner).ownership)
                attempts[key] = attempt
                if key == "unsafe" { continue }
                try await ledger.pool.script(
                    "select gaia.write_step('test', '\(key)', \(attempt.token), 'sleep', 'nap', null, 3600000, false)")
                _ = try await ledger.complete(key, attempt, .suspend)
            }
            #expect(try await ledger.store.wakeNow(Ledger.identity("a")))
            #expect(try await !ledger.store.wakeNow(Ledger.identity("unsafe")))
            let id = try await ledger.act(.wake, on: JobFilter(type: "test"))
            #expect(try await ledger.store.bulkAction(id)?.leftAlone == ["no-step": 1])
            #expect(
                try await ledger.lines("select key from gaia.job where not_before <= now() order by 1") == ["a", "b"])
            #expect(
                try await ledger.lines("select state::text from gaia.step where until > now()") == [
                    "waiting", "waiting",
                ])

            let replay = try #require(try await ledger.claim(Self.message("a"), by: owner).ownership)
            let skipped = JobFailure(.unsafe, code: "step.skipped", message: "skipped")
            _ = try await ledger.complete("a", replay, .markIndeterminate(skipped))
            let other = try #require(attempts["unsafe"])
            _ = try await ledger.complete("unsafe", other, .markIndeterminate(Self.stopped))
            _ = try await ledger.act(.retry, on: JobFilter(type: "test"))
            #expect(try await ledger.keysIn("indeterminate") == ["unsafe"])
        }
    }

    @Test("A take-back lets a job go on whose child and grandchild were about to wind down, and undoes nothing")
    func childrenWindingDown() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("p")
            for (key, child) in [("p", "c"), ("c", "gc")] {
                try await f.start(key)
                try await f.charge(key, "charge")
                try await f.callChild(key, child)
                try await f.end(key, "waiting")
            }
            try await f.start("gc")
            try await f.charge("gc", "charge")
            try await f.write("gc", "sleep", "nap", "waiting")
            try await f.end("gc", "waiting")
            let cancel = try await f.ledger.act(.cancel, on: JobFilter(key: "p"))
            try await f.sql("select")
            try await f.state("gc", "due to cancelled")
            let id = try await f.ledger.store.addTakeBack(of: cancel, by: "ada", within: testTimeout)
            #expect(try await f.ledger.store.startBulkAction(id, by: "ada"))
            try await f.ledger.advanceAll()
            try await f.sql("select")
            for key in ["p", "c", "gc"] { try await f.state(key, "due") }
            try await f.start("p")
            try await f.callChild("p", "c")
            try await f.end("p", "waiting")
            try await f.steps("p", "charge succeeded!, c waiting!")
            try await f.state("c", "due")
        }
    }

    @Test("A retry of a run leaves a job with an undecodable signal alone, until a worker has started since")
    func undecodableSignal() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("k", run: "r")
            try await f.start("k")
            try await f.answer("gaia.signal('test/k', 'ok', '1')", "sent")
            try await f.write("k", "signal", "ok", "succeeded", "ok")
            try await f.throwError("k", "discarded", "step.undecodable", "ok")
            try await f.answer(
                "select action || ' ' || reason from gaia.retry_run_plan('r')", "leave undecodable-signal")
            try await f.answer("select (gaia.retry_objection(job, false)).reason from gaia.job", "undecodable-signal")
            try await f.answer("select retried from gaia.retry_run('r')", "0")
            try await f.script("select fixture.add_worker('deployed', '{test}')")
            try await f.answer("select retried from gaia.retry_run('r')", "1")
        }
    }

    @Test("A letter that the leader finds counts in its run once, and keeps nothing of an erased person")
    func foundLetters() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script("select fixture.list_as_erased('bo')")
            let letters = [Self.letter("expired"), Self.letter("erased", subject: "bo")]
            #expect(try await ledger.store.noteFoundLetters(letters) == 2)
            #expect(try await ledger.store.noteFoundLetters(letters) == 0)
            #expect(
                try await ledger.lines("select concat_ws(' ', key, run, subject) from gaia.dead_letter order by key")
                    == ["erased", "expired r acme"])
        }
    }
}

extension Ledger {
    fileprivate func keysIn(_ state: String) async throws -> [String] {
        try await lines("select key from gaia.job where state = '\(state)' order by key")
    }

    fileprivate func counted(_ verb: BulkAction.Verb, on filter: JobFilter) async throws -> String {
        let id = try await store.addBulkAction(verb, on: filter, by: "ada", within: .zero)
        try await pool.script("select fixture.pretend_queues_read()")
        try await store.countBulkAction(id, within: testTimeout)
        return id
    }

    /// Counts an action, starts it, and lets a leader do all that it can.
    fileprivate func act(_ verb: BulkAction.Verb, on filter: JobFilter) async throws -> String {
        let id = try await counted(verb, on: filter)
        #expect(try await store.startBulkAction(id, by: "ada"))
        try await advanceAll()
        return id
    }

    fileprivate func advanceAll() async throws {
        let term = try await store.beginTerm(name: "d")
        while try await store.advanceBulkActions(term: term).hasMore {}
    }

    fileprivate func followAll() async throws {
        let term = try await store.beginTerm(name: "d")
        while try await store.followWakes(atMost: 100, term: term).followed > 0 {}
    }
}
