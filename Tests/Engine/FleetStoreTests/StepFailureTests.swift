import Testing

@Suite("Steps that fail, their keys, and deploys, in the ledger", .timeLimit(.minutes(30)))
struct StepFailureTests {
    @Test("A step's error is recorded only when its attempts are used up, and a repeated report counts once")
    func policy() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.fail("k", "upload", "transient", "retrying", #"{"attempts":2}"#)
            try await f.fail("k", "upload", "transient", "retrying", #"{"attempts":2}"#)
            try await f.answer(
                "select step.name || step.failures from gaia.job, gaia.retrying_step(job) step", "upload1")
            try await f.throwError("k", "retrying", "no", "upload")
            try await f.start("k")
            try await f.answer("select count(*) from gaia.job, gaia.retrying_step(job)", "0")
            try await f.fail("k", "upload", "transient", "failed", #"{"attempts":2}"#)
            try await f.write("k", "record", "upload", "failed", "1")
            try await f.throwError("k", "discarded", "no", "upload")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.steps("k", "upload again?")
            try await f.start("k")
            try await f.fail("k", "upload", "transient", "retrying", #"{"attempts":2}"#)
            try await f.write("k", "record", "upload", "succeeded", "1")
            try await f.steps("k", "upload succeeded")
            try await f.answer("select step_bytes from fixture.job", "1")
        }
    }

    @Test("An at-most-once step is tried again only if it has had no effect, and a late 'start' changes nothing")
    func unknownEffect() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "start", "a", "started", "1")
            try await f.fail("k", "a", "transient", "retrying")
            try await f.write("k", "start", "a", "retrying", "1")
            try await f.write("k", "start", "b", "started", "1")
            try await f.fail("k", "b", "transient", "started", "{}")
            try await f.fail("k", "c", "unsafe", "started")
            try await f.fail("k", "d", "permanent", "failed")
            try await f.answer("select steps_started from fixture.job", "2")
        }
    }

    @Test("A step that is forgotten keeps what its earlier tries have left")
    func forget() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "start", "a", "running", "1", #"{"undo":"on-cancel","repeatable":true}"#)
            try await f.throwError("k", "retrying", "timeout")
            try await f.start("k")
            try await f.write("k", "start", "a", "running", "1", #"{"undo":"on-cancel","repeatable":true}"#)
            try await f.write("k", "forget", "a", "forgotten", "1")
            try await f.write("k", "start", "a", "forgotten", "1", #"{"undo":"on-cancel","repeatable":true}"#)
            try await f.write("k", "start", "b", "running", "2", #"{"undo":"on-cancel","repeatable":true}"#)
            try await f.write("k", "forget", "b", "forgotten", "2")
            try await f.steps("k", "a again?")
            try await f.answer("select steps || ' ' || steps_started from fixture.job", "1 0")
        }
    }

    @Test("Undos and options that cannot work are refused")
    func refusals() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "record", "undo:a", "invalid", "1")
            try await f.write("k", "record", "a", "invalid", "1", #"{"undo":"sometimes"}"#)
            try await f.write("k", "record", "a", "invalid", "1", #"{"undo":"on-cancel","within":"outer"}"#)
            try await f.write("k", "sleep", "a", "invalid", "", #"{"undo":"on-cancel"}"#)
            try await f.write("k", "declare", "a", "invalid", "", #"{"undo":"on-cancel"}"#)
            try await f.fail("k", "a", "transient", "invalid", #"{"attempts":0}"#)
            try await f.write("k", "first", "f", "invalid", #"["a"]"#)
            try await f.write("k", "stop", "g", "invalid", #"{"steps":[]}"#)
            try await f.steps("k", "")
        }
    }

    @Test("After the handler has reacted to a failure with a step, a retry must name the failed step")
    func handled() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "record", "charge", "succeeded", "1")
            try await f.fail("k", "ship", "permanent", "failed")
            try await f.write("k", "record", "refund", "succeeded", "1")
            try await f.throwError("k", "discarded", "no", "ship")
            try await f.answer(#"gaia.retry('test', 'k', '{"n":2}')"#, "handled")
            try await f.answer(
                "select string_agg(later.name, ' ') from gaia.step, gaia.followers(step) later where step.name = 'ship'",
                "refund")
            try await f.answer("gaia.retry('test', 'k', repeat => '{charge,ship,refund}')", "retried")
            try await f.steps("k", "charge again, ship again, refund again")
            try await f.revised("k", "charge refund ship")
        }
    }

    @Test("A step that only passes on the failure of a nested step has not followed it")
    func nested() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "start", "once", "started", "1", #"{"within":"outer"}"#)
            try await f.write("k", "record", "once", "succeeded", "1")
            try await f.fail("k", "inner", "permanent", "failed", #"{"had_no_effect":true,"within":"outer"}"#)
            try await f.steps("k", "once succeeded!, inner failed")
            try await f.fail("k", "outer", "permanent", "failed")
            try await f.steps("k", "once succeeded, inner failed, outer failed")
            try await f.throwError("k", "discarded", "no", "outer")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.steps("k", "once succeeded!, inner again, outer again")
        }
    }

    @Test("A correction gives a new key to a step that was refused, and not to one whose outcome is unknown")
    func correction() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("refused")
            try await f.fail("refused", "charge", "permanent", "failed")
            try await f.throwError("refused", "discarded", "no", "charge")
            try await f.answer(#"gaia.retry('test', 'refused', '{"n":2}')"#, "retried")
            try await f.revised("refused", "job charge")
            try await f.begin("lost")
            try await f.fail("lost", "charge", "transient", "failed", #"{"attempts":1}"#)
            try await f.throwError("lost", "retrying", "timeout", "charge")
            try await f.answer("gaia.cancel('test', 'lost')", "cancelled")
            try await f.answer(#"gaia.retry('test', 'lost', '{"n":2}')"#, "retried")
            try await f.revised("lost", "")
            // The bank refuses the old key with other data. The first request may still have charged.
            try await f.start("lost")
            try await f.fail("lost", "charge", "permanent", "failed")
            try await f.throwError("lost", "discarded", "no", "charge")
            try await f.answer(#"gaia.retry('test', 'lost', '{"n":3}')"#, "retried")
            try await f.revised("lost", "")
            try await f.send("unstarted")
            try await f.answer("gaia.cancel('test', 'unstarted')", "cancelled")
            try await f.answer(#"gaia.retry('test', 'unstarted', '{"n":2}')"#, "retried")
            try await f.revised("unstarted", "job")
        }
    }

    @Test("A signal to a failed job is kept for its retry")
    func signal() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "signal", "go", "waiting", "go")
            try await f.end("k", "discarded")
            try await f.answer("gaia.signal('test/k', 'go', '5')", "sent")
            try await f.steps("k", "go withdrawn")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.start("k")
            try await f.write("k", "signal", "go", "succeeded", "go")
        }
    }

    @Test(
        "A replay must reach at-most-once steps, undos and open waits, and a wait that is over until a step follows it")
    func guards() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "record", "plain", "succeeded", "1")
            try await f.write("k", "start", "once", "started", "1")
            try await f.write("k", "record", "once", "succeeded", "1")
            try await f.write("k", "record", "reserve", "succeeded", "1")
            try await f.write("k", "declare", "reserve", "succeeded", "", #"{"undo":"on-cancel"}"#)
            try await f.write("k", "sleep", "nap", "waiting")
            try await f.write("k", "signal", "go", "waiting", "go")
            try await f.end("k", "waiting")
            try await f.answer("gaia.signal('test/k', 'go')", "sent")
            try await f.steps("k", "plain succeeded, once succeeded!, reserve succeeded!, nap waiting!, go succeeded!")
            try await f.start("k")
            try await f.write("k", "record", "next", "succeeded", "1")
            try await f.write("k", "skip", "reserve", "invalid")
            try await f.write("k", "skip", "once", "succeeded")
            try await f.write("k", "skip", "nap", "skipped")
            try await f.write("k", "skip", "absent", "skipped")
            try await f.steps(
                "k", "plain succeeded, once succeeded, reserve succeeded!, nap skipped, go succeeded, next succeeded")
        }
    }

    @Test(
        "A job whose replay has skipped a wait stops again after a retry, and goes on when an operator skips the wait")
    func skipped() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "kid")
            try await f.end("k", "waiting")
            try await f.script("select gaia.make_due('test', 'k', now())")
            try await f.start("k")
            try await f.throwError("k", "indeterminate", "step.skipped", "kid")
            try await f.state("kid", "due")
            try await f.answer("gaia.run_again('{test}', '{k}', false, '{}', 'in bulk')", "1")
            try await f.steps("k", "kid waiting!")
            try await f.start("k")
            try await f.throwError("k", "indeterminate", "step.skipped", "kid")
            try await f.answer("gaia.resolve('test', 'k', 'skipped', step => 'kid')", "resolved")
            try await f.steps("k", "kid skipped")
            try await f.state("kid", "cancelled cancelled")
            try await f.state("k", "due")
        }
    }
}
