import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("Jobs that end where no worker can report or undo it", .timeLimit(.minutes(30)))
struct LostStepTests {
    /// Leaves the job `k` running without steps, as if a restore had lost their rows.
    private static func restore(_ f: Family, hasUndos: Bool, event: String = "pretend_restore()") async throws {
        try await f.ledger.store.checkTimeline()
        try await f.begin("earlier")
        if hasUndos { try await f.charge("earlier", "charge") }
        try await f.end("earlier", "succeeded")
        try await f.begin("k")
        try await f.script("select fixture.\(event)")
        try await f.ledger.store.checkTimeline()
    }

    @Test(
        "A job that ran during a restore stops for an operator when it is cancelled",
        arguments: ["running", "retrying", "lost"])
    func cancelled(moment: String) async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await Self.restore(f, hasUndos: true)
            if moment == "retrying" { try await f.throwError("k", "retrying", "timeout") }
            try await f.sql("select gaia.cancel('test', 'k')")
            if moment == "running" { try await f.end("k", "cancelled") }
            if moment == "lost" {
                try await f.script("select fixture.mark_gone()")
                let next = Family(ledger: f.ledger, owner: try await f.ledger.worker(), term: f.term)
                try await next.deliver("k")
            }
            try await f.state("k", "indeterminate to cancelled undo.lost")
            try await f.answer("select cause from gaia.indeterminate_job", "undo")
            try await f.answer("gaia.retry('test', 'k')", "retried")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test(
        "A restart, or a switch to a synchronous standby, does not stop a job that is cancelled",
        arguments: ["false, true", "true", "false"], ["running", "retrying"])
    func orderly(change: String, moment: String) async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await Self.restore(f, hasUndos: true, event: "pretend_failover(\(change))")
            if moment == "retrying" { try await f.throwError("k", "retrying", "timeout") }
            try await f.sql("select gaia.cancel('test', 'k')")
            if moment == "running" { try await f.end("k", "cancelled") }
            try await f.state("k", change == "false" ? "indeterminate to cancelled undo.lost" : "cancelled cancelled")
        }
    }

    @Test("The doubt ends when a later attempt has come to a wait")
    func replayed() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await Self.restore(f, hasUndos: true)
            try await f.throwError("k", "retrying", "timeout")
            try await f.start("k")
            try await f.write("k", "sleep", "nap", "waiting")
            try await f.end("k", "waiting")
            try await f.sql("select gaia.cancel('test', 'k')")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("It ends at once if its type has no undos")
    func withoutUndos() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await Self.restore(f, hasUndos: false)
            try await f.sql("select gaia.cancel('test', 'k')")
            try await f.end("k", "cancelled")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("The leader counts a job once that is cancelled in a wait, and none whose worker has reported its end")
    func counted() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            for key in ["plain", "charged", "running"] {
                try await f.begin(key)
                if key != "plain" { try await f.charge(key, "charge") }
                if key != "running" {
                    try await f.write(key, "sleep", "nap", "waiting")
                    try await f.end(key, "waiting")
                }
                try await f.sql("select gaia.cancel('test', '\(key)')")
                if key == "running" { try await f.end(key, "cancelled") }
                if key != "plain" { try await f.undo(key, "charge") }
                try await f.state(key, "cancelled cancelled")
            }
            let ends = try await f.ledger.store.takeUncountedEnds(term: f.term, atMost: 10)
            #expect(ends.map { "\($0.type) \($0.state) \($0.jobs)" } == ["test.do.v1 cancelled 2"])
            #expect(try await f.ledger.store.takeUncountedEnds(term: f.term, atMost: 10).isEmpty)
        }
    }

    @Test("After an orderly switch, a later attempt that is cancelled ends at once")
    func laterAttempt() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await Self.restore(f, hasUndos: true, event: "pretend_failover(true)")
            try await f.throwError("k", "retrying", "timeout")
            try await f.run("k", "cancelled")
            try await f.answer("select deferred_token from fixture.job where key = 'k'", "null")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("A restore does not put an attempt in doubt that has ended before it")
    func endedBefore() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await Self.restore(f, hasUndos: true, event: "pretend_failover(true)")
            try await f.throwError("k", "retrying", "timeout")
            try await f.start("k")
            try await f.throwError("k", "retrying", "timeout")
            try await f.script("select fixture.pretend_restore()")
            try await f.ledger.store.checkTimeline()
            try await f.sql("select gaia.cancel('test', 'k')")
            try await f.state("k", "cancelled cancelled")
        }
    }

    @Test("A job whose steps were recorded before they could declare an undo is replayed when it is cancelled")
    func undeclared() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.begin("k")
            for name in ["charge", "mail"] { try await f.record("k", name) }
            try await f.write("k", "sleep", "nap", "waiting")
            try await f.end("k", "waiting")
            try await f.sql("select fixture.doubt_undos('{k}'), gaia.cancel('test', 'k')")
            try await f.state("k", "due to cancelled")
            try await f.undo("k", "charge")
            try await f.state("k", "cancelled cancelled")
        }
    }
}
