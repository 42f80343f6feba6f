import Testing

@Suite("A child that several jobs need", .timeLimit(.minutes(30)))
struct SharedChildTests {
    @Test("The cancel of the first run moves the child to the second, with the jobs that work for it")
    func runCancel() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.send("b", run: "two")
            try await family.wait("a", for: "c")
            try await family.wait("b", for: "c")
            try await family.start("c")
            try await family.enqueue("c", "mail")
            try await family.call("c", "waiting", key: "g", n: 3)
            try await family.sql("select gaia.cancel_run('one')")
            try await family.expect("a cancelled 1, b waiting 1, c running 2, g ready 3, mail held 1")
            try await family.expect("select key from fixture.job where run = 'one'", is: ["a"])
            try await family.end("c", "waiting")
            try await family.run("g", "succeeded")
            try await family.run("c", "succeeded")
            try await family.run("mail", "succeeded")
            try await family.start("b")
            try await family.call("b", "succeeded", key: "c")
        }
    }

    @Test("The child is cancelled with the last run that needs it, and either run can be retried")
    func lastCaller() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.send("b", run: "two")
            try await family.wait("a", for: "c")
            try await family.wait("b", for: "c")
            try await family.sql("select gaia.cancel_run('one')")
            try await family.sql("select gaia.cancel_run('two')")
            try await family.expect("a cancelled 1, b cancelled 1, c cancelled 2")
            try await family.sql("select gaia.retry_run('one')")
            try await family.wait("a", for: "c")
            try await family.run("c", "succeeded")
            try await family.expect("a ready 1, b cancelled 1, c succeeded 2")
        }
    }

    @Test("A later caller runs the child again, with what it had enqueued")
    func laterCaller() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.wait("a", for: "c")
            try await family.start("c")
            try await family.enqueue("c", "mail")
            try await family.call("c", "waiting", key: "g", n: 3)
            try await family.end("c", "waiting")
            try await family.sql("select gaia.cancel_run('one')")
            try await family.expect("a cancelled 1, c cancelled 2, g cancelled 3, mail cancelled 1")
            try await family.send("b")
            try await family.wait("b", for: "c")
            try await family.start("c")
            try await family.call("c", "waiting", key: "g", n: 3)
            try await family.expect("a cancelled 1, b waiting 1, c running 2, g ready 3, mail ready 1")
        }
    }

    @Test("A caller that comes while the child is stopping does not get that cancellation")
    func stoppingChild() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.send("b", run: "two")
            try await family.wait("a", for: "c")
            try await family.start("c")
            try await family.sql("select gaia.cancel_run('one')")
            try await family.wait("b", for: "c")
            try await family.end("c", "cancelled")
            try await family.wait("b", for: "c")
            try await family.run("c", "succeeded")
            try await family.expect("a cancelled 1, b ready 1, c succeeded 2")
        }
    }

    @Test("A caller that still runs when the child is cancelled calls it again")
    func runningCaller() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.send("b", run: "two")
            try await family.wait("a", for: "c")
            try await family.start("c")
            try await family.sql("select gaia.cancel_run('one')")
            try await family.start("b")
            try await family.call("b", "waiting", key: "c")
            try await family.end("c", "cancelled")
            try await family.call("b", "waiting", key: "c")
            try await family.end("b", "waiting")
            try await family.run("c", "succeeded")
            try await family.expect("a cancelled 1, b ready 1, c succeeded 2")
        }
    }

    @Test("A caller's cancel, deadline and failure spare the child")
    func callerStops() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a")
            try await family.send("b")
            try await family.send("d")
            try await family.send("f")
            try await family.wait("a", for: "c")
            try await family.wait("b", for: "c")
            try await family.wait("d", for: "c")
            try await family.start("f")
            try await family.call("f", "waiting", key: "c")
            try await family.end("f", "discarded")
            try await family.sql(
                "select gaia.cancel('test', 'a'), fixture.expire('job deadline', '{d}'), fixture.expire('job expiry', '{d}')"
            )
            try await family.sql("select gaia.expire_jobs(10)")
            try await family.expect("a cancelled 1, b waiting 1, c ready 2, d discarded 1, f discarded 1")
            try await family.sql("select gaia.cancel('test', 'b')")
            try await family.expect("a cancelled 1, b cancelled 1, c cancelled 2, d discarded 1, f discarded 1")
        }
    }

    @Test("A job that waits with 'after' needs the child too, until it is cancelled")
    func dependent() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.wait("a", for: "c")
            try await family.send("x", after: ["c"])
            try await family.sql("select gaia.cancel_run('one')")
            try await family.expect("a cancelled 1, c ready 2, x held 1")
            try await family.sql("select gaia.cancel('test', 'x')")
            try await family.expect("a cancelled 1, c cancelled 2, x cancelled 1")
        }
    }

    @Test("A bulk cancel of the first run spares the child, and lists it")
    func bulk() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.send("b", run: "two")
            try await family.wait("a", for: "c")
            try await family.wait("b", for: "c")
            try await family.start("c")
            try await family.enqueue("c", "mail")
            try await family.bulkCancel(run: "one")
            try await family.end("c", "succeeded")
            try await family.expect("a cancelled 1, b ready 1, c succeeded 2, mail ready 1")
            try await family.expect(
                "select concat(jobs, ' ', left_alone ->> 'shared') from gaia.bulk_action", is: ["1 2"])
        }
    }

    @Test("A bulk cancel of a caller and its child is no decision about the child")
    func bulkThenCall() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a", run: "one")
            try await family.wait("a", for: "c")
            try await family.bulkCancel(run: "one")
            try await family.expect("a cancelled 1, c cancelled 2")
            try await family.send("b")
            try await family.wait("b", for: "c")
            try await family.expect("a cancelled 1, b waiting 1, c ready 2")
        }
    }

    @Test("A child that was given a run of its own is cancelled with that run")
    func ownRun() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a")
            try await family.start("a")
            try await family.call("a", "waiting", key: "c", run: "own")
            try await family.end("a", "waiting")
            try await family.sql("select gaia.cancel_run('own')")
            try await family.start("a")
            try await family.call("a", "failed", key: "c", run: "own")
        }
    }

    @Test("A correction does not change the payload of a child that another job waits for")
    func correction() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("a")
            try await family.send("b")
            try await family.wait("a", for: "c")
            try await family.wait("b", for: "c")
            try await family.sql("select gaia.cancel('test', 'a')")
            try await family.correct("a", n: 5)
            try await family.start("a")
            try await family.call("a", "invalid", key: "c", n: 6)
            try await family.call("a", "waiting", key: "c")
        }
    }
}
