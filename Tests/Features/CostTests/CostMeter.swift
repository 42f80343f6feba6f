import FleetTestKit
import PostgresClient
import Synchronization
import TestSupport

/// What some work has cost PostgreSQL.
struct Cost: Sendable {
    var roundTrips = 0
    /// Those that we have sent, and not those inside functions.
    var statements = 0
    /// Rows and index entries that were read, by table.
    var rows: [String: Int] = [:]
    /// The blocks of tables and indexes that were used, in memory or on disk.
    var blocks = 0

    static func - (after: Cost, before: Cost) -> Cost {
        var cost = after
        cost.roundTrips -= before.roundTrips
        cost.statements -= before.statements
        cost.blocks -= before.blocks
        for (table, rows) in before.rows { cost.rows[table]? -= rows }
        return cost
    }
}

/// Counts the work of a pool. The pool has one connection, because plans and statistics belong to a connection.
final class CostMeter: Sendable {
    let pool: PostgresPool
    private let answers = Counter()

    private final class Counter: Sendable { let value = Atomic(0) }

    private init(_ database: PostgresConfiguration) {
        var single = database
        // A bad plan must stay, so that the test sees it.
        (single.poolSize, single.replansAfter) = (1, noTimeLimit)
        pool = PostgresPool(configuration: single, logger: Ledger.logger) { [answers] _, _ in
            answers.value.add(1, ordering: .relaxed)
        }
    }

    static func with(_ database: PostgresConfiguration, _ body: (CostMeter) async throws -> Void) async throws {
        let meter = CostMeter(database)
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await meter.pool.run() }
            defer { group.cancelAll() }
            try await body(meter)
        }
    }

    func cost(of work: () async throws -> Void) async throws -> Cost {
        var before = try await totals()
        before.roundTrips = answers.value.load(ordering: .relaxed)
        try await work()
        let roundTrips = answers.value.load(ordering: .relaxed)
        var after = try await totals()
        after.roundTrips = roundTrips
        return after - before
    }

    private func totals() async throws -> Cost {
        try await pool.script("select pg_stat_force_next_flush()")
        var totals = Cost()
        for row in try await pool.execute(Self.totals) {
            totals.rows[try row.get(0)] = try row.get(1, as: Int.self)
            totals.blocks += try row.get(2, as: Int.self)
            totals.statements = try row.get(3)
        }
        return totals
    }

    /// For an index, `pg_stat_get_tuples_returned` counts its entries. For a table, it counts the rows of sequential scans.
    private static let totals = PostgresStatement(
        name: "cost-totals",
        sql: """
            select coalesce(indrelid, oid)::regclass::text, sum(pg_stat_get_tuples_returned(oid))::int8,
                sum(pg_stat_get_blocks_fetched(oid))::int8, (
                    select coalesce(sum(generic_plans + custom_plans), 0)::int8 from pg_prepared_statements
                    where statement not like '%pg_prepared_statements%')
            from pg_class left join pg_index on indexrelid = oid
            where relnamespace = 'gaia'::regnamespace and relkind in ('r', 'i')
            group by 1
            """)
}
