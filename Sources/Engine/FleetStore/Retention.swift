import PostgresClient

/// How long finished jobs are kept. During that time a repeat with the same key gets the stored result. Afterwards it is a new
/// job.
package struct Retention: Sendable, Equatable {
    /// Jobs that succeeded or were cancelled.
    package var succeededHours: Int
    /// Discarded jobs. Operators may want to look at them.
    package var discardedHours: Int

    package init(succeededHours: Int = 7 * 24, discardedHours: Int = 30 * 24) {
        self.succeededHours = succeededHours
        self.discardedHours = discardedHours
    }

    /// Rows that belong to no job, such as a signal whose job has not come.
    fileprivate var otherHours: PostgresValue { .int32(Int32(max(succeededHours, 7 * 24))) }
}

extension FleetStore {
    /// Deletes old jobs from a part of the job table. Indeterminate jobs stay until an operator resolves them.
    ///
    /// - Returns: how many jobs were deleted, and how many pages the table has.
    package func retain(
        pages: Range<Int64>, _ retention: Retention, term: Int64
    ) async throws -> (removed: Int, pages: Int64) {
        let row = try await pool.execute(
            SQL.retain,
            [
                .int64(pages.lowerBound), .int64(pages.upperBound), .int32(Int32(retention.succeededHours)),
                .int32(Int32(retention.discardedHours)), .int64(term),
            ]
        ).only()
        return (Int(try row.get(0, as: Int64.self)), try row.get(1))
    }

    /// Deletes old workers, waiters, requests to cancel, notes of dead letters, limits' buckets, and the records of what operators did.
    package func retainRest(_ retention: Retention, term: Int64) async throws -> Int {
        Int(try await pool.execute(SQL.retainRest, [retention.otherHours, .int64(term)]).only().get(0, as: Int64.self))
    }

    /// Deletes some old signals whose job has not come.
    ///
    /// - Returns: whether more can be left.
    package func retainSignals(_ retention: Retention, term: Int64, atMost limit: Int32 = 5_000) async throws -> Bool {
        let rows = try await pool.execute(SQL.retainSignals, [retention.otherHours, .int64(term), .int32(limit)])
        return try rows.only().get(0, as: Int64.self) == limit
    }
}
