import FleetModel
import FleetStore

/// Follows `gaia.wake`: continues the jobs whose signal has come, whose child has ended, or whose upstream job has changed.
actor WakeDuty {
    private let store: FleetStore
    private let poll: Duration
    /// The pause while only rows of locked jobs are left. Most locks are short, and nothing announces their end.
    private var retry = WakeDuty.retryMin

    /// Rows per round. Each job has a subtransaction, and more than 64 of those slow down other sessions.
    static let batchMax = 50
    static let retryMin: Duration = .milliseconds(2)

    private struct Failure: Error, CustomStringConvertible { let description: String }

    init(store: FleetStore, poll: Duration) { (self.store, self.poll) = (store, poll) }

    func round(term: Int64) async throws -> Duration {
        let round = try await store.followWakes(atMost: Self.batchMax, term: term)
        if let failure = round.failure, round.followed == 0 { throw Failure(description: failure) }
        retry = round.followed > 0 || !round.hasMore ? Self.retryMin : min(retry * 2, poll)
        return !round.hasMore ? poll : round.followed > 0 ? .zero : retry
    }
}
