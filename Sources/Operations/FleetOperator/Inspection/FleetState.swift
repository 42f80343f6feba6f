import BacklogCapability
import FleetStore
import PostgresClient

/// The state of the fleet, for its metrics. Counts stop at ``Demand/countMax`` rows.
package struct FleetState: Sendable {
    /// Rows of `gaia.scheduled_job`, how many of them are due, and for how long the oldest has been due.
    package let scheduledJobs, overdue: Int
    package let overdueSeconds: Double
    /// Paused jobs in the backlogs, discarded jobs that are still listed, and results that the broker has refused.
    package let heldJobs, deadJobs, unpublishedResults: Int
    /// Jobs that have succeeded without an output in the last hour.
    package let missingOutputs: Int
    /// Jobs that wait for other jobs, and how many of them are blocked.
    package let waitingJobs, blockedJobs: Int
    /// Live workers, including remote workers, and the longest time since one has renewed its lease.
    package let workers: Int
    package let leaseAgeSeconds: Double
    package let locks, lockWaiters: Int
    /// The delay of the schedule that is furthest behind.
    package let scheduleLateSeconds: Double
    /// Of the whole server.
    package let databaseSessions, databaseSessionsMax: Int
    /// The age of the oldest open transaction.
    package let databaseTransactionSeconds: Double
    /// The transaction ids in use, and the failovers and restores of the last day.
    package let databaseTransactionIDs, databaseFailovers: Int
    /// The job table with its indexes.
    package let ledgerBytes: Int
}

/// What has gone wrong in a subsystem, for alerts. See `SQL.subsystemTroubles`.
package struct SubsystemTrouble: Sendable {
    package let subsystem: String
    package let indeterminateJobs: Int
    /// Of those: the jobs that cannot undo a step, and the jobs that a deploy has stopped.
    package let undoStuckJobs, deployStoppedJobs: Int
    /// See ``SlowEndings``.
    package let slowEndingJobs: Int
    package let discardedRatio, retriedRatio: Double
    package let lostWorkers, stuckHandlers: Int
}

/// How often the jobs of a type fail, for alerts. See `SQL.typeTroubles`.
package struct TypeTrouble: Sendable {
    package let type: String
    /// A discarded job no longer counts once an operator has retried or dropped it.
    package let discardedInHour, discardedInDay: Int
    /// In the last ten minutes.
    package let retriedAttempts, attempts: Int
    package let succeededInHour, succeededInDay: Int

    /// It bounds the number of series.
    fileprivate static let countMax = 200
}

extension FleetStore {
    package func typeTroubles() async throws -> [TypeTrouble] {
        try await pool.execute(SQL.typeTroubles(atMost: TypeTrouble.countMax))
    }

    package func subsystemTroubles() async throws -> [SubsystemTrouble] {
        try await pool.execute(SQL.subsystemTroubles(countMax: Demand.countMax))
    }

    package func fleetState() async throws -> FleetState {
        try await pool.execute(SQL.fleetState(countMax: Demand.countMax))
    }
}
