import FleetStore

/// Releases, blocks or cancels the jobs that wait for other jobs. It compares all open dependencies with the ledger, a page at a
/// time and over and over. So it finds whatever `WakeDuty` was not told, and there is no counter that a crash could lose.
actor WorkflowDuty {
    private let store: FleetStore
    private let poll: Duration
    /// Where the present pass is, and whether it has changed anything.
    private var pass: (last: Dependency?, hasChanged: Bool) = (nil, false)

    /// Dependencies per round.
    static let pageSize = 1_000
    /// The pause after a page without changes, as a multiple of the time that it took. So waiting uses at most a fifth of one
    /// connection's time, however many jobs wait.
    static let idleFactor = 4

    init(store: FleetStore, poll: Duration) { (self.store, self.poll) = (store, poll) }

    func round(term: Int64) async throws -> Duration {
        let began = ContinuousClock.now
        let review = try await store.reviewDependencies(after: pass.last, atMost: Self.pageSize, term: term)
        let hasChanged = pass.hasChanged || review.hasChanged
        pass = (review.last, review.last != nil && hasChanged)
        let pause = review.hasChanged ? .zero : (.now - began) * Self.idleFactor
        // A change can lead to others, as when a chain is cancelled.
        return review.last != nil || hasChanged ? pause : max(pause, poll)
    }
}
