import FleetModel
import FleetStore

/// Cancels the stored jobs of cancelled runs. It also ends jobs whose cancellation or expiry would otherwise take effect only at
/// their next claim, after a pause or a wait.
struct CancelDuty: Duty {
    let store: FleetStore
    let wakeUp = AsyncSignal()

    var name: String { "cancel" }

    static let batchMax = 1_000
    static let interval: Duration = .seconds(1)

    func round(term: Int64) async throws -> Duration {
        let hasMoreRuns = try await store.sweepCancelledRun(term: term)
        let ended = try await store.cancelWaiting(term: term, atMost: Self.batchMax)
        let expired = try await store.expireJobs(term: term, atMost: Self.batchMax)
        return hasMoreRuns || max(ended, expired) == Self.batchMax ? .zero : Self.interval
    }
}
