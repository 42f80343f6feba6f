import FleetModel
import FleetStore

extension FleetStore {
    /// Checks that an attempt still owns its job.
    ///
    /// - Throws: ``ClaimLost`` if it does not, or if the database does not answer.
    package func confirm(_ claimant: LockClaimant) async throws {
        let isOurs: Bool
        do {
            isOurs = try await confirmClaim(claimant.job, token: claimant.token, by: claimant.owner)
        } catch {
            try Task.checkCancellation()
            throw ClaimLost("cannot check whether this attempt still owns \(claimant.job): \(error)")
        }
        if !isOurs {
            throw ClaimLost(
                "this attempt (token \(claimant.token)) no longer owns \(claimant.job); another worker may run it")
        }
    }
}
