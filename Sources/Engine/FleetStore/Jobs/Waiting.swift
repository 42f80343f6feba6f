import FleetModel
import PostgresClient

extension FleetStore {
    /// Adds a waiter, so that the job's result is also sent to its queue, unless the job has already ended.
    ///
    /// - Returns: the job's state. Unless that is final, the result will be sent. Nil if the job is not stored yet. Then call this
    ///   again until it is: a claim that has already begun does not see the waiter, and that job's end tells nobody.
    package func addWaiter(_ waiter: Waiter) async throws -> JobState? {
        if let state = try await note(waiter) { return state }
        // There was no row to lock, so the job may have been claimed and completed meanwhile.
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
