import FleetModel
import PostgresClient

extension FleetStore {
    /// Discards the job of a rejected message, if the job is stored. Otherwise a job that the dispatcher published, but no worker
    /// can run, would never end.
    ///
    /// - Returns: the job's result, and whether this call ended it. Nil if the message belongs to no stored job, or if its job
    ///   must not run now.
    package func refuse(_ message: RejectedMessage, worker: String) async throws -> (result: JobResult, isNew: Bool)? {
        let job = message.identity
        let refuse = SQL.refuse(
            subsystem: job.subsystem, key: job.key, type: message.type, subject: message.subject,
            headers: JobHeaders.text(message.headers), payloads: message.payloads,
            payloadBytes: Int64(clamping: message.bytes), error: message.failure.document(attempt: 0, worker: worker),
            replyTo: message.replyTo, correlationID: message.correlationID)
        let lock = SQL.lockJob(subsystem: job.subsystem, key: job.key)
        guard let row = try await pool.execute(refuse.after(lock)) else { return nil }
        let state = try JobState(final: row.state)
        let result = JobResult(
            identity: job, type: message.type, state: state, attempt: row.attempt, finishedAt: row.finishedAt.iso8601,
            output: row.output, error: row.error)
        return (result, row.isNew)
    }

    /// What happens to a message in `gaia.dead`.
    package enum DeadLetterChange: Sendable {
        case added, dropped
        /// The broker has confirmed a copy that was published after this time, by the database's clock.
        case retried(since: PostgresTimestamp)
    }

    /// Tells the jobs that wait for these jobs what happens to their messages. Call it before you acknowledge the messages.
    package func noteDeadLetters(_ change: DeadLetterChange, letters: [DeadJob]) async throws {
        if letters.isEmpty { return }
        let jobs = letters.map(\.identity)
        let (subsystems, keys) = (jobs.map(\.subsystem), jobs.map(\.key))
        func note(isDropped: Bool) async throws {
            try await pool.execute(
                SQL.deadLetterNote(
                    isDropped: isDropped, subsystems: subsystems, keys: keys, types: letters.map(\.type),
                    runs: letters.map(\.run), subjects: letters.map(\.subject), reasons: letters.map(\.reason)))
        }
        switch change {
        case .added:
            try await note(isDropped: false)
            // A job that the ledger has is published again, but not at once: its next message may fail in the same way.
            try await noteMessages(of: jobs, for: .seconds(600))
        case .dropped: try await note(isDropped: true)
        case .retried(let since):
            try await pool.execute(SQL.deadLetterForget(subsystems: subsystems, keys: keys, before: since))
        }
    }

    /// The same for messages of which the ledger must keep only the key, such as those for an erased person.
    package func noteDeadLetters(_ change: DeadLetterChange, of jobs: [JobIdentity]) async throws {
        try await noteDeadLetters(change, letters: jobs.map { DeadJob($0) })
    }
}
