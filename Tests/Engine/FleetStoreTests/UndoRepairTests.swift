import Testing

@Suite("What an operator can repair in a job with undos", .timeLimit(.minutes(30)))
struct UndoRepairTests {
    @Test("A result can be corrected while its undo is stuck, and the error names the earliest step that was missed")
    func corrected() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "start", "a", "running", "1", #"{"undo":"on-cancel","repeatable":true}"#)
            try await f.charge("k", "b")
            try await f.end("k", "cancelled")
            try await f.undo("k", "b")
            try await f.state("k", "indeterminate to cancelled undo.unknown")
            try await f.answer("gaia.resolve('test', 'k', 'succeeded', step => 'a')", "resolved")
            try await f.run("k", "cancelled")
            try await f.state("k", "indeterminate to cancelled undo.missed")
            try await f.answer(
                "select gaia.flaw_in_decision(job, 'a', 'succeeded', null) like '%add --output%' from gaia.job", "true")
            try await f.answer(
                "select gaia.flaw_in_decision(job, 'b', 'succeeded', '1') is not null from gaia.job", "true")
            try await f.answer("gaia.resolve('test', 'k', 'succeeded', '32', step => 'a')", "resolved")
            try await f.start("k")
            try await f.fail("k", "undo:a", "permanent", "failed")
            try await f.end("k", "cancelled")
            try await f.answer("gaia.resolve('test', 'k', 'succeeded', '33', step => 'a')", "resolved")
            try await f.answer("select output from gaia.step where name = 'a'", "33")
            try await f.revised("k", "undo:a")
            try await f.undo("k", "a")
            try await f.state("k", "cancelled cancelled")
            try await f.begin("renamed")
            try await f.charge("renamed", "charge")
            try await f.charge("renamed", "hotel")
            try await f.end("renamed", "cancelled")
            try await f.run("renamed", "cancelled")
            try await f.answer("select errors -> -1 ->> 'step' from gaia.job where key = 'renamed'", "charge")
        }
    }

    @Test("A call whose child was cancelled in its request is in doubt, and is resolved like a step")
    func interruptedChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["booked", "free"] {
                try await f.begin(key)
                try await f.callChild(key, "hotel-\(key)", #"{"undo":"on-cancel"}"#)
                try await f.end(key, "waiting")
                try await f.start("hotel-\(key)")
                try await f.answer("gaia.cancel('test', '\(key)')", "requested")
                try await f.end("hotel-\(key)", "cancelled")
                try await f.state(key, "indeterminate to cancelled undo.unknown")
                try await f.steps(key, "hotel-\(key) withdrawn?")
            }
            try await f.answer("gaia.resolve('test', 'free', 'skipped', step => 'hotel-free')", "resolved")
            try await f.state("free", "cancelled cancelled")
            try await f.answer("gaia.resolve('test', 'booked', 'succeeded', '7', step => 'hotel-booked')", "resolved")
            try await f.undo("booked", "hotel-booked")
            try await f.state("booked", "cancelled cancelled")
            try await f.answer("gaia.retry('test', 'booked')", "retried")
            try await f.answer("select gaia.is_wanted(job, true) from gaia.job where key = 'hotel-booked'", "false")
            try await f.start("booked")
            try await f.write(
                "booked", "call", "hotel-booked", "invalid",
                #"{"type":"test.do.v1","key":"hotel-booked","payload":{"n":13}}"#)
            try await f.state("hotel-booked", "cancelled cancelled")
        }
    }

    @Test(
        "A child that has timed out leaves its call in doubt until it succeeds. One that was refused, or has never run, does not"
    )
    func failedChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            for name in ["slow", "refused", "idle"] {
                try await f.callChild("k", name, #"{"undo":"on-cancel"}"#)
            }
            try await f.callChild("k", "plain")
            try await f.end("k", "waiting")
            try await f.run("refused", "discarded")
            for name in ["slow", "plain"] {
                try await f.start(name)
                try await f.answer(
                    "gaia.end_job('test', '\(name)', 'discarded', gaia.new_error('transient', 'timeout', '504'))",
                    "true")
            }
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.steps("k", "slow failed!?, refused failed!, idle withdrawn, plain failed!")
            try await f.state("k", "indeterminate to cancelled undo.unknown")
            try await f.answer("gaia.resolve('test', 'k', 'discarded')", "resolved")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.start("k")
            try await f.callChild("k", "slow", #"{"undo":"on-cancel"}"#)
            try await f.run("slow", "succeeded")
            try await f.steps("k", "slow succeeded!, refused again, idle again, plain again")
        }
    }

    @Test("To skip a step after a deploy only lifts its guard, and keeps its undo and its doubt")
    func skipped() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.charge("k", "flight")
            try await f.write("k", "start", "car", "running", "1", #"{"undo":"on-cancel","repeatable":true}"#)
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.start("hotel")
            for name in ["flight", "car", "hotel"] {
                try await f.throwError("k", "indeterminate", "step.skipped", name)
                try await f.answer("gaia.resolve('test', 'k', 'skipped', step => '\(name)')", "resolved")
                try await f.start("k")
            }
            try await f.end("hotel", "succeeded")
            try await f.steps("k", "flight succeeded, car skipped?, hotel succeeded")
            try await f.end("k", "cancelled")
            try await f.undo("k", "hotel")
            try await f.state("k", "indeterminate to cancelled undo.missed")
            try await f.answer("gaia.resolve('test', 'k', 'skipped', step => 'flight')", "resolved")
            try await f.state("k", "indeterminate to cancelled undo.unknown")
            try await f.answer("gaia.resolve('test', 'k', 'skipped', step => 'car')", "resolved")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("A skipped call begins again if the handler reaches it, also while its child is still stopping")
    func skippedWait() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.start("hotel")
            try await f.throwError("k", "indeterminate", "step.skipped", "hotel")
            try await f.answer("gaia.resolve('test', 'k', 'skipped', step => 'hotel')", "resolved")
            try await f.start("k")
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.end("k", "waiting")
            try await f.end("hotel", "cancelled")
            try await f.start("k")
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.end("k", "waiting")
            try await f.run("hotel", "succeeded")
            try await f.steps("k", "hotel succeeded!")
        }
    }

    @Test("A retry that would read an undecodable signal again must be confirmed, and a repeat drops the signal")
    func signal() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "record", "charge", "succeeded", "7", #"{"undo":"on-failure"}"#)
            try await f.answer("gaia.signal('test/k', 'ok', '1')", "sent")
            try await f.write("k", "signal", "ok", "succeeded", "ok")
            try await f.throwError("k", "discarded", "step.undecodable", "ok")
            try await f.undo("k", "charge")
            try await f.answer(
                "select action || ' ' || reason from gaia.retry_plan('test', 'k') where step is null",
                "repeat undecodable-signal")
            try await f.answer(
                "select action from gaia.retry_plan('test', 'k', repeat => '{ok}') where step is null", "run")
            try await f.answer("gaia.retry('test', 'k', repeat => '{ok}')", "retried")
            try await f.start("k")
            try await f.write("k", "signal", "ok", "waiting", "ok")
            try await f.answer("gaia.signal('test/k', 'ok', '2')", "sent")
            try await f.steps("k", "charge again, ok succeeded, undo:charge again")
        }
    }
}
