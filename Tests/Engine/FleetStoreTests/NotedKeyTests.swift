import FleetStore
import FleetTestKit
import Testing

@Suite(
    "Keys that a cancellation, a dependency or a signal names before their jobs are stored", .timeLimit(.minutes(30)))
struct NotedKeyTests {
    private static let followWakes = "select gaia.follow_wakes(1000) from generate_series(1, 4)"

    @Test("A request to cancel a job that has not arrived outlasts the end of another request")
    func cancelled() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("other")
            try await f.sql("select gaia.cancel('test', 'late'), gaia.cancel('test', 'other')")
            try await f.answer("gaia.retry('test', 'other')", "retried")
            #expect(try await f.ledger.claim(Ledger.request("late"), by: f.owner).word == "ended as cancelled")
        }
    }

    @Test("A job stays plain if its only dependent is cancelled before the leader has seen it")
    func notAwaited() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.ledger.own("up", by: f.owner)
            try await f.script(#"select gaia.enqueue_after('["test/up"]', 'test.do.v1', '{}', 'next')"#)
            try await f.script("select gaia.cancel('test', 'next'), gaia.delete_jobs('test', '{next}')")
            try await f.script(Self.followWakes)
            try await f.expect("select key from gaia.job where is_plain", is: ["up"])
        }
    }

    @Test("If an upstream job is deleted before it has run, the next job with its key releases the dependent")
    func usedAgain() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("up")
            try await f.send("next", after: ["up"])
            // We leave out the periodic review, which would hide a lost wake-up.
            try await f.script("select fixture.lose_scheduled_rows('{up}'), gaia.delete_jobs('test', '{up}')")
            try await f.script(Self.followWakes)
            _ = try await f.ledger.complete("up", f.ledger.own("up", by: f.owner), .succeed(output: "1"))
            try await f.script(Self.followWakes)
            try await f.state("next", "due")
        }
    }

    @Test("A job that is awaited also hears of its upstream job with the same key in another subsystem")
    func sameKey() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.ledger.store.remember(subsystems: ["other"])
            try await f.sql(
                """
                select gaia.enqueue('other.do.v1', '{}', 'k');
                select gaia.enqueue_after('["other/k"]', 'test.do.v1', '{}', 'k')
                """)
            try await f.script("select gaia.cancel('other', 'k')")
            // The leader finds the request to watch the job and the end of its upstream job in one batch.
            try await f.script("select gaia.settle_dependencies('test', 'k', '{test,other}', '{k,k}', 10)")
            try await f.expect("select state from gaia.job where subsystem = 'test'", is: ["cancelled"])
        }
    }

    @Test("Retention keeps an early signal while its subsystem is spared")
    func earlySignal() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.script("select gaia.signal('test/late', 'go')")
            try await f.answer("gaia.delete_early_signals('infinity', '{test}', 10)", "0")
            try await f.expect("select key from gaia.signal", is: ["late"])
            try await f.answer("gaia.delete_early_signals('infinity', '{other}', 10)", "1")
            try await f.expect("select key from gaia.signal", is: [])
        }
    }
}
