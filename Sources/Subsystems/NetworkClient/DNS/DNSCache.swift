/// Caches answers until their TTL ends. The code is pure; callers pass the time.
///
/// ```
/// store ──▶ cached ── lookup within its TTL ──▶ cached, and most recently used
///            ├─────── TTL over ────────────▶ removed
///            └─────── cache full, and least recently used ──▶ removed (an eviction)
/// ```
package struct DNSCache {
    package struct Limits: Sendable {
        /// Maximum number of answers.
        package var entries: Int
        /// Maximum memory of all answers in bytes, approximately.
        package var bytes: Int
        /// The shortest time to keep an answer, unless its TTL is 0.
        package var ttlMin: Duration
        /// The longest time to keep an answer.
        package var ttlMax: Duration
        /// The longest time to keep a negative answer.
        package var negativeTTLMax: Duration

        package init(
            entries: Int = 10_000, bytes: Int = 16 << 20, ttlMin: Duration = .zero, ttlMax: Duration = .seconds(86_400),
            negativeTTLMax: Duration = .seconds(3_600)
        ) {
            precondition(entries > 0 && bytes > 0, "the cache's limits must be positive")
            self.entries = entries
            self.bytes = bytes
            self.ttlMin = ttlMin
            self.ttlMax = ttlMax
            self.negativeTTLMax = negativeTTLMax
        }
    }

    private struct Entry {
        let question: DNSQuestion
        let answer: DNSAnswer
        let expires: ContinuousClock.Instant
        let cost: Int
        /// Neighbours in the order of use, as indexes of `entries`.
        var older: Int?
        var newer: Int?
    }

    private let limits: Limits
    private var indexes: [DNSQuestion: Int] = [:]
    private var entries: [Entry?] = []
    private var free: [Int] = []
    private var oldest: Int?
    private var newest: Int?
    package private(set) var bytes = 0
    /// Entries that were removed because the cache was full.
    package private(set) var evictions = 0

    package init(limits: Limits) { self.limits = limits }

    package var count: Int { indexes.count }

    /// - Returns: the answer and its remaining lifetime.
    package mutating func lookup(_ question: DNSQuestion, now: ContinuousClock.Instant) -> (
        answer: DNSAnswer, remaining: Duration
    )? {
        guard let index = indexes[question], let entry = entries[index] else { return nil }
        guard entry.expires > now else {
            remove(index)
            return nil
        }
        detach(index)
        attach(index)
        return (entry.answer, entry.expires - now)
    }

    /// Stores an answer for as long as its TTL allows.
    ///
    /// - Returns: for how long; zero if it is not stored.
    @discardableResult
    package mutating func store(_ answer: DNSAnswer, for question: DNSQuestion, now: ContinuousClock.Instant)
        -> Duration
    {
        if let index = indexes[question] { remove(index) }
        let lifetime = lifetime(of: answer)
        let cost = answer.cost + 2 * question.name.wire.count
        guard lifetime > .zero, cost <= limits.bytes else { return .zero }
        while count >= limits.entries || bytes + cost > limits.bytes, let oldest {
            remove(oldest)
            evictions += 1
        }
        let entry = Entry(question: question, answer: answer, expires: now + lifetime, cost: cost)
        let index = free.popLast() ?? entries.count
        if index == entries.count { entries.append(entry) } else { entries[index] = entry }
        indexes[question] = index
        bytes += cost
        attach(index)
        return lifetime
    }

    private func lifetime(of answer: DNSAnswer) -> Duration {
        guard let ttl = answer.ttl, ttl > 0 else { return .zero }
        let most = answer.status == .found ? limits.ttlMax : min(limits.ttlMax, limits.negativeTTLMax)
        return min(max(.seconds(Int64(ttl)), limits.ttlMin), most)
    }

    private mutating func remove(_ index: Int) {
        guard let entry = entries[index] else { return }
        detach(index)
        entries[index] = nil
        free.append(index)
        indexes[entry.question] = nil
        bytes -= entry.cost
    }

    private mutating func detach(_ index: Int) {
        let (older, newer) = (entries[index]?.older, entries[index]?.newer)
        if let older { entries[older]?.newer = newer } else { oldest = newer }
        if let newer { entries[newer]?.older = older } else { newest = older }
    }

    /// Marks an entry as the most recently used.
    private mutating func attach(_ index: Int) {
        entries[index]?.older = newest
        entries[index]?.newer = nil
        if let newest { entries[newest]?.newer = index } else { oldest = index }
        newest = index
    }
}
