import FleetModel
import PostgresClient

extension FleetStore {
    /// Discards the job of a rejected message, if the job is stored. Otherwise a job that the dispatcher published, but no worker
    /// can run, would never end.
    ///
    /// - Returns: the job's result, and whether this call ended it. Nil if the message belongs to no stored job, or if its job
    ///   must not run now.
    package func refuse(_ message: RejectedMessage, worker: String) async throws -> (result: JobResult, isNew: Bool)? {
        let job = message.identity.values
        let values: [PostgresValue] = [
            .text(message.type), message.payloads.map { .textArray($0) } ?? .null,
            .int64(Int64(clamping: message.bytes)), .optional(message.replyTo), .optional(message.correlationID),
            .text(message.failure.document(attempt: 0, worker: worker)),
        ]
        let rows = try await pool.pipeline([(SQL.lockJob, job), (SQL.refuse, job + values)])[1]
        guard let row = rows.first else { return nil }
        return (try row.result(of: message.identity), try row.get("is_new"))
    }

    /// What happens to a message in `gaia.dead`.
    package enum DeadLetterChange: Sendable {
        case added, dropped
        /// The broker has confirmed a copy that was published after this time, by the database's clock.
        case retried(since: PostgresTimestamp)
    }

    /// Tells the jobs that wait for these jobs what happens to their messages. Call it before you acknowledge the messages.
    package func noteDeadLetters(_ change: DeadLetterChange, of jobs: [JobIdentity]) async throws {
        if jobs.isEmpty { return }
        switch change {
        case .added:
            try await pool.execute(SQL.deadLetterNote, jobs.values + [.bool(false)])
            // A job that the ledger has is published again, but not at once: its next message may fail in the same way.
            try await noteMessages(of: jobs, for: .seconds(600))
        case .dropped: try await pool.execute(SQL.deadLetterNote, jobs.values + [.bool(true)])
        case .retried(let since): try await pool.execute(SQL.deadLetterForget, jobs.values + [.timestamp(since)])
        }
    }
}
