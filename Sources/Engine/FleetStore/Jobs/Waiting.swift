import FleetModel
import PostgresClient

extension FleetStore {
    /// Adds a waiter, so that the job's result is also sent to its queue, unless the job has already ended.
    ///
    /// - Returns: the job's state, or nil if it is not stored yet. Unless the state is final, the result will be sent.
    package func addWaiter(_ waiter: Waiter) async throws -> JobState? {
        if let state = try await note(waiter) { return state }
        // There was no row to lock, so the job may have been claimed and completed meanwhile. Now that the waiter is stored,
        // either this call finds the job, or the job's completion finds the waiter.
        return try await note(waiter)
    }

    /// Removes a waiter.
    package func removeWaiter(_ waiter: Waiter) async throws {
        try await pool.execute(
            SQL.unwait(
                subsystem: waiter.identity.subsystem, key: waiter.identity.key, replyTo: waiter.replyTo,
                correlationID: waiter.correlationID))
    }

    private func note(_ waiter: Waiter) async throws -> JobState? {
        let query = SQL.wait(
            subsystem: waiter.identity.subsystem, key: waiter.identity.key, replyTo: waiter.replyTo,
            correlationID: waiter.correlationID)
        return try await pool.execute(query).map { try JobState(stored: $0) }
    }
}
