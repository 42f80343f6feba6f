import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

/// While a snapshot is open, as during `pg_dump`, PostgreSQL keeps all old versions of rows in its indexes.
@Suite("The backlog beside an old snapshot", .timeLimit(.minutes(30)))
struct OldSnapshotTests {
    @Test("Later jobs read no more index entries than the first ones", arguments: [1, 2])
    func entriesRead(subjects: Int) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setMode(.fair, of: "test")
            let owner = try await ledger.worker()
            var single = ledger.configuration
            // Each connection keeps its own statistics until they are flushed.
            single.poolSize = 1
            try await withPool(single) { pool in
                try await ledger.pool.withTransaction(isolation: .repeatableRead) { snapshot in
                    try await snapshot.script("select from gaia.job")
                    var totals: [Int64] = []
                    for round in 1...300 {
                        try await Self.runJobs(round: round, subjects: subjects, by: owner, on: pool)
                        // Autovacuum can do this at any time. The best plan must not depend on how many levels each index has by then.
                        if round.isMultiple(of: 10) { try await pool.script("analyze gaia.backlog") }
                        if round.isMultiple(of: 100) {
                            totals.append(try await Self.indexEntriesRead(pool))
                            try await snapshot.script("select 1")
                        }
                    }
                    // If each round read all old versions, the last hundred would read five times as many as the first.
                    let (first, second, last) = (totals[0], totals[1] - totals[0], totals[2] - totals[1])
                    #expect(second < first * 3 / 2)
                    #expect(last < first * 3 / 2)
                }
            }
        }
    }

    /// Admits, picks and settles one job of each subject.
    private static func runJobs(round: Int, subjects: Int, by owner: WorkerEpoch, on pool: PostgresPool) async throws {
        let store = FleetStore(pool: pool)
        for subject in 1...subjects { try await store.seedBacklog("k-\(round)-\(subject)", subject: "s-\(subject)") }
        let pick = Pick(subsystem: "test", types: nil, owner: owner, id: "\(round)", wanted: subjects)
        let jobs = try await store.pick(pick).jobs
        try #require(jobs.count == subjects)
        for job in jobs {
            try await pool.script(
                "select fixture.end_jobs('succeeded', array['\(job.job.key)'])"
            )
        }
        try await store.settle(jobs.map(\.delivery), isPublished: true)
    }

    private static func indexEntriesRead(_ pool: PostgresPool) async throws -> Int64 {
        _ = try await pool.execute(PostgresStatement(name: "flush", sql: "select pg_stat_force_next_flush()::text"))
        let read = PostgresStatement(
            name: "read",
            sql:
                "select sum(idx_tup_read)::int8 from pg_stat_user_indexes where relname in ('lane', 'backlog', 'backlog_clock')"
        )
        return try await pool.execute(read).single().get(0, as: Int64.self)
    }
}
