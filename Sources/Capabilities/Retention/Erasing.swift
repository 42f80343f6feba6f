import FleetModel
import FleetStore
import PostgresClient

/// The steps of `gaia forget` in the ledger. Each is safe to repeat.
extension FleetStore {
    /// A batch keeps its jobs locked, and a payload can have a megabyte.
    private static let erasedJobsMax = 100
    /// A batch keeps the workers of a subsystem from picking jobs.
    private static let erasedRowsMax = 5_000
    private static let erasePause: Duration = .milliseconds(50)

    /// From now on, no job of this person is stored.
    ///
    /// - Returns: how many transactions are still open after `patience` that can have stored something about them before.
    package func beginErasure(of person: String, patience: Duration) async throws -> Int {
        func writers() async throws -> Set<String> { Set(try await pool.execute(SQL.eraseWriters())) }
        try await pool.execute(SQL.eraseBegin(person: person))
        var open = try await writers()
        let end = ContinuousClock.now + patience
        while !open.isEmpty, ContinuousClock.now < end {
            try await Task.sleep(for: Self.erasePause)
            open.formIntersection(try await writers())
        }
        return open.count
    }

    /// Accepts jobs of this person again.
    ///
    /// - Returns: false if they were not erased.
    package func liftErasure(of person: String) async throws -> Bool {
        try await pool.execute(SQL.eraseLift(person: person)) > 0
    }

    /// Follows ``beginErasure(of:patience:)``.
    ///
    /// - Returns: how many jobs were erased, and how many another transaction has kept locked for `patience`.
    package func eraseJobs(of person: String, patience: Duration) async throws -> (erased: Int, locked: Int) {
        try await pool.execute(SQL.eraseFilters(person: person))
        var (erased, end) = (0, ContinuousClock.now + patience)
        while true {
            let count = try await pool.execute(SQL.eraseJobs(person: person, jobsMax: Self.erasedJobsMax))
            if count > 0 {
                (erased, end) = (erased + count, .now + patience)
                continue
            }
            // Before the last check: its locks wait for transactions that copy a result to replaced jobs.
            try await eraseFromBacklog(person)
            let left = Int(try await pool.execute(SQL.eraseJobsLeft(person: person).after(SQL.bitmapScans())))
            if left == 0 || ContinuousClock.now >= end { return (erased, left) }
            try await Task.sleep(for: Self.erasePause)
        }
    }

    private func eraseFromBacklog(_ person: String) async throws {
        for subsystem in try await pool.execute(SQL.eraseSubsystems()) {
            let batch = SQL.eraseFromBacklog(subsystem: subsystem, person: person, jobsMax: Self.erasedRowsMax)
            while try await pool.execute(batch) > 0 {}
        }
    }

    /// Removes a person's id from the lines under Activity that are about them, and from the answers that are kept for repeats of
    /// those requests. Call it before you erase their jobs and schedules.
    ///
    /// - Returns: how many records had it.
    package func eraseRecords(of person: String) async throws -> Int {
        Int(try await pool.execute(SQL.eraseRecords(person: person)))
    }

    /// - Returns: how many schedules named an erased person.
    package func eraseSchedules() async throws -> Int { Int(try await pool.execute(SQL.eraseSchedules())) }
}
