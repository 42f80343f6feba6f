import DequeModule

/// Callers that wait for a connection: first in, first out, with a deadline each, and at most `limit`.
package struct WaiterQueue<Waiter> {
    private var queue = Deque<(waiter: Waiter, deadline: MonotonicInstant)>()
    package let limit: Int

    package init(limit: Int) { self.limit = limit }

    package var count: Int { queue.count }
    /// All callers wait equally long, so the first one expires first.
    package var nextDeadline: MonotonicInstant? { queue.first?.deadline }

    /// - Returns: false if the queue is full.
    package mutating func append(_ waiter: Waiter, deadline: MonotonicInstant) -> Bool {
        guard queue.count < limit else { return false }
        queue.append((waiter, deadline))
        return true
    }

    package mutating func popFirst() -> Waiter? { queue.popFirst()?.waiter }

    package mutating func popExpired(_ now: MonotonicInstant) -> Waiter? {
        guard let first = queue.first, first.deadline <= now else { return nil }
        return queue.popFirst()?.waiter
    }

    package mutating func remove(where matches: (Waiter) -> Bool) -> Waiter? {
        queue.firstIndex { matches($0.waiter) }.map { queue.remove(at: $0).waiter }
    }

    package mutating func removeAll() -> [Waiter] {
        defer { queue.removeAll() }
        return queue.map(\.waiter)
    }
}

/// Decides how many connections to open, and when to retry. It opens none itself.
///
/// While no connection is up, only one attempt is made at a time. So a server that is down gets one attempt per backoff, not one
/// per connection.
package struct ConnectionScheduler {
    package enum Decision: Equatable {
        case retry(at: MonotonicInstant)
        /// No attempt has ever succeeded, and a retry cannot fix this error.
        case giveUp
    }

    package let size: Int
    private let backoff: PostgresBackoff
    private let retriesFirstLogin: Bool
    package private(set) var up = 0
    package private(set) var attempts = 0
    package private(set) var failures = 0
    package private(set) var hasEverConnected = false
    package private(set) var nextAttempt: MonotonicInstant?

    package init(size: Int, backoff: PostgresBackoff, retriesFirstLogin: Bool = false) {
        self.retriesFirstLogin = retriesFirstLogin
        self.size = size
        self.backoff = backoff
    }

    /// Number of attempts to start now. They count as started.
    package mutating func attemptsToStart(_ now: MonotonicInstant) -> Int {
        if let nextAttempt, now < nextAttempt { return 0 }
        let wanted = size - up - attempts
        let allowed = up == 0 || failures > 0 ? min(wanted, 1 - attempts) : wanted
        guard allowed > 0 else { return 0 }
        nextAttempt = nil
        attempts += allowed
        return allowed
    }

    package mutating func succeeded() {
        attempts -= 1
        up += 1
        failures = 0
        nextAttempt = nil
        hasEverConnected = true
    }

    /// - Parameter random: returns a number from 0 to 1.
    package mutating func failed(_ error: PostgresError, _ now: MonotonicInstant, random: () -> Double) -> Decision {
        attempts -= 1
        failures += 1
        if error.forbidsConnecting, !hasEverConnected, !retriesFirstLogin { return .giveUp }
        let at = now + backoff.ceiling(failures: failures) * random()
        nextAttempt = at
        return .retry(at: at)
    }

    package mutating func lost() { up -= 1 }

    /// When the next attempt is due, if one is needed and delayed.
    package var nextDeadline: MonotonicInstant? { up + attempts < size ? nextAttempt : nil }
}
