import PostgresClient

/// The state of the fleet, for its metrics. Counts stop at ``Demand/countMax`` rows.
package struct FleetState: Sendable {
    fileprivate let row: PostgresRow
    /// Rows of `gaia.scheduled_job`, and how many of them are due.
    package let scheduledJobs, overdue: Int
    /// Jobs that wait for other jobs, and how many of them are blocked.
    package let waitingJobs, blockedJobs: Int
    /// Live workers, including remote workers.
    package let workers: Int

    /// The value of the metric `gaia_fleet_NAME`. `SQL.fleetState` has a column of that name.
    package func gauge(_ name: String) throws -> Double {
        try name.hasSuffix("_seconds") ? row.get(name, as: Double.self) : Double(row.get(name, as: Int.self))
    }
}

/// What has gone wrong in a subsystem, for alerts. See `SQL.subsystemTroubles`.
package struct SubsystemTrouble: Decodable, Sendable {
    package let subsystem: String
    package let indeterminateJobs, lostWorkers, stuckHandlers: Int
    package let discardedRatio, retriedRatio: Double
}

/// How often the jobs of a type fail, for alerts. See `SQL.typeTroubles`.
package struct TypeTrouble: Decodable, Sendable {
    package let type: String
    /// A discarded job no longer counts once an operator has retried or dropped it.
    package let discardedInHour, succeededInHour, discardedInDay, succeededInDay: Int
    /// In the last ten minutes.
    package let attempts, retriedAttempts: Int

    /// It bounds the number of series.
    fileprivate static let countMax = 200
}

extension FleetStore {
    package func typeTroubles() async throws -> [TypeTrouble] {
        try await pool.execute(SQL.typeTroubles, [.limit(TypeTrouble.countMax)]).records(TypeTrouble.self)
    }

    package func subsystemTroubles() async throws -> [SubsystemTrouble] {
        try await pool.execute(SQL.subsystemTroubles, [.limit(Demand.countMax)]).records(SubsystemTrouble.self)
    }

    package func fleetState() async throws -> FleetState {
        let row = try await pool.execute(SQL.fleetState, [.limit(Demand.countMax)]).single()
        return try FleetState(
            row: row, scheduledJobs: row.get("scheduled_jobs"), overdue: row.get("overdue_jobs"),
            waitingJobs: row.get("waiting_jobs"), blockedJobs: row.get("blocked_jobs"), workers: row.get("workers"))
    }
}
