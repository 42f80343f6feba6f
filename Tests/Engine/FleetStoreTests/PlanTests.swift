import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// Statements are planned when a fleet starts and its tables are empty, and these plans are kept for a while.
@Suite("Plans made with empty tables", .timeLimit(.minutes(30)))
struct PlanTests {
    private static let jobs = 2_000
    /// The most rows that a statement can read to return ten.
    private static let rowsMax: Int64 = 100

    @Test("A query for a few rows reads neither all scheduled jobs nor all jobs")
    func small() async throws {
        try await Ledger.with { ledger in
            var single = ledger.configuration
            // Each connection keeps its own statistics until they are flushed.
            (single.poolSize, single.replansAfter) = (1, noTimeLimit)
            try await withPool(single) { pool in
                let store = FleetStore(pool: pool)
                let term = try await store.beginTerm(name: "d")
                let owner = try await ledger.worker()
                func ask() async throws {
                    _ = try await store.due(atMost: 10)
                    _ = try await store.cancelledJobs(owner)
                    _ = try await store.releaseOrphans(term: term)
                    try await store.postponeRechecks(term: term)
                    _ = try await store.waiters(of: [Ledger.identity("k-1")])
                    _ = try await store.claim([Ledger.request("claimed")], by: owner, replacing: [])
                }
                try await ask()
                let fill = PostgresStatement(
                    name: "fill",
                    sql: """
                        select gaia.enqueue('test.work.v1', '{}', 'k-' || n, delay => case when n % 2 = 0 then
                            interval '0' else interval '1 day' end)
                        from generate_series(1, \(Self.jobs)) n
                        """)
                _ = try await pool.execute(fill)
                try await pool.script(
                    """
                    select fixture.add_cancellation('c-' || n, '', ended_job => true) from generate_series(1, \(Self.jobs)) n
                    """)
                let before = try await rowsRead(pool)
                try await ask()
                let after = try await rowsRead(pool)
                for (table, rows) in after {
                    let read = rows - before[table, default: 0]
                    #expect(read <= Self.rowsMax, "\(read) rows of \(table) were read")
                }
                #expect(try await store.due(atMost: Self.jobs).count == Self.jobs / 2)
            }
        }
    }

    @Test("A plan that was made after an ANALYZE of few jobs is replaced when it has cost some time")
    func replanning() async throws {
        try await Ledger.with { ledger in
            var single = ledger.configuration
            (single.poolSize, single.replansAfter) = (1, .microseconds(1))
            try await withPool(single) { pool in
                let ledger = Ledger(store: FleetStore(pool: pool), pool: pool, configuration: ledger.configuration)
                let owner = try await ledger.worker()
                func run(_ key: String) async throws {
                    _ = try await ledger.complete(key, ledger.own(key, by: owner), .succeed(output: "null"))
                }
                try await pool.script("analyze gaia.job")
                try await run("first")
                try await pool.script(
                    """
                    select fixture.add_job(n::text, 'queued') from generate_series(1, \(Self.jobs)) n
                    """)
                let before = try await rowsRead(pool)["job", default: 0]
                try await run("second")
                #expect(try await rowsRead(pool)["job", default: 0] - before <= Self.rowsMax)
            }
        }
    }

    @Test("Retention reads no job that is too young, and old ones that have not ended only once")
    func retention() async throws {
        try await Ledger.with { ledger in
            var single = ledger.configuration
            (single.poolSize, single.replansAfter) = (1, noTimeLimit)
            try await withPool(single) { pool in
                let store = FleetStore(pool: pool)
                let term = try await store.beginTerm(name: "d")
                func add(_ count: Int, _ state: String, endedDaysAgo days: String) async throws {
                    try await pool.script(
                        """
                        select fixture.add_job(gen_random_uuid()::text, '\(state)',
                            created_at => created, finished_at => now() - \(days) * interval '1 day')
                        from generate_series(1, \(count)), (select now() - interval '9 days') job (created)
                        """)
                }
                try await add(1, "succeeded", endedDaysAgo: "8")
                #expect(try await store.retainAll(term: term) == 1)
                try await add(600, "succeeded", endedDaysAgo: "1")
                try await add(600, "queued", endedDaysAgo: "null::int")
                #expect(try await store.retainAll(term: term) == 0)
                try await add(5, "succeeded", endedDaysAgo: "8")
                let before = try await rowsRead(pool)
                let range = try #require(try await store.retentionRanges().first)
                #expect(try await store.retain(range, Retention(), term: term).deleted == 5)
                for (table, rows) in try await rowsRead(pool) {
                    #expect(rows - before[table, default: 0] <= Self.rowsMax, "too many rows of \(table) were read")
                }
            }
        }
    }

    @Test("A pick does not read all jobs or subjects of a paused type, during the pause or after it")
    func paused() async throws {
        try await Ledger.with { ledger in
            var single = ledger.configuration
            (single.poolSize, single.replansAfter) = (1, noTimeLimit)
            try await withPool(single) { pool in
                let store = FleetStore(pool: pool)
                let owner = try await ledger.worker()
                func pick(_ id: String) async throws -> [String] {
                    let request = Pick(subsystem: "test", types: nil, owner: owner, id: id, wanted: 2)
                    return try await store.pick(request).jobs.map(\.job.key)
                }
                _ = try await store.store([Ledger.request("first")], by: owner)
                #expect(try await pick("before") == ["first"])
                #expect(try await store.pause("test.do.v1", reason: ""))
                let requests = (1...Self.jobs).map { (number: Int) -> ClaimRequest in
                    let job = Job(type: "test.do.v1", key: "k-\(number)", payload: [], subject: "s-\(number)")
                    return ClaimRequest(job: job, payload: "{}", attemptsMax: 5)
                }
                _ = try await store.store(requests + [Ledger.request("other", type: "test.other.v1")], by: owner)
                #expect(try await store.overview().held == Self.jobs)
                #expect(try await ledger.lines("select gaia.paused_count(10)::text") == ["10"])
                let before = try await rowsRead(pool)
                #expect(try await pick("during") == ["other"])
                #expect(try await store.resume("test.do.v1"))
                #expect(try await pick("after") == ["k-1", "k-2"])
                for (table, rows) in try await rowsRead(pool) {
                    #expect(rows - before[table, default: 0] <= Self.rowsMax, "too many rows of \(table) were read")
                }
            }
        }
    }

    /// Rows read, by table, since the start of the statistics.
    private func rowsRead(_ pool: PostgresPool) async throws -> [String: Int64] {
        _ = try await pool.execute(PostgresStatement(name: "flush", sql: "select pg_stat_force_next_flush()::text"))
        let rows = try await pool.execute(
            PostgresStatement(
                name: "read",
                sql: """
                    select relname::text, coalesce(seq_tup_read, 0) + coalesce(idx_tup_fetch, 0)
                    from pg_stat_user_tables
                    where relname in (
                        'job', 'job_batch', 'job_deadline', 'job_family', 'job_order', 'job_people', 'job_revision', 'job_steps',
                        'kept_job', 'noted_key', 'scheduled_job', 'cancellation', 'backlog', 'lane')
                    """))
        return try Dictionary(
            uniqueKeysWithValues: rows.map { (try $0.get(0, as: String.self), try $0.get(1, as: Int64.self)) })
    }
}
