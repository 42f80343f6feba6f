import FleetModel
import FleetStore
import PostgresClient

/// The jobs or steps that a retry treats alike. judging.functions.sql has the rules and the reasons.
package struct RetryLine: Sendable {
    package enum Action: String, Codable, Sendable, CaseIterable, PostgresText { case run, `repeat`, keep, leave }

    package let action: Action
    package let reason: String?
    package let isStep: Bool
    package let count: Int
    /// The job, step or run that the reason is about, for one of them.
    package let other: String?
    /// The first jobs as `SUBSYSTEM/KEY`, or steps. Those of other jobs than the named one are `STEP of SUBSYSTEM/KEY`.
    package let examples: [String]
}

extension [RetryLine] {
    package var runsJobs: Bool { contains { !$0.isStep && ($0.action == .run || $0.action == .repeat) } }
    /// Whether something runs again that has had its effect, or may have had it.
    package var repeatsEffects: Bool { contains { $0.action == .repeat } }
}

/// A job that is discarded, cancelled or indeterminate.
package struct StoppedJob: Sendable {
    package let isIndeterminate: Bool
    /// Why the retry of a run or a filter would leave it alone, and the job, step or run that this is about.
    package let objection, other: String?
    /// Its steps that have begun and have no result.
    package let startedSteps: [String]
    /// The code of its last error, and the step that the error names.
    package let code, step: String?
    /// Whether its end is decided, and it has stopped on the way there.
    package let isWindingDown: Bool
    /// Whether somebody has asked to cancel it.
    package let isCancelRequested: Bool
    /// Whether it is discarded, and it or a failed child has steps that are undone if somebody gives it up.
    package let undoesIfGivenUp: Bool
    /// For the objection `handled`: the first steps that the handler has run after the failure.
    package let laterSteps: [String]
    /// The step whose signal the handler could not decode, if the job was discarded for that reason.
    package let undecodableSignal: String?
    /// A job of another tick of its schedule that has not ended, if the ticks must not overlap.
    package let overlappingJob: String?
}

extension FleetStore {
    /// Runs a discarded, cancelled or indeterminate job again, from its first attempt, under its own key.
    ///
    /// - Parameters:
    ///   - payload: a new one, as the text of `RawJSON`.
    ///   - steps: these run again although they have succeeded or begun. A name that does not fit is an error.
    ///   - token: the fencing token that the operator saw.
    /// - Returns: `retried`, `unknown`, `changed` if the job has another token, or the reason why it is left alone.
    @discardableResult
    package func retry(_ job: JobIdentity, payload: String? = nil, repeating steps: [String] = [], token: Int64? = nil)
        async throws -> String
    {
        try await pool.execute(
            SQL.retry(token: token, subsystem: job.subsystem, key: job.key, payload: payload, repeatedSteps: steps))
    }

    /// What ``retry(_:payload:repeating:token:)`` would do.
    package func retryPlan(_ job: JobIdentity, payload: String? = nil, repeating steps: [String] = []) async throws
        -> [RetryLine]
    {
        try await pool.execute(
            SQL.retryPlan(subsystem: job.subsystem, key: job.key, payload: payload, repeated: steps, run: nil))
    }

    /// What ``retryRun(_:repeating:)`` would do.
    package func retryPlan(ofRun name: String, repeating jobs: [String] = []) async throws -> [RetryLine] {
        try await pool.execute(SQL.retryPlan(subsystem: nil, key: nil, payload: nil, repeated: jobs, run: name))
    }

    /// Nil if there is no such job, or if it is in another state.
    package func stoppedJob(_ job: JobIdentity) async throws -> StoppedJob? {
        try await pool.execute(SQL.stoppedJob(subsystem: job.subsystem, key: job.key))
    }
}
