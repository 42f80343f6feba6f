import FleetModel
import FleetStore

/// This worker's permits under one concurrency limit, and the jobs that wait for a permit. It decides, and does no I/O.
///
/// The worker reports how many permits it uses and wants, and the database answers how many it can use. While a report is being
/// sent, the worker uses no more permits than it reported, since another worker may get the rest.
///
/// ```
///  take ───▶ permit free, no job waits ──▶ taken ──▶ leave
///     └────▶ queue ◀── advance: permits that became free     nextRequest ──▶ database ──▶ handleAnswer
///              └──▶ timeout: busy │ unavailable                (permits used, wanted)      (permits to use)
/// ```
package struct ConcurrencyLimiter: Limiter {
    /// How often the worker reports while a job waits, and how long it keeps a free permit for the next job.
    package static let tick: Duration = .milliseconds(100)

    let name: String
    private var rule: LimitRule
    /// How many permits this worker can use.
    private var share = 0
    /// How many permits the database counts as this worker's.
    private var held = 0
    private var taken: Set<Int64> = []
    private var queue = WaitQueue()
    /// The most permits that were used or waited for, in the current tick and in the last one.
    private var peak = 0
    private var peakBefore = 0
    private var peakAt: ContinuousClock.Instant
    /// This worker or another gets fewer permits than it wants. So free permits are not kept, but returned at once.
    private var isContended = false
    /// The last answer gave this worker fewer permits than it wanted.
    private var isRefused = false
    /// Something has changed, so the next answer may differ.
    private var hasChanged = false
    private var askedAt: ContinuousClock.Instant
    private var retryAt: ContinuousClock.Instant
    /// The report that is being sent, and the first waiter in the queue at that time.
    private var pending: (used: Int, wanted: Int, first: Int64?)?
    private var lastError: String?

    package init(_ name: String, _ rule: LimitRule, now: ContinuousClock.Instant) {
        self.name = name
        self.rule = rule
        (peakAt, askedAt, retryAt) = (now, now - Self.tick, now)
    }

    private var usable: Int { pending.map { min(share, $0.used) } ?? share }
    private var wanted: Int { taken.count + queue.waiters.count }

    static func isLimited(by rule: LimitRule) -> Bool { rule.concurrency != nil }
    package func isIdle(_ now: ContinuousClock.Instant) -> Bool {
        queue.isEmpty && taken.isEmpty && held == 0 && pending == nil
    }

    // MARK: Jobs

    package mutating func take(for waiter: LimitWaiter) -> Bool {
        guard queue.isEmpty, taken.count < usable else { return false }
        taken.insert(waiter.id)
        peak = max(peak, wanted)
        return true
    }

    package mutating func wait(_ waiter: LimitWaiter) -> LimitError? {
        // When all permits are in use, one brief waiter is enough to take the next. More of them would only fill the slots.
        let isFull = isRefused || wanted >= rule.concurrency ?? .max
        if !queue.isEmpty, waiter.isImpatient || waiter.isBrief && isFull {
            return .busy(name: name, retryAfter: Self.tick)
        }
        queue.append(waiter)
        peak = max(peak, wanted)
        hasChanged = true
        return nil
    }

    /// - Returns: whether a job may be waiting for the permit. If not, the next tick returns the permit to the database.
    package mutating func leave(_ number: Int64) -> Bool {
        // Permits of an epoch that has ended are no longer in `taken`.
        taken.remove(number) != nil && (!queue.isEmpty || isContended)
    }

    package mutating func abandon(_ id: Int64) { queue.remove { $0.id == id } }

    /// A job of another worker waits for a permit, or another worker has returned one.
    package mutating func hint() {
        hasChanged = true
        isContended = true
    }

    mutating func clear(_ error: LimitError?) -> [LimitOutcome] { queue.end(with: error) }

    package mutating func change(_ rule: LimitRule) {
        hasChanged = hasChanged || rule != self.rule
        self.rule = rule
    }

    /// The epoch has ended, and its permits with it.
    package mutating func epochEnded() {
        (share, held) = (0, 0)
        taken = []
        hasChanged = !queue.isEmpty
    }

    // MARK: Time

    package mutating func advance(_ now: ContinuousClock.Instant) -> [LimitOutcome] {
        var outcomes: [LimitOutcome] = []
        while taken.count < usable, let waiter = queue.first {
            taken.insert(waiter.id)
            outcomes.append(queue.serveFirst())
        }
        // An impatient job fails with the answer to its request, not here.
        let isAsking = pending != nil
        for waiter in queue.remove(where: { !$0.isImpatient && $0.isLate(now, isAsking: isAsking) }) {
            outcomes.append(LimitOutcome(id: waiter.id, error: lateness(now - waiter.began)))
        }
        if now - peakAt >= Self.tick {
            (peakBefore, peak) = (peak, wanted)
            peakAt = now
        }
        return outcomes
    }

    private func lateness(_ waited: Duration) -> LimitError {
        if let lastError { return .unavailable(name: name, reason: lastError) }
        return .busy(name: name, retryAfter: max(Self.tick, waited))
    }

    package func nextAdvance(_ now: ContinuousClock.Instant) -> ContinuousClock.Instant? {
        queue.isEmpty && held == 0 ? nil : now + Self.tick
    }

    // MARK: Requests

    package mutating func nextRequest(_ now: ContinuousClock.Instant) -> PermitsRequest? {
        guard pending == nil, now >= retryAt else { return nil }
        let isTime = now - askedAt >= Self.tick
        let kept = min(isContended ? wanted : max(wanted, peak, peakBefore), max(wanted, rule.concurrency ?? 0))
        let isLacking = wanted > share && (hasChanged || isTime)
        let isSpare = isContended ? max(taken.count, min(share, wanted)) < held : kept < held && isTime
        guard isLacking || isSpare || hasChanged && held > 0 else { return nil }
        hasChanged = false
        askedAt = now
        pending = (taken.count, kept, queue.first?.id)
        return PermitsRequest(name: name, used: taken.count, wanted: kept)
    }

    package mutating func handleAnswer(_ answer: PermitsAnswer, _ now: ContinuousClock.Instant) -> [LimitOutcome] {
        guard let pending else { return [] }
        self.pending = nil
        lastError = nil
        switch answer {
        case .share(let permits):
            share = permits
            held = max(pending.used, permits)
            isRefused = permits < pending.wanted
            isContended = isRefused
            let served = advance(now)
            return served + queue.failImpatient(pending.first, with: .busy(name: name, retryAfter: Self.tick))
        case .closed(let pause):
            share = min(share, pending.used)
            held = pending.used
            return clear(.closed(name: name, reopens: pause))
        case .unlimited:
            (share, held) = (0, 0)
            taken = []
            return clear(nil)
        case .late, .fenced:
            share = min(share, pending.used)
            retryAt = now + Self.tick
            hasChanged = true
            return []
        }
    }

    /// The database did not answer. It may have got the report, so the worker uses no more permits than it reported.
    package mutating func fail(_ reason: String, retryAfter pause: Duration, _ now: ContinuousClock.Instant)
        -> [LimitOutcome]
    {
        guard let pending else { return [] }
        self.pending = nil
        lastError = reason
        share = min(share, pending.used)
        retryAt = now + pause
        hasChanged = true
        return queue.failImpatient(pending.first, with: .unavailable(name: name, reason: reason))
    }
}
