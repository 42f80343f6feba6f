/// Whether the database answers this worker. A worker that gets no answer returns its messages to the broker, and accepts no new
/// ones until the database answers. Each renewal of the lease is a request, so `patience` must be longer than their interval.
package struct DatabaseReachability: Sendable {
    private let patience: Duration
    private var open = 0
    /// Since when no request has been answered. A failed request does not reset it. Nil after an answer if no request is open.
    private var silentSince: ContinuousClock.Instant?
    package private(set) var isUnreachable = false

    package init(patience: Duration) { self.patience = patience }

    mutating func asked(at now: ContinuousClock.Instant) {
        open += 1
        silentSince = silentSince ?? now
    }

    mutating func failed() { open -= 1 }

    mutating func answered(at now: ContinuousClock.Instant) {
        open -= 1
        silentSince = open > 0 ? now : nil
        isUnreachable = false
    }

    /// - Returns: whether the database became unreachable just now.
    mutating func becameUnreachable(at now: ContinuousClock.Instant) -> Bool {
        guard !isUnreachable, let silentSince, now - silentSince >= patience else { return false }
        isUnreachable = true
        return true
    }
}
