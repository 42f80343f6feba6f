import FleetDuties
import FleetModel
import FleetStore
import PostgresClient

package struct RunRetryAnswer: Sendable, Equatable {
    package enum Outcome: String, Sendable {
        /// The request to cancel is lifted, if there was one. ``RunRetryAnswer/retried`` can be 0.
        case retried
        /// The ledger has no job of the run, and no request to cancel it.
        case unknown
        /// Nothing was changed: a job that was asked to stop, a clean-up job, or another tick of its schedule still runs.
        /// Try again when it has ended.
        case busy
    }

    package let outcome: Outcome
    /// Jobs that run again.
    package let retried: Int
    /// Whether a request to cancel the run was lifted.
    package let wasCancelled: Bool
    /// For ``Outcome/busy``: one such job.
    package let busyJob: JobIdentity?
}

extension FleetStore {
    /// A job that must end before the run can be retried.
    package func busyJob(ofRun name: String) async throws -> String? {
        try await pool.execute(SQL.runBusyJob(run: name))
    }

    /// - Parameter jobs: those that have ended and run again, as `SUBSYSTEM/KEY`.
    package func retryRun(_ name: String, repeating jobs: [String] = []) async throws -> RunRetryAnswer {
        let row = try await pool.execute(SQL.runRetry(run: name, repeatedJobs: jobs))
        return try RunRetryAnswer(
            outcome: .init(stored: row.outcome), retried: row.retried, wasCancelled: row.wasCancelled,
            busyJob: row.busyJob.flatMap { JobIdentity($0) })
    }

    /// Retries the jobs that the retry of one run has missed.
    ///
    /// - Returns: false if no run was due for that.
    @discardableResult
    package func sweepRetriedRun(term: Int64) async throws -> Bool {
        try await pool.execute(SQL.sweepLiftedRun(term: term)) > 0
    }
}

extension DutyContext {
    /// The duty `retry`.
    func finishRetriesOfRuns(term: Int64) async throws -> Duration {
        try await store.sweepRetriedRun(term: term) ? .zero : .seconds(1)
    }
}
