import FleetDuties
import FleetStore

extension DutyContext {
    /// Ends jobs whose cancellation or expiry would otherwise take effect only at their next claim, after a pause or a wait.
    func cancelJobs(term: Int64) async throws -> Duration {
        let batchMax = 1_000
        let ended = try await store.cancelWaiting(term: term, atMost: batchMax)
        let expired = try await store.expireJobs(term: term, atMost: batchMax)
        return max(ended, expired) == batchMax ? .zero : .seconds(1)
    }
}
