import FleetTestKit
import Testing

@Suite("A retry that waits for a job which another transaction changes", .timeLimit(.minutes(30)))
struct RetryRaceTests {
    /// Lets a bulk retry of `key` choose its jobs, while `other` runs again and ends in `state`.
    private static func chosen(for key: String, while other: String, endsAs state: String, _ f: Family) async throws
        -> [String]
    {
        let ledger = f.ledger
        return try await ledger.pool.overlap("select fixture.end_jobs('\(state)', '{\(other)}')") {
            try await ledger.lines("select key from gaia.choose_for_retry('{test}', '{\(key)}', false, '{}', null)")
        }
    }

    @Test("A job that has succeeded meanwhile does not run again")
    func succeeded() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("k")
            try await f.run("k", "discarded")
            #expect(try await Self.chosen(for: "k", while: "k", endsAs: "succeeded", f) == [])
        }
    }

    @Test("A cancelled dependent that has run and failed meanwhile is not taken along")
    func dependentHasFailed() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            try await f.send("up")
            try await f.send("next", after: ["up"])
            try await f.sql("select gaia.cancel('test', 'up', is_decision => false)")
            try await f.expect(
                "select key from gaia.choose_for_retry('{test}', '{up}', false, '{}', null)", is: ["up", "next"])
            #expect(try await Self.chosen(for: "up", while: "next", endsAs: "discarded", f) == ["up"])
        }
    }

    @Test("The retry of a run is refused if a failed job has begun to wind down meanwhile")
    func windsDown() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            let ledger = f.ledger
            try await f.send("k", run: "one")
            try await f.start("k")
            try await f.charge("k", "charge")
            try await f.end("k", "discarded")
            let answer = try await ledger.pool.overlap("select gaia.cancel('test', 'k')") {
                try await ledger.lines("select concat_ws(' ', outcome, busy_job) from gaia.retry_run('one')")
            }
            #expect(answer == ["busy test/k"])
        }
    }
}
