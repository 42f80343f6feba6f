import FleetModel
import FleetStore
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
    package func cancel(_ identity: JobIdentity, reason: String) async throws -> CancelAnswer {
        let answer = try await pool.execute(
            SQL.cancel(subsystem: identity.subsystem, key: identity.key, reason: reason))
        return try CancelAnswer(stored: answer)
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
}
