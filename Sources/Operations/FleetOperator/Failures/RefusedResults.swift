import FleetStore
import PostgresClient

/// The unpublished results of one type for one destination.
package struct UnpublishedGroup: Codable, Sendable, Equatable {
    /// Nil for `gaia.results`.
    package let replyTo: String?
    package let type: String
    /// How many the leader still repeats, and how many wait for an operator.
    package let repeating, givenUp: Int
    /// When the first was refused.
    package let since: String

    package init(replyTo: String?, type: String, repeating: Int, givenUp: Int, since: String) {
        (self.replyTo, self.type, self.repeating, self.givenUp) = (replyTo, type, repeating, givenUp)
        self.since = since
    }
}

extension FleetStore {
    /// The largest groups first. Together they count at most `FleetStore.countMax` results.
    package func unpublishedGroups() async throws -> [UnpublishedGroup] {
        try await pool.execute(SQL.unpublishedGroups(countMax: FleetStore.countMax))
    }

    /// Lets the leader begin again with unpublished results, or deletes them.
    ///
    /// - Parameter destination: a reply queue, or empty for `gaia.results`. Nil for all.
    /// - Returns: their number.
    package func decideUnpublished(for destination: String?, drops: Bool) async throws -> Int {
        let query =
            drops ? SQL.unpublishedDrop(destination: destination) : SQL.unpublishedRetry(destination: destination)
        return Int(try await pool.execute(query))
    }
}
