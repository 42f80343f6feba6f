import Synchronization

/// Limits for tests of handlers. They work without a fleet. Names that are not configured are not limited.
public final class InMemoryLimits: JobLimits, RefundingLimits {
    /// A rate in units per second, and the burst that is allowed.
    public struct Rate: Sendable {
        package var perSecond: Double
        package var burst: Double

        /// Creates a rate of `perSecond` units per second. Up to `burst` units can be taken at once.
        public init(perSecond: Double, burst: Double) {
            self.perSecond = perSecond
            self.burst = burst
        }
    }

    private struct State {
        var buckets: [String: TokenBucket] = [:]
        var free: [String: Int]
        var closed: [String: ContinuousClock.Instant] = [:]
        var spent: [String: Int] = [:]
    }

    private let state: Mutex<State>
    private let lastPermit = Atomic<Int64>(0)
    /// How often a waiting task checks for a free permit.
    private static let pollInterval: Duration = .milliseconds(5)

    /// Creates limits that nobody has used yet.
    ///
    /// - Parameters:
    ///   - rates: rate limits by name.
    ///   - concurrency: concurrency limits by name.
    public init(rates: [String: Rate] = [:], concurrency: [String: Int] = [:]) {
        let now = ContinuousClock.now
        state = Mutex(
            State(
                buckets: rates.mapValues { TokenBucket(rate: $0.perSecond, burst: $0.burst, now: now) },
                free: concurrency))
    }

    /// How many units were used of each name, limited or not.
    public var spent: [String: Int] { state.withLock { $0.spent } }

    /// The closed names, and how long each stays closed.
    public var closed: [String: Duration] {
        state.withLock { state in
            let now = ContinuousClock.now
            return state.closed.filter { $0.value > now }.mapValues { $0 - now }
        }
    }

    /// Takes units of a rate, and waits for them in real time.
    public func spend(_ units: Int, of name: String, within limit: Duration) async throws {
        try await wait(for: name, units: units, within: limit) { state, now in
            if let pause = state.buckets[name]?.take(Double(units), now: now) { return pause }
            state.spent[name, default: 0] += units
            return nil
        }
    }

    /// Returns units of a rate.
    package func refund(_ units: Int, of name: String) {
        state.withLock { state in
            _ = state.buckets[name]?.take(-Double(units), now: .now)
            state.spent[name, default: 0] -= units
        }
    }

    /// Takes a permit, and waits for it in real time.
    public func enter(_ name: String, within limit: Duration) async throws -> LimitPermit {
        try await wait(for: name, within: limit) { state, _ in
            if let free = state.free[name] {
                if free == 0 { return Self.pollInterval }
                state.free[name] = free - 1
            }
            return nil
        }
        return LimitPermit(name: name, number: lastPermit.add(1, ordering: .relaxed).newValue)
    }

    /// Returns a permit.
    public func leave(_ permit: LimitPermit) {
        state.withLock { state in
            if let free = state.free[permit.name] { state.free[permit.name] = free + 1 }
        }
    }

    /// Closes a limit for the pause, but at most for a day.
    public func close(_ name: String, for pause: Duration) {
        let until = ContinuousClock.now + min(pause, LimitBound.closeMax)
        state.withLock { $0.closed[name] = max($0.closed[name] ?? until, until) }
    }

    /// - Parameter attempt: takes what is needed and returns nil, or returns how long to wait before the next try.
    private func wait(
        for name: String, units: Int = 1, within limit: Duration,
        _ attempt: (inout sending State, ContinuousClock.Instant) -> Duration?
    ) async throws {
        try LimitBound.checkNotReserved(name)
        let end = ContinuousClock.now + limit
        while true {
            try Task.checkCancellation()
            let now = ContinuousClock.now
            let pause = try state.withLock { state -> Duration? in
                if let until = state.closed[name], until > now {
                    throw LimitError.closed(name: name, reopens: until - now)
                }
                return attempt(&state, now)
            }
            guard let pause else { return }
            guard now + pause <= end else { throw LimitError.busy(name: name, retryAfter: pause, units: units) }
            try await Task.sleep(for: pause)
        }
    }
}
