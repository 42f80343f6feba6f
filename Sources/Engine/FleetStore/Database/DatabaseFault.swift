import PostgresClient

/// Classifies database errors. If the data of a statement is at fault, a retry cannot help: one job or row is invalid, and all
/// others must continue without it.
package enum DatabaseFault {
    /// - Returns: false for temporary errors, such as a lost connection, and for errors that affect all jobs, such as a missing
    ///   grant.
    package static func isData(_ error: any Error) -> Bool {
        switch error {
        case let error as PostgresError:
            if error.kind == .decoding { return true }
            // 21: a row named twice; 22: data exception; 23: a constraint; 54: program limit exceeded.
            return error.sqlState.map { ["21", "22", "23", "54"].contains($0.prefix(2)) } ?? false
        case is UnknownState: return true
        default: return false
        }
    }

    /// Whether another transaction locked a row for longer than the statement could wait.
    package static func isLock(_ error: any Error) -> Bool { (error as? PostgresError)?.sqlState == "55P03" }

    /// The server's message if it works, but refuses a statement, as when a trigger raises an error for some jobs. Nil for an outage,
    /// and for a missing privilege, which concerns every job.
    package static func refusal(_ error: any Error) -> String? {
        guard let error = error as? PostgresError, let state = error.sqlState, !error.isTransient else { return nil }
        return state == "42501" ? nil : error.message
    }

    /// Whether a statement relied on commits from before a failover or a restore: see `gaia.require_server`.
    package static func isOtherServer(_ error: any Error) -> Bool { (error as? PostgresError)?.sqlState == "GA009" }

    package static func isDiskFull(_ error: any Error) -> Bool {
        (error as? PostgresError)?.sqlState == PostgresError.diskFull
    }

    /// What to check if the server does not answer. Without room for its WAL it stops at once, so no client can learn that cause.
    package static let whyDown = "the server's log: PostgreSQL also stops if the disk of its WAL is full"

    /// Sends a batch in one statement. If data is at fault, it sends each half separately, and so on, until only the invalid
    /// elements have failed.
    ///
    /// - Returns: an answer or an error for each element, in the same order.
    /// - Throws: errors that affect the whole batch.
    package static func isolating<Request, Answer>(
        _ requests: [Request], _ send: ([Request]) async throws -> [Answer]
    ) async throws -> [Result<Answer, any Error>] {
        do {
            return try await send(requests).map { .success($0) }
        } catch  where isData(error) && requests.count > 1 {
            let middle = requests.count / 2
            return try await isolating(Array(requests[..<middle]), send)
                + isolating(Array(requests[middle...]), send)
        } catch  where isData(error) {
            return [.failure(error)]
        }
    }

    /// Whether a statement about another worker or subsystem can still succeed, so that a duty should go on with those. For example,
    /// a feature's trigger has raised an error. False if the database is unreachable, read-only or out of resources.
    package static func isLocal(_ error: any Error) -> Bool {
        if isData(error) || isLock(error) { return true }
        guard let error = error as? PostgresError, error.sqlState != nil else { return false }
        return !error.isTransient || error.kind == .timeout
    }
}
