import FleetModel
import PostgresClient

/// A row of `gaia.subsystem`.
package struct SubsystemRecord: Sendable, Equatable {
    package let name: String
    package let mode: SubsystemMode
    /// Whether remote workers serve it.
    package let isRemote: Bool
    /// The SQL function with which a feature chooses among its jobs. With one, its subjects have no shares.
    package let chooser: String?

    package init(name: String, mode: SubsystemMode, isRemote: Bool = false, chooser: String? = nil) {
        (self.name, self.mode, self.isRemote, self.chooser) = (name, mode, isRemote, chooser)
    }
}

extension SubsystemMode: PostgresText {}

extension FleetStore {
    package static let weights = 0.01...1_000.0
    /// The most subjects of a subsystem with another weight than 1.
    package static let weightsMax = 10_000

    package func subsystemRecords() async throws -> [SubsystemRecord] {
        try await pool.execute(SQL.subsystemRecords(limit: Self.typesMax))
    }

    /// Lets Swift workers serve a subsystem, and adds it if it is unknown. It keeps its mode.
    package func serveDirectly(_ subsystem: String) async throws {
        try await remember(subsystems: [subsystem])
        try await pool.execute(SQL.subsystemServeDirectly(subsystem: subsystem))
    }

    /// Keeps `gaia web` from consuming a subsystem's queue for this long. Nil lets it go on.
    package func markRemoving(_ subsystem: String, for time: Duration?) async throws {
        try await pool.execute(SQL.subsystemRemoving(span: time, subsystem: subsystem))
    }

    /// Sets where the new jobs of a subsystem wait, and adds the subsystem if it is unknown. Jobs that wait already stay where they are.
    ///
    /// - Returns: false if remote workers serve it and the mode is `fifo`. Then nothing has changed.
    @discardableResult
    package func setMode(_ mode: SubsystemMode, of subsystem: String) async throws -> Bool {
        try await pool.execute(SQL.subsystemSetMode(subsystem: subsystem, mode: mode.rawValue))
    }

    /// The name of a schedule of the subsystem whose jobs need the mode `fair`, or nil.
    package func scheduleThatNeedsFair(in subsystem: String) async throws -> String? {
        try await pool.execute(SQL.subsystemFairSchedule(subsystem: subsystem))
    }

    /// - Parameter subject: empty for the jobs without a subject.
    /// - Returns: false if the subsystem has ``weightsMax`` other weights. Then nothing has changed.
    @discardableResult
    package func setWeight(_ weight: Double, of subject: String, in subsystem: String) async throws -> Bool {
        try await pool.execute(
            SQL.weightSet(subject: subject, subsystem: subsystem, weight: weight, weightsMax: Int64(Self.weightsMax)))
    }

    /// The weights other than 1, sorted by subject.
    package func weights(in subsystem: String, atMost limit: Int = weightsMax) async throws -> [SubjectWeight] {
        try await pool.execute(SQL.weightList(subsystem: subsystem, limit: limit))
    }

    /// Lets the group of a discarded job go on without it.
    ///
    /// - Returns: false if the job blocks no group.
    package func skipBlocked(_ job: JobIdentity) async throws -> Bool {
        try await pool.execute(SQL.skipBlocked(subsystem: job.subsystem, key: job.key))
    }
}

package struct SubjectWeight: Codable, Sendable, Equatable {
    package let subject: String
    package let weight: Double
}
