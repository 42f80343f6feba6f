import DequeModule
import SystemThreads

/// Callers that wait for a connection, with a deadline each, and at most `limit`. Clients take turns; the callers of one client
/// are first in, first out.
package struct WaiterQueue<Waiter> {
    private var queues: [String?: Deque<(waiter: Waiter, deadline: MonotonicInstant)>] = [:]
    /// The clients that wait, the next one first.
    private var turns = Deque<String?>()
    package let limit: Int
    package private(set) var count = 0

    package init(limit: Int) { self.limit = limit }

    /// All callers wait equally long, so the first one of a client expires first.
    package var nextDeadline: MonotonicInstant? { queues.values.lazy.map { $0[0].deadline }.min() }

    func count(except skipped: String?) -> Int { count - (skipped.flatMap { queues[$0]?.count } ?? 0) }

    /// - Returns: false if the queue is full.
    package mutating func append(_ waiter: Waiter, of client: String? = nil, deadline: MonotonicInstant) -> Bool {
        guard count < limit else { return false }
        if queues[client] == nil { turns.append(client) }
        queues[client, default: []].append((waiter, deadline))
        count += 1
        return true
    }

    /// - Parameter skipped: a client that cannot have its turn now.
    package mutating func popFirst(except skipped: String? = nil) -> Waiter? {
        guard let turn = turns.firstIndex(where: { $0 == nil || $0 != skipped }) else { return nil }
        let client = turns.remove(at: turn)
        turns.append(client)
        return remove(at: 0, of: client)
    }

    package mutating func popExpired(_ now: MonotonicInstant) -> Waiter? {
        guard let turn = turns.firstIndex(where: { queues[$0]?.first.map { $0.deadline <= now } == true }) else {
            return nil
        }
        return remove(at: 0, of: turns[turn])
    }

    package mutating func remove(where matches: (Waiter) -> Bool) -> Waiter? {
        for client in turns {
            if let index = queues[client]?.firstIndex(where: { matches($0.waiter) }) {
                return remove(at: index, of: client)
            }
        }
        return nil
    }

    package mutating func removeAll() -> [Waiter] {
        defer { self = WaiterQueue(limit: limit) }
        return queues.values.joined().map(\.waiter)
    }

    private mutating func remove(at index: Int, of client: String?) -> Waiter? {
        let waiter = queues[client]?.remove(at: index).waiter
        count -= 1
        if queues[client]?.isEmpty == true, let turn = turns.lastIndex(of: client) {
            queues[client] = nil
            turns.remove(at: turn)
        }
        return waiter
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

    /// How many connections are needed now.
    package var size: Int
    private var backoff: ReconnectBackoff
    private let retriesFirstLogin: Bool
    package private(set) var up = 0
    package private(set) var attempts = 0
    package private(set) var hasEverConnected = false
    package private(set) var nextAttempt: MonotonicInstant?

    package init(size: Int, backoff: ReconnectBackoff, retriesFirstLogin: Bool = false) {
        self.retriesFirstLogin = retriesFirstLogin
        self.size = size
        self.backoff = backoff
    }

    /// Number of attempts to start now. They count as started.
    package mutating func attemptsToStart(_ now: MonotonicInstant) -> Int {
        if let nextAttempt, now < nextAttempt { return 0 }
        let wanted = size - up - attempts
        let allowed = up == 0 || backoff.hasFailed ? min(wanted, 1 - attempts) : wanted
        guard allowed > 0 else { return 0 }
        nextAttempt = nil
        attempts += allowed
        return allowed
    }

    package mutating func succeeded() {
        attempts -= 1
        up += 1
        backoff.reset()
        nextAttempt = nil
        hasEverConnected = true
    }

    /// - Parameter random: returns a number from 0 to 1.
    package mutating func failed(_ error: PostgresError, _ now: MonotonicInstant, random: () -> Double) -> Decision {
        attempts -= 1
        if error.forbidsConnecting, !hasEverConnected, !retriesFirstLogin { return .giveUp }
        let at = now + backoff.next(fraction: random())
        nextAttempt = at
        return .retry(at: at)
    }

    /// The last connection is replaced at once, also if the server has refused further ones.
    package mutating func lost() {
        up -= 1
        guard up == 0 else { return }
        backoff.reset()
        nextAttempt = nil
    }

    /// When the next attempt is due, if one is needed and delayed.
    package var nextDeadline: MonotonicInstant? { attempts == 0 && up < size ? nextAttempt : nil }
}

/// Adds up for how long something is true in the current period: that callers wait, or that a connection is busy.
struct Stopwatch {
    private let period: Duration
    private var since: MonotonicInstant?
    private var total = Duration.zero
    private(set) var periodEnd: MonotonicInstant

    init(period: Duration, _ now: MonotonicInstant) { (self.period, periodEnd) = (period, now + period) }

    func time(_ now: MonotonicInstant) -> Duration { total + (since ?? now).duration(to: now) }

    mutating func set(_ isTrue: Bool, _ now: MonotonicInstant) { (total, since) = (time(now), isTrue ? now : nil) }

    mutating func beginPeriod(_ now: MonotonicInstant) {
        (total, since, periodEnd) = (.zero, since.map { _ in now }, now + period)
    }
}
