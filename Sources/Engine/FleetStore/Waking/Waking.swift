import PostgresClient

extension FleetStore {
    /// Notifies the leader that `gaia.wake` has new rows.
    package static let wakeChannel = "gaia_wake"

    /// Follows the oldest rows of `gaia.wake`. Rows stay if their job is locked, or if they cause an error.
    ///
    /// - Returns: how many rows were followed, whether any are left, and one of the errors.
    package func followWakes(
        atMost limit: Int, term: Int64
    ) async throws -> (followed: Int, hasMore: Bool, failure: String?) {
        let round = try await pool.execute(SQL.followWakes(limit: limit, term: term))
        return round.map { ($0.followed, $0.hasMore, $0.failure) } ?? (0, false, nil)
    }
}
