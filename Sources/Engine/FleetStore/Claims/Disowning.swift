import FleetModel
import PostgresClient

/// How a worker gives up claims that no handler has seen.
extension FleetStore {
    /// Frees jobs that do not run, but that this epoch may have claimed by a call whose answer was lost.
    package func disown(_ identities: [JobIdentity], by owner: WorkerEpoch) async throws {
        try await disown(claims(of: identities, by: owner))
    }

    /// The claims that an epoch has on these jobs.
    package func claims(of identities: [JobIdentity], by owner: WorkerEpoch) async throws -> [ClaimID] {
        try await pool.execute(
            SQL.owned(
                subsystems: identities.subsystems, keys: identities.keys, worker: owner.worker, epoch: owner.epoch))
    }

    /// The write names tokens, because it can reach the database late, after this epoch has claimed and started the jobs again.
    package func disown(_ claims: [ClaimID]) async throws {
        if claims.isEmpty { return }
        try await pool.execute(SQL.disown(subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens))
    }
}
