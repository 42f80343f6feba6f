import FleetModel
import PostgresClient

/// What a worker stores about an attempt between its claim and its completion.
extension FleetStore {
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
