import FleetModel
import FleetStore
import PostgresClient

extension FleetStore {
    /// One whole round of retention, as if the pauses of the jobs that it has postponed were over. It also notices
    /// jobs whose times a test has set back.
    ///
    /// - Returns: how many jobs were deleted.
    @discardableResult
    package func retainAll(_ retention: Retention = Retention(), term: Int64) async throws -> Int {
        try await pool.script(
            """
            select fixture.show_aged_jobs_to_retention()
            """)
        var (ranges, count) = (try await retentionRanges(), 0)
        while let range = ranges.popLast() {
            let (deleted, rest) = try await retain(range, retention, term: term)
            count += deleted
            if let rest { ranges.append(rest) }
        }
        return count
    }

    /// Removes the details of all succeeded jobs, whatever their age.
    package func removeDetails() async throws {
        try await pool.script(
            """
            select gaia.remove_details(subsystem, array_agg(key))
            from gaia.job where state = 'succeeded' and not details_removed group by subsystem
            """)
    }
}
