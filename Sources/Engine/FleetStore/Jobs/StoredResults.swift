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

    fileprivate init(_ row: PostgresRow) throws {
        let identity = try JobIdentity(subsystem: row.get("subsystem"), key: row.get("key"))
        self.identity = identity
        (dueAt, correlationID, traceparent) = try (row.get("due_at"), row.get("correlation_id"), row.get("traceparent"))
        replies = try zip(row.get("reply_queues", as: [String].self), row.get("reply_ids", as: [String].self)).map {
            (queue: $0, correlationID: $1)
        }
        isInBacklog = try row.get("is_in_backlog")
        result = try row.storedResult(of: identity)
        // A type that was damaged by hand must not hold back the result.
        if let type = result.flatMap({ try? JobType(validating: $0.type) }) {
            job = try Job(
                type: type, key: identity.key, payload: [], correlationID: row.get("correlation_id"),
                subject: row.get("subject"))
        } else {
            job = nil
        }
    }
}

extension PostgresRow {
    /// The result in a row that is joined to its job. Nil if there is no such job, or if it has not ended.
    func storedResult(of identity: JobIdentity) throws -> JobResult? {
        guard let type = try get("type", as: String?.self), let state = JobState(rawValue: try get("state")) else {
            return nil
        }
        return try JobResult(
            identity: identity, type: type, state: state, attempt: get("attempt"), finishedAt: get("finished_at"),
            output: get("output"), error: state == .succeeded ? nil : get("error", as: String?.self))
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
        let replies: [PostgresValue] = [.textArray(jobs.map(\.replyTo)), .textArray(jobs.map(\.correlationID))]
        for row in try await pool.execute(SQL.noteRepeats, jobs.map(\.identity).values + replies) {
            let index = try row.get("number", as: Int.self) - 1
            let hasEnded = try row.get("finished_at", as: PostgresTimestamp?.self) != nil
            answers[index] = try hasEnded ? .finished(row.result(of: jobs[index].identity)) : .waiting
        }
        return answers
    }

    /// The oldest results that the leader must publish; none if the term has ended.
    package func dueResults(atMost limit: Int, term: Int64) async throws -> [DueResult] {
        try await pool.execute(SQL.resultsDue, [.int64(term), .limit(limit)]).map { try DueResult($0) }
    }

    /// - Parameter results: each with the pause before its next try, or with nil if it is done.
    /// - Returns: how many are done.
    @discardableResult
    package func published(_ results: [(due: DueResult, pause: Duration?)], term: Int64) async throws -> Int {
        if results.isEmpty { return 0 }
        let replies = results.flatMap { result in result.due.replies.map { (job: result.due.identity, to: $0) } }
        let values: [PostgresValue] = [
            .int64(term), .textArray(results.map(\.due.identity.subsystem)),
            .textArray(results.map(\.due.identity.key)),
            .timestampArray(results.map(\.due.dueAt)), .int64Array(results.map { $0.pause?.milliseconds }),
            .textArray(replies.map(\.job.subsystem)), .textArray(replies.map(\.job.key)),
            .textArray(replies.map(\.to.queue)), .textArray(replies.map(\.to.correlationID)),
        ]
        return try await pool.execute(SQL.resultsPublished, values).single().get(0, as: Int.self)
    }
}
