import FleetModel
import PostgresClient

/// How workers and the leader follow cancellations and expiries.
extension FleetStore {
    /// Notifies workers that jobs were cancelled, or that something was paused or resumed.
    package static let controlChannel = "gaia_control"

    /// The jobs that this worker runs and that were cancelled, with the reasons.
    package func cancelledJobs(_ owner: WorkerEpoch) async throws -> [(identity: JobIdentity, reason: String)] {
        try await pool.execute(SQL.cancelledJobs(worker: owner.worker, epoch: owner.epoch))
            .map { (JobIdentity(subsystem: $0.subsystem, key: $0.key), $0.reason) }
    }

    /// Discards the jobs that have expired.
    ///
    /// - Returns: how many jobs it has looked at.
    package func expireJobs(term: Int64, atMost limit: Int) async throws -> Int {
        try await pool.execute(SQL.expireJobs(limit: limit, term: term)) ?? 0
    }

    /// Ends jobs that are paused or not due although they were cancelled.
    ///
    /// - Returns: how many.
    package func cancelWaiting(term: Int64, atMost limit: Int) async throws -> Int {
        try await pool.execute(SQL.cancelWaiting(searchTime: Pauses.searchTime, term: term, atMost: limit))
    }
}
