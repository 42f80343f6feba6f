import PostgresClient

/// For benchmarks and tests.
extension FleetStore {
    /// Adds finished jobs, half of them at least a week old.
    ///
    /// - Parameters:
    ///   - first: how many were added before.
    ///   - progress: called with the number of jobs added so far.
    package func fill(finished count: Int, after first: Int = 0, progress: (Int) -> Void) async throws {
        let step = 100_000
        for start in stride(from: first + 1, through: first + count, by: step) {
            progress(start - 1)
            let end = min(start + step - 1, first + count)
            _ = try await pool.execute(SQL.fill, [.int64(Int64(start)), .int64(Int64(end))])
        }
        if count > 0 { try await pool.script("vacuum analyze gaia.job") }
    }

    /// Discards the first jobs that ``fill(finished:after:progress:)`` has added.
    package func discardFilled(_ count: Int) async throws {
        for start in stride(from: 1, through: count, by: 1_000) {
            try await pool.execute(SQL.fillDiscarded, [.int64(Int64(start)), .int64(Int64(min(start + 999, count)))])
        }
        while try await foldCauses() {}
        try await pool.script("vacuum analyze gaia.discarded_job, gaia.cause_count, gaia.cause_change")
    }

    /// Fills the history of these types, as if each had run in every minute.
    package func fillHistory(types: [String]) async throws {
        try await pool.execute(SQL.fillHistory, [.textArray(types)])
        try await pool.script("vacuum analyze gaia.history")
    }

    package func hasOpenDependencies() async throws -> Bool { try await pool.execute(SQL.dependencyOpen).only().get(0) }

    /// The statements that claim and complete jobs, for a benchmark that runs them from C.
    package static var claimAndCompleteSQL: (claim: String, complete: String) { (SQL.claimNew.sql, SQL.succeed.sql) }
}
