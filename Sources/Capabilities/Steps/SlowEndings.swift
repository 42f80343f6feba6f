import FleetModel
import FleetStore
import PostgresClient

/// The jobs that have been winding down or waiting for their children for more than 15 minutes.
package struct SlowEndings: Sendable, Equatable {
    let subsystem, key: String
    package var oldest: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
    /// For how long the oldest has been ending, and whether it winds down.
    package let seconds: Double
    package let isUndoing: Bool
    /// It stops at `FleetStore.countMax`.
    package let jobs: Int

    package init(subsystem: String, key: String, seconds: Double, isUndoing: Bool, jobs: Int) {
        (self.subsystem, self.key, self.seconds) = (subsystem, key, seconds)
        (self.isUndoing, self.jobs) = (isUndoing, jobs)
    }
}

extension FleetStore {
    /// Nil if there are none.
    package func slowEndings() async throws -> SlowEndings? {
        try await pool.execute(SQL.slowEndings(countMax: Self.countMax))
    }
}
