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
        _ = try await pool.execute(SQL.unwait, Self.arguments(waiter))
    }

    private func note(_ waiter: Waiter) async throws -> JobState? {
        guard let row = try await pool.execute(SQL.wait, Self.arguments(waiter)).first else { return nil }
        return try JobState(stored: row.get(0))
    }

    private static func arguments(_ waiter: Waiter) -> [PostgresValue] {
        [
            .text(waiter.identity.subsystem), .text(waiter.identity.key), .optional(waiter.replyTo),
            .text(waiter.correlationID),
        ]
    }
}
