import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Where the rules for steps, children and dependencies end", .timeLimit(.minutes(30)))
struct StepBoundaryTests {
    @Test("A child that moves to another run does not take along a job that it shares with a third run")
    func childOfThirdRun() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("a", run: "one")
            try await f.send("b", run: "two")
            try await f.send("x", run: "three")
            try await f.start("x")
            try await f.call("x", "waiting", key: "g", n: 3)
            try await f.wait("a", for: "c")
            try await f.wait("b", for: "c")
            try await f.start("c")
            try await f.call("c", "waiting", key: "g", n: 3)
            try await f.sql("select gaia.cancel_run('one')")
            try await f.expect(
                "select key || ' ' || run from fixture.job where is_child order by key", is: ["c two", "g three"])
        }
    }

    @Test("A job whose deadline has interrupted a step winds down when an operator has resolved that step")
    func resolvedAfterDeadline() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'k', deadline => '1 hour')"#)
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.write("k", "start", "ship", "started", "1")
            try await f.script("select fixture.expire('job deadline')")
            try await f.throwError("k", "indeterminate", "step.indeterminate", "ship")
            try await f.answer("gaia.resolve('test', 'k', 'skipped', step => 'ship')", "resolved")
            try await f.state("k", "due to discarded")
            try await f.undo("k", "charge")
            try await f.state("k", "discarded deadline")
        }
    }

    @Test("A step that has begun can store its error beyond the job's size limit, but not beyond twice that")
    func errorsAreBounded() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("k")
            try await f.start("k")
            for name in ["a", "b"] { try await f.write("k", "start", name, "started", "1") }
            try await f.script("select fixture.set_step_usage(new_bytes => \(StepLimit.totalBytes))")
            try await f.fail("k", "a", "permanent", "failed")
            try await f.script("select fixture.set_step_usage(new_bytes => \(2 * StepLimit.totalBytes))")
            try await f.fail("k", "b", "permanent", "invalid")
        }
    }

    @Test("A sleep needs a duration or a time, within ten years")
    func sleepNeedsTime() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("k")
            try await f.start("k")
            for time in ["null", "'99999999999999'"] {
                let writing = "gaia.write_step('test', key, token, 'sleep', 'nap', \(time), null, false, null) written"
                try await f.expect("select written.answer from gaia.job, \(writing)", is: ["invalid"])
            }
        }
    }

    @Test(
        "An indeterminate caller that does not wind down still wants its failed child, because a retry would call it again"
    )
    func childOfIndeterminateCaller() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("k")
            try await f.wait("k", for: "c")
            try await f.run("c", "discarded")
            try await f.start("k")
            try await f.throwError("k", "indeterminate", "half-done")
            try await f.state("k", "indeterminate half-done")
            try await f.answer("select gaia.is_wanted(job, true) from gaia.job where key = 'c'", "true")
        }
    }

    @Test("A retry first locks the cancelled jobs that depend on its job, and no others")
    func locksOfRetry() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("up")
            try await f.send("next", after: ["up"])
            try await f.send("last", after: ["next"])
            try await f.send("tidy", after: ["?up"])
            try await f.sql("select gaia.cancel('test', 'up')")
            try await f.ledger.pool.withConnection { other in
                try await other.script("begin; select gaia.lock_for_retry('{test}', '{up}')")
                try await f.expect("select key from gaia.job for no key update skip locked", is: ["tidy"])
                try await other.script("commit")
            }
        }
    }

    @Test("An undo's child leaves a run that was cancelled with its clean-up only after an operator's retry")
    func undoLeavesRun() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            let refund = #"{"type":"test.do.v1","key":"refund","payload":{"n":2}}"#
            try await f.send("k", run: "one")
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.start("k")
            try await f.write("k", "call", "undo:charge", "waiting", refund)
            try await f.end("k", "waiting")
            try await f.sql("select gaia.cancel_run('one', includes_cleanup => true)")
            try await f.start("k")
            try await f.throwError("k", "retrying", "busy")
            try await f.start("k")
            try await f.write("k", "call", "undo:charge", "failed", refund)
            try await f.end("k", "cancelled")
            try await f.state("k", "indeterminate to cancelled undo.failed")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.start("k")
            try await f.write("k", "call", "undo:charge", "waiting", refund)
            try await f.state("refund", "due")
            try await f.answer("select run from fixture.job where key = 'refund'", "null")
        }
    }

    @Test("A failed child that two jobs have called is undone when the last of them is given up")
    func lastCallerGivesUp() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["a", "b"] {
                try await f.send(key)
                try await f.wait(key, for: "c")
            }
            try await f.start("c")
            try await f.charge("c", "charge")
            try await f.end("c", "discarded")
            try await f.run("a", "discarded")
            try await f.run("b", "discarded")
            try await f.sql("select gaia.drop_jobs('{test}', '{a}')")
            try await f.answer("select is_dropped from gaia.job where key = 'a'", "true")
            try await f.state("c", "discarded broken")
            try await f.sql("select gaia.drop_jobs('{test}', '{b}')")
            try await f.state("c", "due to cancelled")
            try await f.undo("c", "charge")
            try await f.expect("a discarded 1, b discarded 1, c cancelled 2")
        }
    }

    @Test("A claim that is taken back late does not take the job from a later attempt")
    func lateUnclaim() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.throwError("k", "retrying", "busy")
            try await f.start("k")
            try await f.answer(
                "select count(*) from gaia.job, gaia.unclaim_jobs('{test}', '{k}', array[token - 1])", "0")
            try await f.state("k", "running")
            try await f.answer("select count(*) from gaia.job, gaia.unclaim_jobs('{test}', '{k}', array[token])", "1")
            try await f.state("k", "due")
        }
    }

    @Test("A claim that is taken back does not bring back an expiry that a retry has removed")
    func unclaimAfterRetry() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'k', expires_at => now() + '1 hour')"#)
            try await f.sql("select gaia.cancel('test', 'k'); select gaia.retry('test', 'k')")
            try await f.start("k")
            try await f.answer("select count(*) from gaia.job, gaia.unclaim_jobs('{test}', '{k}', array[token])", "1")
            try await f.answer("select expires_at from fixture.job", "null")
        }
    }

    @Test("The cancel of a run counts only its own jobs")
    func countsOfCancel() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for run in ["one", "two"] {
                try await f.send("work-\(run)", run: run)
                try await f.send("tidy-\(run)", run: run, after: ["?work-\(run)"])
            }
            try await f.answer(
                "select concat_ws(' ', cancelled, requested, spared) from gaia.cancel_run('one')", "1 0 1")
            try await f.expect("tidy-one ready 1, tidy-two held 1, work-one cancelled 1, work-two ready 1")
        }
    }

    @Test("A job asks all its children to stop at once, and does not wait for one before it asks the next")
    func stopsAllChildren() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("p")
            for key in ["c", "d"] {
                try await f.callChild("p", key)
                try await f.start(key)
            }
            try await f.end("p", "waiting")
            try await f.sql("select gaia.cancel('test', 'p')")
            try await f.expect("select key from gaia.cancellation where key <> 'p' order by key", is: ["c", "d"])
            try await f.end("d", "cancelled")
            try await f.expect("c running 2, d cancelled 2, p waiting 1")
            try await f.end("c", "cancelled")
            try await f.state("p", "cancelled cancelled")
        }
    }

    @Test("A further cancel of a job that winds down is noted only if it is a decision about that job")
    func furtherCancel() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("k", run: "one")
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.answer("gaia.cancel('test', 'k', 'with its run', is_decision => false)", "requested")
            try await f.expect("select reason from gaia.cancellation", is: [])
            try await f.answer("gaia.cancel('test', 'k', 'by hand')", "requested")
            try await f.expect("select reason from gaia.cancellation where is_decision", is: ["by hand"])
            try await f.state("k", "due to cancelled")
        }
    }

    @Test("The retry of a run holds back at once each job that has not started and must come after a retried job")
    func heldByRetry() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("good", run: "one")
            try await f.send("bad", run: "one")
            try await f.send("next", run: "one", after: ["good"])
            try await f.send("report", run: "one", after: ["good", "?bad"])
            try await f.send("tidy", run: "one", after: ["?bad"])
            try await f.run("good", "succeeded")
            try await f.run("bad", "discarded")
            try await f.expect("bad discarded 1, good succeeded 1, next ready 1, report ready 1, tidy ready 1")
            try await f.script("select gaia.retry_run('one')")
            try await f.expect("bad ready 1, good succeeded 1, next ready 1, report held 1, tidy held 1")
        }
    }

    @Test("After the retry of its run, a job that stays cancelled because of an upstream job is not shown as queued")
    func staysCancelled() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("up", run: "one")
            try await f.send("next", run: "one", after: ["up"])
            try await f.send("other", run: "one")
            try await f.sql("select gaia.cancel('test', 'up'); select gaia.cancel_run('one')")
            try await f.script("select gaia.retry_run('one')")
            try await f.expect("next cancelled 1, other ready 1, up cancelled 1")
            try await f.answer("select gaia.state_in_run(job) from gaia.job where key = 'next'", "cancelled")
        }
    }

    @Test("A child that moves to another run does not take along a job that it calls, but that was sent by itself")
    func calledButNoChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("a", run: "one")
            try await f.send("g", run: "one")
            try await f.send("b", run: "two")
            try await f.wait("a", for: "c")
            try await f.wait("b", for: "c")
            try await f.start("c")
            try await f.call("c", "waiting", key: "g", n: 1)
            try await f.sql("select gaia.cancel_run('one')")
            try await f.expect("select key from fixture.job where run = 'two' order by key", is: ["b", "c"])
            try await f.state("g", "cancelled cancelled")
        }
    }

    @Test("A job that is made due is published as a retry only if it has begun")
    func reasonWhenDue() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'delayed', '1 hour')"#)
            try await f.begin("sleeps")
            try await f.write("sleeps", "sleep", "nap", "waiting")
            try await f.end("sleeps", "waiting")
            try await f.answer(
                "select bool_and(gaia.run_now('test', key)) from unnest(array['delayed', 'sleeps']) key", "true")
            try await f.expect(
                "select key || ' ' || reason from gaia.scheduled_job where due_at <= now() order by key",
                is: ["delayed scheduled", "sleeps retry"])
        }
    }

    @Test("A rescue takes a job from a worker that is gone, and leaves a job alone that waits for its next attempt")
    func rescuesOnlyRunning() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("runs")
            try await f.begin("retries")
            try await f.throwError("retries", "retrying", "busy")
            try await f.script("select fixture.raise_epoch(1)")
            try await f.answer("gaia.rescue('test', '{runs,retries}')", "{runs}")
            try await f.answer("select state from gaia.job where key = 'retries'", "retrying")
        }
    }

    @Test("A stopped group that no step has followed goes on if its branch no longer throws")
    func resumesAtOnce() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "signal", "go", "waiting", "go")
            try await f.write("k", "stop", "both", "succeeded", #"{"branch":0,"steps":["go"]}"#)
            try await f.throwError("k", "retrying", "busy")
            try await f.start("k")
            try await f.write("k", "resume", "both", "waiting")
            try await f.end("k", "waiting")
            try await f.state("k", "due")
            try await f.expect("select name || ' ' || state from gaia.step", is: ["go again"])
        }
    }

    @Test("The jobs downstream of a job are those that need it to succeed, directly or not")
    func downstream() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["up", "other"] { try await f.send(key) }
            try await f.send("next", after: ["up"])
            try await f.send("last", after: ["next"])
            try await f.send("tidy", after: ["?up"])
            try await f.send("beside", after: ["other"])
            for (key, count) in [("up", 2), ("other", 1), ("last", 0)] {
                try await f.answer("gaia.count_downstream('{test/\(key)}', null)", "\(count)")
            }
        }
    }

    @Test("A batch of jobs is screened for erased people, by the field that their type has declared")
    func erasedInBatch() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script("select gaia.declare_people('test.do.v1', 'to'), fixture.list_as_erased('ada')")
            let batch = [("a", "ada"), ("b", "bob")].map { Ledger.request($0, payload: #"{"to":"\#($1)"}"#) }
            _ = try await f.ledger.store.claim(batch, by: f.owner)
            try await f.expect("select key from gaia.job where erased and payload = '{}'", is: ["a"])
        }
    }

    @Test("A job in JSON can have 1 to 1,000 attempts")
    func attemptsInJSON() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for (attempts, isValid) in [(0, false), (1, true), (1_000, true), (1_001, false)] {
                let job =
                    #"{"type": "test.do.v1", "key": "k\#(attempts)", "payload": {}, "max_attempts": \#(attempts)}"#
                let answer = try? await f.ledger.lines("select gaia.enqueue_json('\(job)')")
                #expect(answer == (isValid ? ["scheduled"] : nil), "\(attempts)")
            }
        }
    }
}
