import FleetStore
import PostgresClient

/// Why a subsystem cannot be removed: something still needs it.
package enum SubsystemNeed: Sendable, Equatable {
    case worker(String)
    case schedule(String)
    case job(String)
    /// Only this `gaia web`, which moves the jobs from the queue to the backlog.
    case intake(String)
}

extension FleetStore {
    /// Something that still needs a subsystem, or nil.
    package func need(ofSubsystem name: String) async throws -> SubsystemNeed? {
        let row = try await pool.execute(SQL.needsSubsystem(subsystem: name))
        if let worker = row.worker { return .worker(worker) }
        if let schedule = row.schedule { return .schedule(schedule) }
        if let job = row.job { return .job(job) }
        return row.intake.map { .intake($0) }
    }

    /// Removes a type, or a subsystem with its types. If a worker still has them, they are known again when it restarts.
    ///
    /// - Returns: false if there was nothing with this name.
    package func forget(type name: String) async throws -> Bool {
        try await pool.execute(SQL.forgetTypes(name: name)) > 0
    }
}
