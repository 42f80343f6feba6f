import FleetModel
import FleetStore
import PostgresClient

/// The leader's work on the backlog. Each subsystem gets its own transaction, since that holds the subsystem's lock.
extension FleetStore {
    /// The subsystems that have used the backlog.
    package func sweptSubsystems() async throws -> [String] {
        try await pool.execute(SQL.sweptSubsystems())
    }

    /// Ends the deliveries of workers that are gone, and lets groups go on whose discarded job an operator has dropped.
    ///
    /// - Returns: how many deliveries it has ended.
    @discardableResult
    package func sweepBacklog(of subsystem: String, term: Int64) async throws -> Int {
        try await pool.execute(SQL.sweepBacklog(subsystem: subsystem, term: term)) ?? 0
    }

    /// Jobs that have ended without a worker, and are still in the backlog.
    package func endedInBacklog(atMost limit: Int) async throws -> [JobIdentity] {
        try await pool.execute(SQL.endedInBacklog(limit: limit))
    }
}
