import FleetModel
import FleetStore
import PostgresClient

/// A time in which a job, or one of its attempts or steps, did one thing.
package struct TimeSpan: Sendable {
    package enum Kind: String, Sendable, CaseIterable {
        /// For other jobs, a time or a signal.
        case waiting
        /// For a worker.
        case queued
        case running
        /// It ran, and ended with an error.
        case failed
        /// From a failed attempt to the next one.
        case retrying
    }

    package let kind: Kind
    /// The name of the attempt or the step. Nil for the times before and between attempts.
    package let name: String?
    /// The number of the step.
    package let step: Int?
    /// The state of the attempt or the step, or the code of its error.
    package let state: String
    /// Seconds since 1970. A span that is not over ends now.
    package let start, end: Double
}

extension FleetStore {
    /// The spans of each job, by their start.
    ///
    /// - Parameter stepsMax: if a job has more steps, they are all left out.
    package func spans(of jobs: [JobIdentity], stepsMax: Int) async throws -> [[TimeSpan]] {
        var spans: [[TimeSpan]] = Array(repeating: [], count: jobs.count)
        let query = SQL.jobTimelines(
            stepsMax: Int64(stepsMax), subsystems: jobs.map(\.subsystem), keys: jobs.map(\.key))
        for row in try await pool.execute(query) { spans[Int(row.position)] = try JobTimeline(row).spans }
        return spans
    }
}

extension JobTimeline {
    fileprivate init(_ row: SQL.JobTimelinesRow) throws {
        self.init(
            state: try JobState(stored: row.state), now: row.now.microsecondsSinceUnixEpoch,
            createdAt: row.createdAt.microsecondsSinceUnixEpoch)
        (attempt, release) = (row.attempt, row.release)
        (hasBegun, lacksWaits) = (row.hasBegun, row.lacksWaits)
        dueAt = row.dueAt?.microsecondsSinceUnixEpoch
        queuedAt = row.queuedAt?.microsecondsSinceUnixEpoch
        startedAt = row.startedAt?.microsecondsSinceUnixEpoch
        claimedAt = row.claimedAt?.microsecondsSinceUnixEpoch
        retriedAt = row.retriedAt?.microsecondsSinceUnixEpoch
        finishedAt = row.finishedAt?.microsecondsSinceUnixEpoch
        errors = try PayloadCoding.decode([Failure].self, from: Array(row.errors.utf8))
        steps = try PayloadCoding.decode([Step].self, from: Array(row.steps.utf8))
    }
}
