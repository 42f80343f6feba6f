import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("A job whose end is decided, while it waits for the children that it stops", .timeLimit(.minutes(30)))
struct StoppedChildTests {
    @Test("Two callers that are cancelled together both wait for their shared child, and both undo their calls")
    func sharedChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["a", "b"] {
                try await f.begin(key)
                try await f.callChild(key, "c", #"{"undo":"on-cancel"}"#)
                try await f.end(key, "waiting")
            }
            try await f.start("c")
            try await f.sql("select gaia.cancel('test', key) from unnest(array['a', 'b']) key")
            try await f.expect("a waiting 1, b waiting 1, c running 2")
            try await f.end("c", "succeeded")
            try await f.expect("a ready 1, b ready 1, c succeeded 2")
        }
    }

    @Test("While its children are locked, a caller queues itself once, and the leader does not count that as progress")
    func lockedChildren() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("p")
            try await f.callChild("p", "c")
            try await f.callChild("p", "d")
            try await f.end("p", "waiting")
            try await f.ledger.pool.withConnection { application in
                try await application.script(
                    "begin; select from gaia.job where key in (select key from fixture.job where is_child) for no key update"
                )
                try await f.script("select gaia.cancel('test', 'p')")
                for _ in 1...3 {
                    try await f.expect("select followed::text from gaia.follow_wakes(50)", is: ["0"])
                }
                try await f.expect("select key from gaia.wake", is: ["p"])
                try await application.script("commit")
            }
            try await f.sql("select")
            try await f.expect("c cancelled 2, d cancelled 2, p cancelled 1")
        }
    }

    @Test("The undo of a stopped child cannot call a job in the group of its caller, which would wait for ever")
    func undoInGroup() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("p")
            try await f.wait("p", for: "c")
            try await f.start("c")
            try await f.charge("c", "charge")
            try await f.script("select fixture.set_group('g', '{p}')")
            try await f.sql("select gaia.cancel('test', 'p')")
            try await f.end("c", "cancelled")
            try await f.start("c")
            try await f.expect("select key from gaia.awaited_jobs('test', 'p')", is: ["c"])
            try await f.expect(
                """
                select (result ~ 'in the group of a job that waits for it')::text from gaia.job, gaia.write_step(
                    'test', key, token, 'call', 'undo:charge', '{"type":"test.do.v1","payload":{},"group":"g"}', null, false)
                where key = 'c'
                """, is: ["true"])
        }
    }

    @Test("The pending error of a job does not name a person who was erased while it ran")
    func erasedPerson() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script("select gaia.declare_people('test.do.v1', 'who', 'all')")
            try await f.script(#"select gaia.enqueue('test.do.v1', '{"all":[{"who":"zoe"},{"who":"bo"}]}', 'k')"#)
            try await f.start("k")
            try await f.callChild("k", "c")
            try await f.start("c")
            try await f.script("select fixture.list_as_erased('zoe'); select gaia.erase_jobs('zoe', 10)")
            try await f.sql(
                """
                select gaia.defer_ending(
                    'test', key, token, worker, epoch, 'discarded',
                    '{"kind":"permanent","code":"no","message":"zoe has moved","step":"mail-zoe"}', null)
                from gaia.job where key = 'k'
                """)
            let traces = "select key from fixture.job where job::text ~ 'zoe'"
            try await f.expect(traces, is: [])
            try await f.end("c", "cancelled")
            try await f.expect(traces, is: [])
            try await f.expect("select message from gaia.discarded_job", is: ["(erased)"])
        }
    }

    @Test("A job gives up its failed child as soon as that is not locked, and then leaves the leader alone")
    func lockedChild() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            let followWakes = "select gaia.follow_wakes(1000) from generate_series(1, 4)"
            try await f.send("p")
            try await f.wait("p", for: "c")
            try await f.start("c")
            try await f.charge("c", "charge")
            try await f.end("c", "discarded")
            try await f.ledger.pool.withConnection { other in
                try await other.script("begin; select from gaia.job where key = 'c' for no key update")
                try await f.script("select gaia.cancel('test', 'p'); \(followWakes)")
                try await f.state("c", "discarded broken")
                // The leader pauses if it has followed no row.
                try await f.expect("select followed::text from gaia.follow_wakes(1000)", is: ["0"])
                try await other.script("commit")
            }
            try await f.script(followWakes)
            try await f.state("c", "due to cancelled")
            try await f.expect("select key from gaia.wake", is: [])
            try await f.undo("c", "charge")
            try await f.state("p", "cancelled cancelled")
        }
    }

    @Test("The cancel of a run stops a child itself, and does not leave that to its caller")
    func withRun() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("p", run: "one")
            try await f.wait("p", for: "c")
            try await f.script("select gaia.cancel_run('one')")
            try await f.state("c", "cancelled cancelled")
        }
    }

    @Test("The erasure of a child's result gives no output to a call that still waits")
    func erasedResult() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("done")
            try await f.wait("done", for: "c")
            try await f.send("waits")
            try await f.wait("waits", for: "c")
            try await f.ledger.pool.withConnection { other in
                try await other.script("begin; select from gaia.job where key = 'waits' for no key update")
                try await f.run("c", "succeeded")
                try await f.script("select gaia.erase_copied_results('test', 'c')")
                try await other.script("commit")
            }
            try await f.expect(
                "select concat_ws(' ', key, state, output) from gaia.step order by key",
                is: ["done succeeded null", "waits waiting"])
        }
    }
}
