import FleetTestKit
import Testing

@Suite("What a retry or a decision does with an indeterminate job that has steps", .timeLimit(.minutes(30)))
struct IndeterminateStepTests {
    @Test(
        "Only a job that a deploy has stopped, and whose steps have results, can be retried in bulk or cancelled",
        arguments: [("step.skipped", false, true), ("half-done", false, false), ("step.skipped", true, false)])
    func stoppedByDeploy(code: String, hasStartedStep: Bool, isSafe: Bool) async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["retried", "cancelled"] {
                try await f.begin(key)
                try await f.record(key, "a")
                if hasStartedStep { try await f.write(key, "start", "b", "started", "1") }
                try await f.throwError(key, "indeterminate", code, "a")
            }
            try await f.answer("gaia.run_again('{test}', '{retried}', false, '{}', 'in bulk')", isSafe ? "1" : "0")
            try await f.answer("gaia.cancel('test', 'cancelled')", isSafe ? "cancelled" : "finished")
        }
    }

    @Test("A bulk retry of a job that a deploy has stopped keeps a request to cancel it")
    func keepsCancellation() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.record("k", "a")
            try await f.answer("gaia.cancel('test', 'k', is_decision => false)", "requested")
            try await f.throwError("k", "indeterminate", "step.skipped", "a")
            try await f.answer("gaia.run_again('{test}', '{k}', false, '{}', 'in bulk')", "1")
            try await f.expect("select key from gaia.cancellation", is: ["k"])
        }
    }

    @Test("A repeated step keeps its idempotency key if it may have had its effect")
    func keepsKey() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.record("k", "done")
            try await f.write("k", "start", "open", "started", "1")
            try await f.throwError("k", "indeterminate", "step.indeterminate", "open")
            try await f.answer("gaia.retry('test', 'k', repeat => '{done,open}')", "retried")
            try await f.revised("k", "done")
        }
    }

    @Test("A job that was asked to cancel gets its replay after a decision, also if its deadline has passed")
    func cancelledAndOverdue() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"n":1}', 'k', deadline => '1 hour')"#)
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.write("k", "start", "ship", "started", "1")
            try await f.script("select fixture.expire('job deadline'), gaia.cancel('test', 'k')")
            try await f.throwError("k", "indeterminate", "step.indeterminate", "ship")
            try await f.answer("gaia.resolve('test', 'k', 'skipped', step => 'ship')", "resolved")
            try await f.state("k", "due to cancelled")
            try await f.undo("k", "charge")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("The retry of a job that winds down takes along no child, because it calls none again")
    func callsNoChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            let children =
                "select child.key from gaia.job_by_key('test', 'k') job, gaia.children_to_retry(job, '{}') child"
            try await f.begin("k")
            try await f.callChild("k", "hotel", #"{"undo":"on-cancel"}"#)
            try await f.end("k", "waiting")
            try await f.start("hotel")
            try await f.answer("gaia.cancel('test', 'k')", "requested")
            try await f.end("hotel", "cancelled")
            try await f.answer("gaia.resolve('test', 'k', 'succeeded', '7', step => 'hotel')", "resolved")
            try await f.undo("k", "hotel")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.expect(children, is: ["hotel"])
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.end("k", "cancelled")
            try await f.run("k", "cancelled")
            try await f.state("k", "indeterminate to cancelled undo.missed")
            try await f.expect(children, is: [])
        }
    }
}
