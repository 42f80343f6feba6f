import FleetModel
import FleetStore
import PostgresClient

/// A subsystem that pull workers serve, with the defaults for its jobs.
package struct PullSubsystem: Sendable, Equatable {
    package let name: String
    package let attemptsMax: Int
    /// How long a claim lasts without progress.
    package let claimLimit: Duration
    /// Whether a job can run again after it was interrupted.
    package let isRepeatable: Bool
}

extension FleetStore {
    /// The subsystems that pull workers serve, sorted by name.
    package func pullSubsystems() async throws -> [PullSubsystem] {
        try await pool.execute(SQL.subsystemList).map {
            try PullSubsystem(
                name: $0.get(0), attemptsMax: $0.get(1), claimLimit: .milliseconds($0.get(2, as: Int.self)),
                isRepeatable: $0.get(3))
        }
    }

    /// Lets pull workers serve a subsystem. Nil keeps a setting; the defaults are 10 attempts, 10 minutes, repeatable.
    ///
    /// - Throws: ``PullRefusal`` if a Swift worker serves it.
    package func serveByPull(
        _ subsystem: String, attemptsMax: Int? = nil, claimLimit: Duration? = nil, isRepeatable: Bool? = nil
    ) async throws {
        let values: [PostgresValue] = [
            .text(subsystem), attemptsMax.map { .int32(Int32(clamping: $0)) } ?? .null,
            claimLimit.map { .int64($0.milliseconds) } ?? .null, isRepeatable.map { .bool($0) } ?? .null,
        ]
        let serving = try await pool.pipeline([(SQL.subsystemLock, []), (SQL.subsystemPull, values)])[1]
        if let worker: String = try serving.first?.get(0) {
            throw PullRefusal(
                .wrongMode, "the Swift worker \(worker) serves \(subsystem); stop it first. No job is lost meanwhile")
        }
    }
}
