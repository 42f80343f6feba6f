import FleetModel
import FleetStore
import PostgresClient

package struct SubjectWeight: Codable, Sendable, Equatable {
    package let subject: String
    package let weight: Double
}

/// How operators change the shares of subjects, and let a blocked group go on.
extension FleetStore {
    package static let weights = 0.01...1_000.0

    /// The most subjects of a subsystem with another weight than 1.
    package static let weightsMax = 10_000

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
