import FleetStore
import PostgresClient

extension FleetStore {
    /// The statement that lists the jobs of the subquery `added` in gaia.job_batch. Without it, no search or retention finds them.
    static let listAdded = """
        insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
        select count(*) = 1, created_at, gaia.key_hash(subsystem, min(key)), subsystem, type, array_agg(key)
        from added group by created_at, subsystem, type
        """

    /// Adds finished jobs like those of a busy fortnight, with keys in random order. Half of them are at least a week old.
    ///
    /// - Parameters:
    ///   - first: how many were added before.
    ///   - progress: called with the number of jobs added so far.
    func fill(finished count: Int, after first: Int = 0, progress: (Int) -> Void) async throws {
        let statement = PostgresStatement(
            name: "bench-fill-finished",
            sql: """
                with numbered as (
                    select number, now() - random() * interval '14 days' as moment from generate_series($1::int8, $2::int8) number
                ), added as (
                    insert into gaia.job (
                        subsystem, key, type, state, attempt, attempts_max, token, payload, created_at, claimed_at, finished_at, output,
                        is_plain)
                    select 'gaia', md5(number::text), 'gaia.noop.v1', 'succeeded', 1, 10, 1, '{}', moment, moment, moment, 'null', true
                    from numbered
                    returning *
                )
                \(Self.listAdded)
                """)
        let step = 100_000
        for start in stride(from: first + 1, through: first + count, by: step) {
            progress(start - 1)
            let end = min(start + step - 1, first + count)
            try await pool.execute(statement, [.int64(Int64(start)), .int64(Int64(end))])
        }
        if count > 0 { try await pool.script("vacuum analyze gaia.job, gaia.job_batch") }
    }

    /// Discards the first jobs that ``fill(finished:after:progress:)`` has added, with 20 causes.
    func discardFilled(_ count: Int) async throws {
        let statement = PostgresStatement(
            name: "bench-fill-discarded",
            sql: """
                update gaia.job
                set state = 'discarded', output = null,
                    errors = jsonb_build_array(jsonb_build_object(
                        'kind', 'permanent', 'code', 'bench.' || number % 20, 'message', 'order ' || number || ' is unknown', 'attempt', 1,
                        'worker', 'bench', 'at', gaia.time_text(now())))
                from generate_series($1::int8, $2::int8) number
                where subsystem = 'gaia' and key = md5(number::text)
                """)
        for start in stride(from: 1, through: count, by: 1_000) {
            try await pool.execute(statement, [.int64(Int64(start)), .int64(Int64(min(start + 999, count)))])
        }
        while try await foldCauses() {}
        try await pool.script("vacuum analyze gaia.discarded_job, gaia.cause_count, gaia.cause_change")
    }
}
