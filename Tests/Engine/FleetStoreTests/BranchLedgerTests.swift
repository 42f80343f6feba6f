import Testing

@Suite("Groups of branches, in the ledger", .timeLimit(.minutes(30)))
struct BranchLedgerTests {
    @Test("A branch gets its error only when the children of the others have ended, and a retry reopens the group")
    func stop() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "flight")
            try await f.callChild("k", "hotel")
            try await f.write("k", "sleep", "nap", "waiting")
            try await f.end("k", "waiting")
            try await f.start("hotel")
            try await f.run("flight", "discarded")
            try await f.start("k")
            try await f.write("k", "record", "slow", "succeeded", "1")
            for _ in 1...2 {
                try await f.write("k", "stop", "book", "waiting", #"{"branch":0,"steps":["hotel","nap","slow"]}"#)
            }
            try await f.end("k", "waiting")
            try await f.state("k", "scheduled")
            try await f.end("hotel", "cancelled")
            try await f.state("k", "due")
            try await f.start("k")
            try await f.steps("k", "flight failed, hotel withdrawn, nap withdrawn, slow succeeded, book succeeded")
            try await f.throwError("k", "discarded", "call.failed", "flight")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.steps("k", "flight again, hotel again, nap again, slow succeeded")
            try await f.start("k")
            try await f.callChild("k", "flight")
            try await f.callChild("k", "hotel")
            try await f.state("flight", "due")
            try await f.state("hotel", "due")
        }
    }

    @Test("The child of a stopped branch does not run again after the handler has reacted to the failure")
    func reacted() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "hotel")
            try await f.fail("k", "flight", "permanent", "failed")
            try await f.write("k", "stop", "book", "waiting", #"{"branch":0,"steps":["hotel"]}"#)
            try await f.end("k", "waiting")
            try await f.start("k")
            try await f.write("k", "record", "refund", "succeeded", "1")
            try await f.throwError("k", "discarded", "no", "flight")
            try await f.answer("gaia.retry('test', 'k')", "handled")
            try await f.answer("gaia.run_again('{test}', '{hotel}', false, '{}', 'in bulk')", "0")
        }
    }

    @Test("A stopped group that steps have followed goes on only after an operator has repeated a step")
    func resume() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "signal", "go", "waiting", "go")
            try await f.fail("k", "other", "transient", "retrying")
            try await f.fail("k", "a", "permanent", "failed")
            try await f.write("k", "stop", "g", "succeeded", #"{"branch":0,"steps":["go","other"]}"#)
            try await f.answer("select count(*) from gaia.job, gaia.retrying_step(job)", "0")
            try await f.write("k", "record", "refund", "succeeded", "1")
            try await f.write("k", "resume", "g", "invalid")
            try await f.throwError("k", "discarded", "no", "a")
            try await f.answer("gaia.retry('test', 'k', repeat => '{a}')", "retried")
            try await f.steps("k", "go withdrawn, other withdrawn, a again, g succeeded, refund succeeded")
            try await f.start("k")
            try await f.write("k", "record", "a", "succeeded", "1")
            for _ in 1...2 {
                try await f.write("k", "resume", "g", "waiting")
            }
            try await f.end("k", "waiting")
            try await f.state("k", "due")
            try await f.steps("k", "go again, other again, a succeeded, refund succeeded")
        }
    }

    @Test("The wait that was over first wins, however late the attempt comes, and a loser gives its signal back")
    func earliest() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.write("k", "signal", "go", "waiting", "go")
            try await f.write("k", "sleep", "late", "waiting")
            try await f.write("k", "first", "answer", "waiting", #"["go","late"]"#)
            try await f.end("k", "waiting")
            try await f.script("select fixture.age('step wait', '2 hours')")
            try await f.answer("gaia.signal('test/k', 'go', '5')", "sent")
            try await f.start("k")
            for _ in 1...2 {
                try await f.write("k", "first", "answer", "succeeded", #"["go","late"]"#)
            }
            try await f.steps("k", "go withdrawn, late succeeded, answer succeeded")
            try await f.answer(
                "select gaia.step_document(step, job_steps) -> 'output' from gaia.job_steps, gaia.step where name = 'answer'",
                #"{"branch":1}"#)
            try await f.write("k", "signal", "go", "withdrawn", "go")
            try await f.write("k", "signal", "later", "succeeded", "go")
        }
    }

    @Test("A winner waits for the child of a losing call, and a retry that reopens the winner reopens the group")
    func losingCall() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            try await f.callChild("k", "fails")
            try await f.callChild("k", "slow")
            try await f.write("k", "first", "race", "waiting", #"["fails","slow"]"#)
            try await f.end("k", "waiting")
            try await f.start("slow")
            try await f.run("fails", "discarded")
            try await f.start("k")
            try await f.write("k", "first", "race", "waiting", #"["fails","slow"]"#)
            try await f.end("k", "waiting")
            try await f.state("k", "scheduled")
            try await f.end("slow", "cancelled")
            try await f.start("k")
            try await f.write("k", "first", "race", "succeeded", #"["fails","slow"]"#)
            try await f.answer("select gaia.is_wanted(job, true) from gaia.job where key = 'slow'", "false")
            try await f.throwError("k", "discarded", "call.failed", "fails")
            try await f.answer("select gaia.is_wanted(job, true) from gaia.job where key = 'slow'", "true")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.steps("k", "fails again, slow again")
        }
    }
}
