import PostgresClient
import Testing

@Suite("Rules of steps, calls and retries that only rare situations show", .timeLimit(.minutes(30)))
struct StepEdgeCaseTests {
    @Test("The leader's sweep of a cancelled run counts the jobs that it has cancelled")
    func sweepCounts() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script("select gaia.cancel_run('r')")
            try await f.script("select gaia.enqueue('test.do.v1', '{}', 'late', '1 day', run => 'r')")
            try await f.state("late", "scheduled")
            try await f.answer(
                "select cancelled from gaia.run_cancellation request, gaia.sweep_run(request, false)", "1")
            try await f.state("late", "cancelled cancelled")
        }
    }

    @Test("A cancel does not revive a job that an operator has ended without its undos")
    func cancelAfterDecision() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.run("k", "cancelled")
            try await f.state("k", "indeterminate to cancelled undo.missed")
            try await f.answer("gaia.resolve('test', 'k', 'discarded')", "resolved")
            try await f.answer("gaia.cancel('test', 'k')", "finished")
            try await f.state("k", "discarded resolved")
        }
    }

    @Test("A job in JSON is enqueued only if the ledger knows all its members")
    func jobAsJSON() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.answer(#"gaia.enqueue_json('{"type":"test.do.v1","key":"k","payload":{}}')"#, "scheduled")
            try await f.state("k", "due")
            let error = await #expect(throws: PostgresError.self) {
                try await f.script(
                    #"select gaia.enqueue_json('{"type":"test.do.v1","key":"x","payload":{},"delay":5}')"#)
            }
            #expect(error?.message.contains("the member delay") == true)
        }
    }

    @Test("The cancel of a large run hands over a shared child at once, before the sweep reaches it")
    func sharedChildOfLargeRun() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("a", run: "r")
            try await f.send("b", run: "s")
            // These older jobs fill the first page of the sweep.
            try await f.script(
                "select gaia.enqueue('test.do.v1', '{}', 'k' || n, '1 day', run => 'r') from generate_series(1, 1000) n"
            )
            try await f.wait("a", for: "shared")
            try await f.wait("b", for: "shared")
            try await f.answer("select run from fixture.job where key = 'shared'", "r")
            try await f.answer("select is_complete from gaia.cancel_run('r')", "false")
            try await f.answer("select run from fixture.job where key = 'shared'", "s")
            try await f.run("shared", "succeeded")
            try await f.state("b", "due")
        }
    }

    @Test("A call that has succeeded and names its child's key can be repeated only after its undo")
    func repeatOfKeyedCall() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.end("k", "waiting")
            try await f.run("hotel", "succeeded")
            try await f.run("k", "discarded")
            let error = await #expect(throws: PostgresError.self) {
                try await f.script("select gaia.retry('test', 'k', repeat => '{hotel}')")
            }
            #expect(error?.message.contains("calls test/hotel by its key") == true)
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.undo("k", "hotel")
            try await f.answer("gaia.retry('test', 'k', repeat => '{hotel}')", "retried")
        }
    }

    @Test("A refusal gives a corrected job a new key only if the job has not run since")
    func outdatedRefusal() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["idle", "ran"] {
                try await f.begin(key)
                try await f.end(key, "discarded")
                try await f.answer("gaia.retry('test', '\(key)')", "retried")
            }
            try await f.start("ran")
            try await f.write("ran", "sleep", "nap", "waiting")
            try await f.end("ran", "waiting")
            for key in ["idle", "ran"] {
                try await f.answer("gaia.cancel('test', '\(key)')", "cancelled")
                try await f.correct(key, n: 2)
            }
            try await f.revised("idle", "job")
            try await f.revised("ran", "")
        }
    }

    @Test("When a shared child moves to another run, its jobs that have succeeded stay where they are")
    func succeededMemberStays() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("a", run: "r")
            try await f.send("b", run: "s")
            try await f.wait("a", for: "shared")
            try await f.wait("b", for: "shared")
            try await f.start("shared")
            try await f.enqueue("shared", "done")
            try await f.enqueue("shared", "open")
            try await f.write("shared", "sleep", "nap", "waiting")
            try await f.end("shared", "waiting")
            try await f.run("done", "succeeded")
            try await f.sql("select gaia.cancel_run('r')")
            try await f.answer("select string_agg(key, ' ' order by key) from fixture.job where run = 'r'", "a done")
            try await f.answer(
                "select string_agg(key, ' ' order by key) from fixture.job where run = 's'", "b open shared")
        }
    }

    @Test("An operator can end the pause before the next try of an undo")
    func undoRunsNow() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.start("k")
            try await f.fail("k", "undo:charge", "transient", "retrying")
            try await f.throwError("k", "retrying", "no", "undo:charge")
            try await f.script("select fixture.set_time('job delay', now() + interval '1 hour')")
            try await f.state("k", "retrying to cancelled")
            try await f.answer("gaia.run_now('test', 'k')", "true")
            try await f.state("k", "due to cancelled")
        }
    }

    @Test("An undo that a replay adds to a finished call applies to that call only")
    func undoOfOneStep() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.record("k", "mail")
            try await f.callChild("k", "hotel")
            try await f.end("k", "waiting")
            try await f.run("hotel", "succeeded")
            try await f.start("k")
            try await f.write(
                "k", "call", "hotel", "succeeded", #"{"type":"test.do.v1","key":"hotel","payload":{"n":6}}"#,
                #"{"undo":"on-cancel"}"#)
            try await f.answer("select string_agg(name, ' ') from gaia.outstanding_undos('test', 'k')", "hotel")
        }
    }
}
