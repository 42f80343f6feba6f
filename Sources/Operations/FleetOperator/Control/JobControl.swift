import FleetModel
import PostgresClient

/// The result of a request to cancel a job.
package enum CancelAnswer: String, Sendable {
    /// It had not started, and never will.
    case cancelled
    /// It is running, and its worker cancels it. Or it winds down: it stops its children, and undoes its steps.
    case requested
    /// There is no such job yet. If it arrives, it is cancelled.
    case noted
    /// It has already ended.
    case finished
}

/// An operator's decision about an indeterminate job.
package enum Resolution: Sendable {
    /// It took effect. `output` is JSON text.
    case succeeded(output: String?)
    case discarded
    /// Only for a step: the job goes on without it.
    case skipped
}

extension FleetStore {
    /// Notifies workers that jobs were cancelled, or that something was paused or resumed.
    package static let controlChannel = "gaia_control"
    /// Asks workers to report now.
    package static let reportChannel = "gaia_report"
    /// Notifies the leader that jobs are due.
    package static let scheduledJobsChannel = "gaia_scheduled_job"
    /// The payload which says that other transactions may commit without a notification. See notifying.functions.sql.
    package static let morePayload = "more"

    package func cancel(_ identity: JobIdentity, reason: String) async throws -> CancelAnswer {
        let answer = try await pool.execute(
            SQL.cancel(subsystem: identity.subsystem, key: identity.key, reason: reason))
        return try CancelAnswer(stored: answer)
    }

    /// Discards the jobs that have expired.
    ///
    /// - Returns: how many jobs it has looked at.
    package func expireJobs(term: Int64, atMost limit: Int) async throws -> Int {
        try await pool.execute(SQL.expireJobs(limit: limit, term: term)) ?? 0
    }

    /// - Parameter step: the step that the decision is about, or nil for the whole job.
    /// - Returns: nil if the job was resolved. Otherwise its state, which was not indeterminate, or "unknown" if there is no such
    ///   job.
    package func resolve(
        _ identity: JobIdentity, as resolution: Resolution, reason: String, step: String? = nil, token: Int64? = nil
    ) async throws -> String? {
        let (word, output): (String, String?) =
            switch resolution {
            case .succeeded(let output): ("succeeded", output)
            case .discarded: ("discarded", nil)
            case .skipped: ("skipped", nil)
            }
        let answer = try await pool.execute(
            SQL.resolve(
                token: token, subsystem: identity.subsystem, key: identity.key, decision: word, output: output,
                reason: reason, step: step))
        return answer == "resolved" ? nil : answer
    }

    /// Makes a delayed job, a retry or a job that sleeps due now. One that waits only for signals or calls is an error.
    ///
    /// - Returns: false if the job does not wait for a time.
    package func runNow(_ identity: JobIdentity) async throws -> Bool {
        try await pool.execute(SQL.runNow(subsystem: identity.subsystem, key: identity.key))
    }

    /// Moves a job that waits for a time or for other jobs. For any other job, the error says why it cannot move.
    ///
    /// - Parameters:
    ///   - time: in milliseconds since 1970.
    ///   - delay: from now. It applies if there is no `time`.
    /// - Returns: when the job is due, as ISO 8601 in UTC; nil if there is no such job.
    package func reschedule(_ identity: JobIdentity, to time: Int64? = nil, after delay: Duration = .zero) async throws
        -> String?
    {
        try await pool.execute(
            SQL.reschedule(
                subsystem: identity.subsystem, key: identity.key, at: time.map(PostgresTimestamp.init(milliseconds:)),
                delay: delay))
    }

    /// Makes a job that waits in steps due now. Its waits stay open.
    ///
    /// - Returns: false if the job does not wait in a step.
    package func wakeNow(_ identity: JobIdentity) async throws -> Bool {
        try await pool.execute(SQL.wakeNow(subsystem: identity.subsystem, key: identity.key))
    }

    /// The jobs that this worker runs and that were cancelled, with the reasons.
    package func cancelledJobs(_ owner: WorkerEpoch) async throws -> [(identity: JobIdentity, reason: String)] {
        try await pool.execute(SQL.cancelledJobs(worker: owner.worker, epoch: owner.epoch))
            .map { (JobIdentity(subsystem: $0.subsystem, key: $0.key), $0.reason) }
    }

    /// Stores that this attempt is about to run alone.
    ///
    /// - Returns: false if the token no longer owns the job.
    package func runAlone(_ identity: JobIdentity, token: Int64) async throws -> Bool {
        try await pool.execute(SQL.runAlone(subsystem: identity.subsystem, key: identity.key, token: token)) > 0
    }

    /// Stores the progress of running jobs.
    package func note(_ progress: [(identity: JobIdentity, token: Int64, progress: JobProgress)]) async throws {
        if progress.isEmpty { return }
        let claims = progress.map { ClaimID($0.identity, token: $0.token) }
        try await pool.execute(
            SQL.progress(
                subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens,
                documents: progress.map { $0.progress.document }))
    }

    /// The statement that stores the last progress of attempts. It must follow their completions, in the same transaction.
    package static func notingLast(_ progress: [(claim: ClaimID, progress: JobProgress)]) -> PostgresQuery<Void> {
        if progress.isEmpty { return .skipped(()) }
        let claims: [ClaimID] = progress.map { $0.claim }
        return SQL.lastProgress(
            subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens,
            documents: progress.map { $0.progress.document }
        ).map { _ in }
    }
}
