import Testing

@Suite("A retry with another payload, and the children of the old one", .timeLimit(.minutes(30)))
struct CorrectedPlanTests {
    @Test("The mails to the wrong list are withdrawn, and a key that comes again runs with its new payload")
    func wrongList() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p", run: "r")
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "b")
            try await family.enqueue("p", "c")
            try await family.end("p", "discarded")
            try await family.expect(
                "select job from gaia.retry_plan('test', 'p', '{}') where reason = 'old-payload'",
                is: ["test/a", "test/b", "test/c"])
            try await family.correct("p", n: 2)
            try await family.expect("a withdrawn 1, b withdrawn 1, c withdrawn 1, p ready 2")
            try await family.start("p")
            try await family.enqueue("p", "b")
            try await family.enqueue("p", "c", n: 2)
            try await family.enqueue("p", "c", n: 2)
            try await family.enqueue("p", "d", n: 2)
            try await family.expect("a withdrawn 1, b held 1, c held 2, d held 2, p running 2")
            try await family.end("p", "succeeded")
            try await family.run("b", "succeeded")
            try await family.run("c", "succeeded")
            try await family.run("d", "succeeded")
            try await family.sql("select gaia.retry_run('r')")
            try await family.expect("select gaia.retry('test', 'a')", is: ["withdrawn"])
            try await family.expect(
                "select distinct gaia.state_in_run(job) from gaia.job order by 1", is: ["skipped", "succeeded"])
        }
    }

    @Test("A step that is kept keeps its children, and the plan says so. To repeat the step withdraws them")
    func childrenOfSteps() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "b")
            try await family.enqueue("p", "b", within: "notify")
            try await family.enqueue("p", "c", within: "notify")
            try await family.record("p", "notify")
            try await family.enqueue("p", "d", within: "inner")
            try await family.record("p", "inner", options: #"{"within":"outer"}"#)
            try await family.record("p", "outer")
            try await family.enqueue("p", "e", within: "unfinished")
            try await family.end("p", "discarded")
            try await family.expect(
                """
                select concat_ws(' ', action, job, other) from gaia.retry_plan('test', 'p', '{}', '{inner}')
                where reason = 'old-payload'
                """,
                is: ["leave test/a", "leave test/e", "keep test/b notify", "keep test/c notify", "keep test/d outer"])
            try await family.correct("p", n: 2)
            try await family.expect("a withdrawn 1, b held 1, c held 1, d held 1, e withdrawn 1, p ready 2")
            try await family.run("p", "discarded")
            try await family.sql(#"select gaia.retry('test', 'p', '{"n":3}', '{notify}')"#)
            try await family.expect("a withdrawn 1, b withdrawn 1, c withdrawn 1, d held 1, e withdrawn 1, p ready 3")
            try await family.start("p")
            try await family.enqueue("p", "c", n: 3, within: "notify")
            try await family.record("p", "notify")
            try await family.end("p", "succeeded")
            try await family.expect("a withdrawn 1, b withdrawn 1, c ready 3, d ready 1, e withdrawn 1, p succeeded 3")
        }
    }

    @Test(
        "After a cancel, a correction brings back the children of a kept step, but not those of a step that was undone")
    func childrenOfUndoneSteps() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "a", within: "notify")
            try await family.record("p", "notify")
            try await family.enqueue("p", "b", within: "book")
            try await family.record("p", "book", options: #"{"undo":"on-cancel"}"#)
            try await family.end("p", "cancelled")
            try await family.start("p")
            try await family.record("p", "undo:book")
            try await family.end("p", "cancelled")
            try await family.correct("p", n: 2)
            try await family.expect("a held 1, b withdrawn 1, p ready 2")
        }
    }

    @Test("A retry with the same payload keeps the children")
    func samePayload() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.end("p", "discarded")
            try await family.correct("p", n: 1)
            try await family.run("p", "succeeded")
            try await family.expect("a ready 1, p succeeded 1")
        }
    }

    @Test("Children that were cancelled with their parent do not come back with its correction")
    func cancelledParent() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.send("next", after: ["p"])
            try await family.start("p")
            try await family.enqueue("p", "a", before: "next")
            try await family.end("p", "cancelled")
            try await family.expect("a cancelled 1, next cancelled 1, p cancelled 1")
            try await family.correct("p", n: 2)
            try await family.start("p")
            try await family.enqueue("p", "b", before: "next")
            try await family.end("p", "succeeded")
            try await family.expect("a withdrawn 1, b ready 1, next held 1, p succeeded 2")
            try await family.run("b", "succeeded")
            try await family.expect("a withdrawn 1, b succeeded 1, next ready 1, p succeeded 2")
        }
    }

    @Test(
        "Released children are withdrawn too, but not a call that has succeeded, a child that has run, or its children")
    func released() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "b")
            try await family.enqueue("p", "report", after: ["a", "b"])
            try await family.enqueue("p", "tidy", after: ["?report"])
            try await family.call("p", "waiting", key: "c")
            try await family.end("p", "waiting")
            try await family.start("a")
            try await family.enqueue("a", "a/1")
            try await family.end("a", "succeeded")
            try await family.run("c", "succeeded")
            try await family.run("p", "discarded")
            try await family.correct("p", n: 2)
            try await family.expect(
                "a succeeded 1, a/1 ready 1, b withdrawn 1, c succeeded 2, p ready 2, report withdrawn 1, tidy held 1")
            try await family.start("p")
            try await family.enqueue("p", "d")
            try await family.enqueue("p", "report", n: 2, after: ["d"])
            try await family.enqueue("p", "tidy", n: 2, after: ["?report"])
            try await family.call("p", "succeeded", key: "c", n: 3)
            try await family.end("p", "succeeded")
            try await family.run("d", "succeeded")
            try await family.expect("select key from gaia.job where waits_for = 'jobs'", is: ["tidy"])
            try await family.run("report", "succeeded")
            try await family.run("tidy", "succeeded")
            try await family.expect("select payload::json ->> 'n' from gaia.job where key = 'tidy'", is: ["2"])
        }
    }

    @Test("The clean-up of a plan that never started is withdrawn with it")
    func unusedCleanup() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "tidy", after: ["?a"])
            try await family.end("p", "discarded")
            try await family.correct("p", n: 2)
            try await family.run("p", "succeeded")
            try await family.expect("a withdrawn 1, p succeeded 2, tidy withdrawn 1")
        }
    }

    @Test("A job that names a withdrawn child waits for the new attempt, and runs if the child comes again")
    func dependents() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.send("x", after: ["a"])
            try await family.send("y", after: ["b"])
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "b")
            try await family.end("p", "discarded")
            try await family.correct("p", n: 2)
            try await family.expect("a withdrawn 1, b withdrawn 1, p ready 2, x held 1, y held 1")
            try await family.run("p", "discarded")
            try await family.expect("a withdrawn 1, b withdrawn 1, p discarded 2, x not-needed 1, y not-needed 1")
            try await family.correct("p", n: 3)
            try await family.start("p")
            try await family.enqueue("p", "a", n: 3)
            try await family.end("p", "succeeded")
            try await family.run("a", "succeeded")
            try await family.expect("a succeeded 3, b withdrawn 1, p succeeded 3, x ready 1, y not-needed 1")
        }
    }

    @Test("A child that a person has cancelled comes back only with another payload")
    func decided() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "b")
            try await family.end("p", "discarded")
            try await family.sql("select gaia.cancel('test', 'a'), gaia.cancel('test', 'b')")
            try await family.correct("p", n: 2)
            try await family.start("p")
            try await family.enqueue("p", "a")
            try await family.enqueue("p", "b", n: 2)
            try await family.end("p", "succeeded")
            try await family.run("b", "succeeded")
            try await family.expect("a cancelled 1, b succeeded 2, p succeeded 2")
        }
    }

    @Test("A called child that gets another payload withdraws its own children")
    func calledChild() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.wait("p", for: "c")
            try await family.start("c")
            try await family.enqueue("c", "mail")
            try await family.end("c", "discarded")
            try await family.start("p")
            try await family.call("p", "failed", key: "c")
            try await family.end("p", "discarded")
            try await family.correct("p", n: 5)
            try await family.start("p")
            try await family.call("p", "waiting", key: "c", n: 6)
            try await family.expect("c ready 6, mail withdrawn 1, p running 5")
        }
    }
}
