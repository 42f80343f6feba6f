import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("The logs of jobs in the ledger", .timeLimit(.minutes(30)))
struct JobLogTests {
    private static let job = Ledger.identity("k")

    /// Writes lines whose texts are their numbers.
    private static func write(
        _ numbers: ClosedRange<Int>, _ token: Int64, _ owner: WorkerEpoch, _ ledger: Ledger, continues: Bool = false
    ) async throws {
        var log = AttemptLog(after: continues ? 0 : numbers.lowerBound - 1)
        for number in numbers { log.append("\(number)", level: .info) }
        let write = try #require(LogWrite(log, of: ClaimID(job, token: token), continues: continues))
        // The server rolls a write back after three seconds.
        let loop = RetryLoop(limit: testTimeout)
        try await loop(isHopeless: { ($0 as? PostgresError)?.kind != .timeout }) {
            try await ledger.store.write([write], by: owner)
        }
    }

    private static func numbers(_ ledger: Ledger) async throws -> [Int] {
        try await ledger.store.log(of: job).compactMap { Int($0.text) }
    }

    @Test("A line is repaired, and cut between two characters")
    func line() {
        var log = AttemptLog()
        for text in ["a\0b", String(repeating: "é", count: 1_000), String(repeating: "é", count: 1_001)] {
            log.append(text, level: .info)
        }
        let cut = String(repeating: "é", count: 998) + "…"
        #expect(log.unwritten.map(\.text) == ["a\u{FFFD}b", String(repeating: "é", count: 1_000), cut])
    }

    @Test("An attempt keeps its start and its end, and a repeated write adds nothing")
    func attempt() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            let token = try await ledger.own("k", by: owner).token
            for numbers in [1...10, 1...10, 5...20] { try await Self.write(numbers, token, owner, ledger) }
            try await Self.write(21...23, token, owner, ledger, continues: true)
            #expect(try await Self.numbers(ledger) == Array(1...23))
            for numbers in [24...450, 451...460, 461...9_000, 9_001...9_010] {
                try await Self.write(numbers, token, owner, ledger)
            }
            #expect(try await Self.numbers(ledger) == Array(1...200) + Array(8_711...9_010))
            #expect(try await ledger.store.log(of: Self.job, after: 199, first: 3).map(\.leftOut) == [0, 8_510, 0])
        }
    }

    @Test("A job with many attempts keeps its start and its end, and an attempt that has ended writes nothing")
    func manyAttempts() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            for _ in 1...30 {
                let claim = try await ledger.own("k", by: owner)
                try await Self.write(1...100, claim.token, owner, ledger)
                _ = try await ledger.complete("k", claim, .handBack)
                try await Self.write(101...102, claim.token, owner, ledger)
            }
            let token = try await ledger.own("k", by: owner).token
            try await Self.write(1...1, token - 1, owner, ledger)
            try await Self.write(1...1, token, try await ledger.worker("other"), ledger)
            #expect(try await ledger.store.log(of: Self.job).map(\.number) == Array(1...500) + Array(1_901...3_000))
        }
    }

    @Test("The next job with the same key has no log")
    func keyReuse() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            try await Self.write(1...3, try await ledger.own("k", by: owner).token, owner, ledger)
            try await ledger.pool.script("select fixture.lose_jobs()")
            try await Self.write(1...1, try await ledger.own("k", by: owner).token, owner, ledger)
            #expect(try await Self.numbers(ledger) == [1])
        }
    }

    @Test("Retention deletes jobs with long logs in several rounds")
    func retention() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.pool.script(
                """
                select fixture.add_job(n::text, 'succeeded', output => 'null', created_at => ended, finished_at => ended)
                from generate_series(1, 300) n, (select now() - interval '30 days') job (ended);
                select fixture.add_log_line(key, 9000, 'last') from gaia.job
                """)
            let range = try #require(try await ledger.store.retentionRanges().first)
            #expect(try await ledger.store.retain(range, Retention(), term: term).deleted == 50)
            #expect(try await ledger.store.retainAll(term: term) == 250)
            #expect(try await ledger.lines("select key from gaia.job_log").isEmpty)
        }
    }

    @Test("An erasure deletes the log of a running job, and stops its lines from the moment that it begins")
    func erasure() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            let token = try await ledger.own("k", by: owner).token
            try await ledger.pool.script("select fixture.set_subject('ada')")
            try await Self.write(1...2, token, owner, ledger)
            _ = try await ledger.store.beginErasure(of: "ada", patience: testTimeout)
            try await Self.write(3...4, token, owner, ledger)
            #expect(try await Self.numbers(ledger) == [1, 2])
            #expect(try await ledger.store.eraseJobs(of: "ada", patience: testTimeout).erased == 1)
            try await Self.write(3...4, token, owner, ledger)
            #expect(try await Self.numbers(ledger) == [])
        }
    }
}
