// What the rows of several statements about jobs have in common.

import FleetModel
import PostgresClient

/// A row that names a job.
package protocol JobRow {
    var subsystem: String { get }
    var key: String { get }
}

extension JobRow {
    package var identity: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
}

extension SQL.ClaimRow: JobRow {}
extension SQL.ReadBackRow: JobRow {}
extension SQL.DueRow: JobRow {}
extension SQL.NormaliseRow: JobRow {}
extension SQL.JobsEndedRow: JobRow {}

/// A row with the result of its job. The columns are null if the statement has found no job.
protocol ResultRow: JobRow {
    var type: String? { get }
    /// Stays text, so that a state that this program does not know affects only its own job.
    var state: String? { get }
    var attempt: Int? { get }
    var finishedAt: PostgresTimestamp? { get }
    var output: String? { get }
    var error: String? { get }
}

extension ResultRow {
    /// - Throws: unless the job has ended.
    func result() throws -> JobResult {
        guard let type, let state, let attempt else { throw InvalidRow(description: "there is no such job") }
        return try JobResult(
            ended: identity, type: type, state: state, attempt: attempt, finishedAt: finishedAt, output: output,
            error: error)
    }

    /// Nil if there is no such job, if it has not ended, or if this program does not know its state.
    var storedResult: JobResult? {
        guard let type, let state = state.flatMap(JobState.init(rawValue:)), let attempt, let finishedAt else {
            return nil
        }
        return JobResult(
            identity: identity, type: type, state: state, attempt: attempt, finishedAt: finishedAt.iso8601,
            output: output, error: error)
    }
}

extension SQL.ClassifyRow: ResultRow {}
extension SQL.ResultsDueRow: ResultRow {}
extension SQL.UnpublishedDueRow: ResultRow {}

extension JobResult {
    /// From the columns of a job that has ended.
    ///
    /// - Throws: ``UnknownState`` unless `name` is a final state.
    init(
        ended job: JobIdentity, type: String, state name: String, attempt: Int, finishedAt: PostgresTimestamp?,
        output: String?, error: String?
    ) throws {
        let state = try JobState(final: name)
        guard let finishedAt else {
            throw PostgresError(kind: .decoding, message: "\(job) has the state '\(name)', but no finished_at")
        }
        self.init(
            identity: job, type: type, state: state, attempt: attempt, finishedAt: finishedAt.iso8601, output: output,
            error: error)
    }
}

/// Why the row of a job cannot be used.
struct InvalidRow: Error, CustomStringConvertible {
    let description: String
}
