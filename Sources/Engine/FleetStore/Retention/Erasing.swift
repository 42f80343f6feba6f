import FleetModel
import PostgresClient

/// The steps of `gaia forget` in the ledger. Each is safe to repeat.
extension FleetStore {
    /// A batch keeps its jobs locked, and a payload can have a megabyte.
    private static let erasedJobsMax: Int32 = 100
    /// A batch keeps the workers of a subsystem from picking jobs.
    private static let erasedRowsMax: Int32 = 5_000
    private static let erasePause: Duration = .milliseconds(50)

    /// From now on, no job of this person is stored.
    ///
    /// - Returns: how many transactions are still open after `patience` that can have stored something about them before.
    package func beginErasure(of person: String, patience: Duration) async throws -> Int {
        func writers() async throws -> Set<String> {
            Set(try await pool.execute(SQL.eraseWriters).map { try $0.get(0, as: String.self) })
        }
        try await pool.execute(SQL.eraseBegin, [.text(person)])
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
        try await pool.execute(SQL.eraseLift, [.text(person)]).affectedRows > 0
    }

    /// Follows ``beginErasure(of:patience:)``.
    ///
    /// - Returns: how many jobs were erased, and how many another transaction has kept locked for `patience`.
    package func eraseJobs(of person: String, patience: Duration) async throws -> (erased: Int, locked: Int) {
        try await pool.execute(SQL.eraseFilters, [.text(person)])
        var (erased, end) = (0, ContinuousClock.now + patience)
        while true {
            let count: Int = try await call("gaia.erase_jobs", [.text(person), .int32(Self.erasedJobsMax)]).single()
                .get(0)
            if count > 0 {
                (erased, end) = (erased + count, .now + patience)
                continue
            }
            // Before the last check: its locks wait for transactions that copy a result to replaced jobs.
            try await eraseFromBacklog(person)
            let answers = try await pool.pipeline([(SQL.bitmapScans, []), (SQL.eraseJobsLeft, [.text(person)])])
            let left: Int = try answers[1].single().get(0)
            if left == 0 || ContinuousClock.now >= end { return (erased, left) }
            try await Task.sleep(for: Self.erasePause)
        }
    }

    private func eraseFromBacklog(_ person: String) async throws {
        for row in try await pool.execute(SQL.eraseSubsystems) {
            let values: [PostgresValue] = [.text(try row.get(0)), .text(person), .int32(Self.erasedRowsMax)]
            while try await call("gaia.erase_from_backlog", values).single().get(0, as: Int.self) > 0 {}
        }
    }

    /// Removes a person's id from Activity, from the answers that are kept for repeated requests, and from the reasons of operators.
    ///
    /// - Returns: how many records had it.
    package func eraseRecords(of person: String) async throws -> Int {
        try await pool.execute(SQL.eraseRecords, [.text(person)]).single().get(0)
    }

    /// - Returns: how many schedules named an erased person.
    package func eraseSchedules() async throws -> Int { try await pool.execute(SQL.eraseSchedules).single().get(0) }

    /// For jobs outside the ledger: whether each declares an erased person, and if it is for others too, its payload without them.
    package func screen(_ jobs: [(type: String, subject: String?, payload: String)]) async throws
        -> [(namesErased: Bool, rest: String?)]
    {
        // PostgreSQL refuses U+0000 in a text.
        func texts(_ values: [String?]) -> PostgresValue {
            .textArray(values.map { $0.map { String(decoding: $0.utf8.map { max($0, 1) }, as: UTF8.self) } })
        }
        let values = [texts(jobs.map(\.type)), texts(jobs.map(\.subject)), texts(jobs.map(\.payload))]
        return try await pool.execute(SQL.eraseScreen, values).map { try (namesErased: $0.get(0), rest: $0.get(1)) }
    }
}
