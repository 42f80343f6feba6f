import FleetStore
import PostgresClient

/// Workers that run the same release, with the same types and schemas.
package struct ReleaseRecord: Codable, Sendable, Equatable {
    /// Their setting `worker.release`.
    package let release: String?
    /// See ``WorkerRecord/version``.
    package let version: String
    /// Their names.
    package let workers: [String]
    /// The types that they have handlers for. Empty if their version does not report them.
    package let types: [String]
}

extension FleetStore {
    /// The releases of the workers that hold a lease, the oldest first. Remote workers count only if they name one, or their types.
    package func releases() async throws -> [ReleaseRecord] {
        try await pool.execute(SQL.statusReleases(atMost: Self.workersMax))
    }
}
