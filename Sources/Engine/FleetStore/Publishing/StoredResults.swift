import FleetModel
import PostgresClient

/// A job that has ended without a worker that could publish its result: the ledger ended it, or its worker failed to.
package struct DueResult: Sendable {
    package let identity: JobIdentity
    package var dueAt: PostgresTimestamp
    /// Nil if the job is gone, or has not ended.
    package let result: JobResult?
    /// Without its payload. Nil if there is no result, or if its type is invalid.
    package let job: Job?
    /// It has a row in the backlog, which perhaps no worker will settle.
    package let isInBacklog: Bool
    package let correlationID, traceparent: String?
    /// The job's own reply queue, and those of its waiters.
    package let replies: [(queue: String, correlationID: String)]

    fileprivate init(_ row: SQL.ResultsDueRow) {
        (identity, dueAt, correlationID, traceparent) = (row.identity, row.dueAt, row.correlationID, row.traceparent)
        replies = zip(row.replyQueues, row.replyIDs).map { (queue: $0, correlationID: $1) }
        isInBacklog = row.isInBacklog
        result = row.storedResult
        // A type that was damaged by hand must not hold back the result.
        if let type = result.flatMap({ try? JobType(validating: $0.type) }) {
            job = Job(type: type, key: row.key, payload: [], correlationID: row.correlationID, subject: row.subject)
        } else {
            job = nil
        }
    }
}

/// What a repeat of a stored job gets.
package enum RepeatAnswer: Sendable {
    case finished(JobResult)
    /// Its reply queue, if it has one, gets the result when the job ends.
    case waiting
    /// Another transaction has locked the job, or has deleted it. Ask again.
    case locked
}

extension FleetStore {
    /// Answers repeats of stored jobs, without a claim and without a wait for a lock.
    package func noteRepeats(_ jobs: [Job]) async throws -> [RepeatAnswer] {
        if jobs.isEmpty { return [] }
        var answers = [RepeatAnswer](repeating: .locked, count: jobs.count)
        let query = SQL.noteRepeats(
            subsystems: jobs.map(\.type.subsystem), keys: jobs.map(\.key), replyTos: jobs.map(\.replyTo),
            correlationIDs: jobs.map(\.correlationID))
        for row in try await pool.execute(query) {
            let index = Int(row.number) - 1
            guard row.finishedAt != nil else {
                answers[index] = .waiting
                continue
            }
            answers[index] = .finished(
                try JobResult(
                    ended: jobs[index].identity, type: row.type, state: row.state, attempt: row.attempt,
                    finishedAt: row.finishedAt, output: row.output, error: row.error))
        }
        return answers
    }

    /// The oldest results that the leader must publish; none if the term has ended.
    package func dueResults(atMost limit: Int, term: Int64) async throws -> [DueResult] {
        try await pool.execute(SQL.resultsDue(term: term, limit: limit)).map { DueResult($0) }
    }

    /// - Parameter results: each with the pause before its next try, or with nil if it is done.
    /// - Returns: how many are done.
    @discardableResult
    package func published(_ results: [(due: DueResult, pause: Duration?)], term: Int64) async throws -> Int {
        if results.isEmpty { return 0 }
        let replies = results.flatMap { result in result.due.replies.map { (job: result.due.identity, to: $0) } }
        let query = SQL.resultsPublished(
            subsystems: results.map(\.due.identity.subsystem), keys: results.map(\.due.identity.key),
            dueAts: results.map(\.due.dueAt), pauses: results.map(\.pause), term: term,
            replySubsystems: replies.map(\.job.subsystem), replyKeys: replies.map(\.job.key),
            replyTos: replies.map(\.to.queue), correlationIDs: replies.map(\.to.correlationID))
        return Int(try await pool.execute(query))
    }
}
