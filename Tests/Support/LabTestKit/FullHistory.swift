import FleetStore
import PostgresClient

extension FleetStore {
    /// Fills all rows of the history that retention keeps, as if each of these types had run in every minute.
    package func fillHistory(types: [String]) async throws {
        let statement = PostgresStatement(
            name: "lab-fill-history",
            sql: """
                insert into gaia.history (
                    step_s, at, scope, succeeded, retried, discarded, waits, wait_s, runs, run_s, wait_buckets, run_buckets)
                select step_s, date_bin(step_s * interval '1 second', now(), 'epoch') - number * step_s * interval '1 second',
                    scope, jobs - jobs / 50, jobs / 20, jobs / 50, jobs, jobs * 0.2, jobs, jobs * 0.2, buckets, buckets
                from (values (60, 49 * 60), (3600, 15 * 24), (86400, 181)) kept (step_s, steps),
                    generate_series(0, steps - 1) number,
                    (select scope, count(*) as types
                     from unnest($1::text[]) type, unnest(array[type, split_part(type, '.', 1), '*']) scope group by 1) scopes,
                    lateral (select types * step_s / 60 * 40 * (2 + number % 3) as jobs) volume,
                    lateral (select array_agg(jobs / 40 << 8 | bucket) as buckets from generate_series(16, 55) bucket) histogram
                on conflict do nothing
                """)
        try await pool.execute(statement, [.textArray(types)])
        try await pool.script("vacuum analyze gaia.history")
    }
}
