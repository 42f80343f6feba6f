import FleetStore
import PostgresClient

extension FleetStore {
    /// Adds finished jobs like those of a busy fortnight, with keys in random order. Half of them are at least a week old.
    ///
    /// - Parameters:
    ///   - first: how many were added before.
    ///   - progress: called with the number of jobs added so far.
    func fill(finished count: Int, after first: Int = 0, progress: (Int) -> Void) async throws {
        let statement = PostgresStatement(
            name: "bench-fill-finished",
            sql: """
                with made as (
                    select md5(number::text) as key, now() - random() * interval '14 days' as moment
                    from generate_series($1::int8, $2::int8) number
                ), listed as (
                    insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
                    select true, moment, gaia.key_hash('gaia', key), 'gaia', 'gaia.noop.v1', array[key] from made
                )
                insert into gaia.job (
                    subsystem, key, type, state, attempt, attempts_max, token, payload, created_at, claimed_at, finished_at, output,
                    is_plain)
                select 'gaia', key, 'gaia.noop.v1', 'succeeded', 1, 10, 1, '{}', moment, moment, moment, 'null', true from made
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
