import FleetModel
import FleetOperator
import FleetStore
import Testing

@Suite("How a job with steps ends", .timeLimit(.minutes(30)))
struct WindingDownTests {
    private static let pick =
        "select (gaia.pick('test', null, array[id], array[epoch], '{r}', '{5}')).keys from gaia.worker"
    private static let settle =
        "select gaia.settle('test', array[key], array[taken_at], true) from gaia.backlog where key = 'k'"

    @Test("A job is undone whether it is cancelled in a wait, in an attempt, or between two attempts")
    func cancelAnywhere() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("waits")
            try await f.charge("waits", "charge")
            try await f.write("waits", "signal", "go", "waiting", "go")
            try await f.end("waits", "waiting")
            try await f.answer("gaia.cancel('test', 'waits', 'the customer left')", "requested")
            try await f.begin("runs")
            try await f.charge("runs", "charge")
            try await f.answer("gaia.cancel('test', 'runs')", "requested")
            try await f.end("runs", "cancelled")
            try await f.begin("retries")
            try await f.charge("retries", "charge")
            try await f.throwError("retries", "retrying", "busy")
            try await f.answer("gaia.cancel('test', 'retries')", "requested")
            try await f.answer("select gaia.undo_reason(job) from gaia.job where key = 'waits'", "the customer left")
            for key in ["waits", "runs", "retries"] {
                try await f.state(key, "due to cancelled")
                try await f.start(key)
                try await f.answer("gaia.cancel('test', '\(key)', 'once more')", "requested")
                try await f.write(key, "record", "ship", "invalid", "1")
                try await f.write(key, "record", "undo:ship", "invalid", "1")
                try await f.write(key, "record", "undo:charge", "succeeded", "null")
                try await f.end(key, "cancelled")
                try await f.state(key, "cancelled cancelled")
            }
            try await f.answer(
                "select errors -> -1 ->> 'message' from gaia.job where key = 'waits'", "the customer left")
            try await f.answer("select count(*) from gaia.scheduled_job where reason = 'answer'", "3")
            try await f.answer("select count(*) from gaia.cancellation where not ended_job", "0")
        }
    }

    @Test("A job that has been winding down for 15 minutes is reported until it ends")
    func slowEnding() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "charge")
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.end("k", "cancelled")
            try await f.state("k", "due to cancelled")
            #expect(try await f.ledger.store.overview().slowEndings == nil)
            try await f.answer("select count(*) from fixture.age('job ending', '16 minutes')", "1")
            try await f.start("k")
            let slow = try #require(try await f.ledger.store.overview().slowEndings)
            #expect(slow.oldest.description == "test/k" && slow.jobs == 1 && slow.isUndoing && slow.seconds >= 960)
            try await f.write("k", "record", "undo:charge", "succeeded", "null")
            try await f.end("k", "cancelled")
            try await f.state("k", "cancelled cancelled")
            try await f.answer("select count(ending_since) from fixture.job", "0")
        }
    }

    @Test("A job without undos and children ends at once, and is not replayed")
    func nothingToUndo() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "sleep", "nap", "waiting")
            try await f.end("k", "waiting")
            try await f.answer("gaia.cancel('test', 'k')", "cancelled")
            try await f.steps("k", "nap withdrawn")
        }
    }

    @Test("A job is undone after its deadline, whether the leader, a claim or the worker notices it")
    func deadline() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["leader", "claim", "worker"] {
                try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', '\#(key)', deadline => '1 hour')"#)
                try await f.start(key)
                try await f.charge(key, "charge")
            }
            try await f.throwError("leader", "retrying", "busy")
            try await f.throwError("claim", "retrying", "busy")
            try await f.sql(
                "select fixture.expire('job deadline'), fixture.expire('job expiry', '{leader}'); select gaia.expire_jobs(9)"
            )
            try await f.deliver("claim")
            try await f.throwError("worker", "discarded", "deadline")
            for key in ["leader", "claim", "worker"] {
                try await f.state(key, "due to discarded")
                try await f.start(key)
                try await f.answer("select deadline_at from fixture.job where key = '\(key)'", "null")
                try await f.write(key, "record", "undo:charge", "succeeded", "null")
                try await f.end(key, "cancelled")
                try await f.state(key, "discarded deadline")
            }
            try await f.answer(
                "select count(*) from gaia.job, jsonb_array_elements(errors) error where error ->> 'code' = 'deadline'",
                "3")
        }
    }

    @Test("A claim that finds its job cancelled does not end it before it is undone")
    func cancelAtClaim() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "charge")
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.throwError("k", "retrying", "busy")
            try await f.deliver("k")
            try await f.undo("k", "charge")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("A repeat of a completion that the ledger has taken over changes nothing, also during the replay")
    func repeatedCompletion() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.start("k")
            try await f.answer(
                "select gaia.defer_ending('test', 'k', deferred_token, worker, epoch, 'cancelled', '{}', null) from fixture.job",
                "true")
            try await f.state("k", "running to cancelled")
        }
    }

    @Test("A failed job keeps its steps, and is undone when somebody drops or cancels it")
    func givingUp() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["dropped", "cancelled"] {
                try await f.begin(key)
                try await f.charge(key, "charge")
                try await f.end(key, "discarded")
                try await f.state(key, "discarded broken")
            }
            try await f.script("select fixture.lose_scheduled_rows()")
            try await f.answer("select bool_and(is_needed) from gaia.job, gaia.need_for(subsystem, key)", "true")
            try await f.answer("select count(*) from gaia.drop_jobs('{test}', '{dropped}')", "1")
            try await f.answer("gaia.cancel('test', 'cancelled')", "requested")
            try await f.answer("select count(*) from gaia.discarded_job", "0")
            try await f.undo("dropped", "charge")
            try await f.undo("cancelled", "charge")
            try await f.state("dropped", "discarded broken")
            try await f.state("cancelled", "cancelled cancelled")
            try await f.answer(
                "select is_dropped || ' ' || jsonb_array_length(errors) from gaia.job where key = 'dropped'", "true 1")
            try await f.answer("select count(*) from gaia.discarded_job", "0")
            try await f.answer("gaia.cancel('test', 'dropped')", "finished")
        }
    }

    @Test("A type can wind down when it fails, and a retry then runs the undone step again with a new key")
    func retryAfterUndo() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "record", "check", "succeeded", "1")
            try await f.write("k", "record", "charge", "succeeded", "7", #"{"undo":"on-failure"}"#)
            try await f.fail("k", "ship", "permanent", "failed")
            try await f.throwError("k", "discarded", "no", "ship")
            try await f.undo("k", "charge")
            try await f.state("k", "discarded no")
            try await f.answer(
                "select string_agg(step || ' ' || action, ', ') from gaia.retry_plan('test', 'k')",
                "check keep, charge run, ship run")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.steps("k", "check succeeded, charge again, ship again, undo:charge again")
            try await f.revised("k", "charge undo:charge")
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.state("k", "due to cancelled")
            try await f.undo("k", "charge")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("An undo that fails for good stops the job for an operator, and a retry goes on winding down")
    func failedUndo() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "a")
            try await f.charge("k", "b")
            try await f.end("k", "cancelled")
            try await f.start("k")
            try await f.fail("k", "undo:b", "transient", "retrying")
            try await f.throwError("k", "retrying", "no", "undo:b")
            try await f.start("k")
            try await f.fail("k", "undo:b", "permanent", "failed")
            try await f.end("k", "cancelled")
            try await f.state("k", "indeterminate to cancelled undo.failed")
            try await f.answer("select count(*) from gaia.indeterminate_job", "1")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            // The handler no longer declares the undo of 'a'.
            try await f.undo("k", "b")
            try await f.state("k", "indeterminate to cancelled undo.missed")
            try await f.answer("gaia.resolve('test', 'k', 'succeeded', step => 'undo:a')", "resolved")
            try await f.state("k", "cancelled cancelled")
            try await f.answer("select count(*) from gaia.indeterminate_job", "0")
        }
    }

    @Test("A step that was interrupted needs a decision: it is undone if it has succeeded, and not if it is skipped")
    func doubt() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["succeeded", "skipped", "discarded"] {
                try await f.begin(key)
                try await f.write(key, "start", "a", "running", "1", #"{"undo":"on-cancel","repeatable":true}"#)
                try await f.end(key, "cancelled")
                try await f.state(key, "indeterminate to cancelled undo.unknown")
            }
            try await f.answer("gaia.resolve('test', 'succeeded', 'succeeded', '7', step => 'a')", "resolved")
            try await f.undo("succeeded", "a")
            try await f.state("succeeded", "cancelled cancelled")
            try await f.answer("gaia.resolve('test', 'skipped', 'skipped', step => 'a')", "resolved")
            try await f.state("skipped", "cancelled cancelled")
            try await f.answer("gaia.resolve('test', 'discarded', 'discarded')", "resolved")
            try await f.state("discarded", "discarded resolved")
        }
    }

    @Test("A job that is cancelled inside an at-most-once step is indeterminate, and winds down after the decision")
    func atMostOnce() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "start", "charge", "started", "1", #"{"undo":"on-cancel"}"#)
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.throwError("k", "indeterminate", "step.indeterminate", "charge")
            try await f.answer("gaia.resolve('test', 'k', 'succeeded', '7', step => 'charge')", "resolved")
            try await f.state("k", "due to cancelled")
            try await f.start("k")
            try await f.write("k", "start", "undo:charge", "started", "1")
            try await f.throwError("k", "indeterminate", "step.indeterminate", "undo:charge")
            try await f.answer("gaia.retry('test', 'k')", "step-indeterminate")
            try await f.answer("gaia.retry('test', 'k', repeat => '{undo:charge}')", "retried")
            try await f.revised("k", "")
            try await f.undo("k", "charge")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test(
        "A job that kills its workers is wound down if its type asks for that, and needs an operator if its replay kills them too"
    )
    func poison() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "record", "charge", "succeeded", "7", #"{"undo":"on-failure"}"#)
            try await f.script("select fixture.set_crashes(2, runs_alone => true), fixture.mark_gone()")
            try await f.answer("gaia.rescue('test', '{k}')", "{k}")
            try await f.state("k", "due to discarded")
            try await f.answer("select ending_error ->> 'code' from fixture.job", "poison")
            try await f.script("select gaia.queue_jobs('{test}', '{k}', true)")
            try await f.answer(
                "gaia.end_job('test', 'k', 'discarded', gaia.new_error('permanent', 'poison', 'again'))", "false")
            try await f.state("k", "indeterminate to discarded undo.missed")
        }
    }

    @Test("A called child ends before its caller does, also if the caller succeeds or fails")
    func childrenFirst() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for outcome in ["succeeded", "discarded"] {
                try await f.begin(outcome)
                try await f.callChild(outcome, "kid-\(outcome)")
                try await f.start("kid-\(outcome)")
                try await f.end(outcome, outcome)
                try await f.state(outcome, "scheduled to \(outcome)")
                try await f.answer("gaia.cancel('test', '\(outcome)')", "finished")
                try await f.end("kid-\(outcome)", "cancelled")
                try await f.answer("select state from gaia.job where key = '\(outcome)'", outcome)
            }
            try await f.answer("select output from gaia.job where key = 'succeeded'", "7")
        }
    }

    @Test("A child that succeeds although it was asked to stop is undone, by a call, and held jobs stay held meanwhile")
    func lateSuccess() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.enqueue("k", "mail")
            try await f.start("hotel")
            try await f.end("k", "cancelled")
            try await f.state("k", "scheduled to cancelled")
            try await f.end("hotel", "succeeded")
            try await f.steps("k", "hotel succeeded!")
            try await f.start("k")
            try await f.callChild("k", "undo:hotel")
            try await f.end("k", "waiting")
            try await f.state("k", "scheduled to cancelled")
            try await f.state("mail", "scheduled")
            try await f.run("undo:hotel", "succeeded")
            try await f.state("k", "cancelled cancelled")
            try await f.state("mail", "cancelled cancelled")
            // The child with this key has been undone, so its result must not be used again.
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.start("k")
            try await f.write(
                "k", "call", "hotel", "invalid", #"{"type":"test.do.v1","key":"hotel","payload":{"n":6}}"#)
        }
    }

    @Test("A caller that is given up gives up its failed child, and a retry runs both again")
    func failedChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "kid")
            try await f.end("k", "waiting")
            try await f.start("kid")
            try await f.charge("kid", "charge")
            try await f.end("kid", "discarded")
            try await f.start("k")
            try await f.throwError("k", "discarded", "call.failed", "kid")
            try await f.state("kid", "discarded broken")
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.state("k", "scheduled to cancelled")
            try await f.undo("kid", "charge")
            try await f.state("k", "cancelled cancelled")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.start("k")
            try await f.callChild("k", "kid")
            try await f.state("kid", "due")
            try await f.steps("kid", "charge again, undo:charge again")
        }
    }

    @Test("A caller waits for a child that needs an operator, because that child can still go on")
    func indeterminateChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "kid")
            try await f.end("k", "waiting")
            try await f.start("kid")
            try await f.write("kid", "start", "once", "started", "1")
            try await f.throwError("kid", "indeterminate", "step.indeterminate", "once")
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.answer("gaia.needs_operator('test', 'k')", "true")
            try await f.answer("gaia.resolve('test', 'kid', 'succeeded', step => 'once')", "resolved")
            try await f.state("kid", "cancelled cancelled")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("The cancellation of a run undoes its jobs, and the run's retry runs their steps again")
    func runCancel() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'k', run => 'r')"#)
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.write("k", "sleep", "nap", "waiting")
            try await f.end("k", "waiting")
            try await f.sql("select gaia.cancel_run('r')")
            try await f.answer("(gaia.retry_run('r')).outcome", "busy")
            try await f.undo("k", "charge")
            try await f.answer("(gaia.retry_run('r')).retried", "1")
            try await f.steps("k", "charge again, nap again, undo:charge again")
            try await f.start("k")
        }
    }

    @Test("A job keeps its place in its group while it winds down")
    func group() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script("select fixture.force_mode('fair')")
            for key in ["k", "next"] {
                try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', '\#(key)', group_name => 'g')"#)
            }
            try await f.script("select fixture.mark_normalised()")
            try await f.answer("gaia.admit('test', '{k,next}')", "{k,next}")
            try await f.answer(Self.pick, "{k}")
            try await f.answer("gaia.claim_taken('test', '{k}')", "{k}")
            try await f.charge("k", "charge")
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.throwError("k", "retrying", "busy")
            try await f.script(Self.settle)
            try await f.answer("gaia.admit('test', '{k}')", "{k}")
            try await f.answer("gaia.admit('test', '{k}')", "{k}")
            try await f.answer(Self.pick, "{k}")
            try await f.answer("gaia.claim_taken('test', '{k}')", "{k}")
            try await f.write("k", "record", "undo:charge", "succeeded", "null")
            try await f.end("k", "cancelled")
            try await f.answer("select state from gaia.backlog where key = 'next'", "behind")
            try await f.script(Self.settle)
            try await f.answer(Self.pick, "{next}")
        }
    }

    @Test("A remote worker does not get a job that must wind down for its deadline, until the leader has made it due")
    func pulled() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script("select fixture.force_mode('fair')")
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'k', deadline => '1 hour')"#)
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.throwError("k", "retrying", "busy")
            try await f.script("select fixture.expire('job deadline'), gaia.admit('test', '{k}')")
            try await f.answer(Self.pick, "{k}")
            try await f.answer("gaia.claim_taken('test', '{k}')", "{}")
            try await f.state("k", "due to discarded")
            try await f.answer("select errors -> -1 ->> 'code' from gaia.job", "busy")
            try await f.answer("gaia.claim_taken('test', '{k}')", "{k}")
        }
    }

    @Test("An erasure ends a job that winds down, without its undos")
    func erasure() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'k', subject => 'zoe')"#)
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.script("select fixture.list_as_erased('zoe')")
            try await f.answer("gaia.erase_jobs('zoe', 10)", "1")
            try await f.state("k", "cancelled erased")
        }
    }
}
