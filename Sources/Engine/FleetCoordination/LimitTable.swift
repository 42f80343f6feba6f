import FleetModel
import FleetStore

/// The state of all limits that jobs of this worker use or wait for. It decides, and does no I/O.
struct LimitTable {
    /// The immediate answer to a request of a job.
    enum Answer {
        /// The units were used, or the permit with this number was taken. The number is 0 if there is no limit.
        case done(permit: Int64)
        case failed(LimitError)
        /// The job waits, or must wait.
        case wait
    }

    /// What to do after the mutex is unlocked.
    struct Update {
        var outcomes: [LimitOutcome] = []
        /// When to call ``advance(_:)`` next. Nil if nothing waits for a time.
        var next: ContinuousClock.Instant?
    }

    /// The most jobs of one worker that can wait for limits. Further ones fail as busy.
    static let waitersMax = 10_000
    /// The most closed names that wait to be written to the database. Further ones are closed only in this worker.
    static let closingsMax = 10_000

    private var list = LimitLookup()
    /// Names that were closed here and are not yet in the database.
    private var closing: [ExactText: ContinuousClock.Instant] = [:]
    var rates: [ExactText: RateLimiter] = [:]
    var permits: [ExactText: ConcurrencyLimiter] = [:]
    /// The name that each waiter waits for.
    private var waiters: [Int64: String] = [:]
    private var lastID: Int64 = 0
    /// Whether a job has used a limit since the last ``takeIsUsed()``.
    private var isUsed = false

    var waiting: Int { waiters.count }

    /// The id of the next waiter, or the number of the next permit.
    mutating func nextID() -> Int64 {
        lastID += 1
        return lastID
    }

    // MARK: Jobs

    /// Uses units, or waits for them with this id.
    ///
    /// - Parameter id: nil to only try.
    mutating func spend(
        _ units: Double, of name: String, within limit: Duration, as id: Int64?, now: ContinuousClock.Instant
    ) -> Answer {
        isUsed = true
        if let answer = list.open(name, in: &rates, now) { return answer }
        if rates[name]?.spend(units, now: now) == true { return .done(permit: 0) }
        guard let id else { return .wait }
        return wait(id, name) { $0.rates[name]?.wait(id, units: units, within: limit, now: now) }
    }

    /// Takes a permit, or waits for one with this id.
    mutating func enter(_ name: String, within limit: Duration, as id: Int64?, now: ContinuousClock.Instant) -> Answer {
        isUsed = true
        if let answer = list.open(name, in: &permits, now) { return answer }
        let number = id ?? nextID()
        if permits[name]?.enter(number) == true { return .done(permit: number) }
        guard let id else { return .wait }
        return wait(id, name) { $0.permits[name]?.wait(id, within: limit, now: now) }
    }

    private mutating func wait(_ id: Int64, _ name: String, _ join: (inout LimitTable) -> LimitError?) -> Answer {
        if waiters.count >= Self.waitersMax { return .failed(.busy(name: name, retryAfter: .seconds(1))) }
        if let refusal = join(&self) { return .failed(refusal) }
        waiters[id] = name
        return .wait
    }

    /// - Returns: whether a job may be waiting for it.
    mutating func leave(_ permit: LimitPermit) -> Bool { permits[permit.name]?.leave(permit.number) ?? false }

    /// - Returns: whether a job was waiting with this id.
    mutating func abandon(_ id: Int64) -> Bool {
        guard let name = waiters.removeValue(forKey: id) else { return false }
        // It is in one of the two queues.
        rates[name]?.abandon(id)
        permits[name]?.abandon(id)
        return true
    }

    func rule(of name: String) -> LimitRule? { list.rule(of: name) }

    func isLow(_ name: String, now: ContinuousClock.Instant) -> Bool { rates[name]?.isLow(now) ?? false }

    // MARK: Limits and closed names

    mutating func close(_ name: String, until: ContinuousClock.Instant, now: ContinuousClock.Instant) -> Update {
        list.close(name, until: until)
        if LimitBound.isName(name), closing.count < Self.closingsMax || closing[name] != nil {
            closing[name] = max(closing[name] ?? until, until)
        }
        return enforce(now)
    }

    /// Closed names to write to the database.
    func unwritten(now: ContinuousClock.Instant) -> [(name: String, pause: Duration)] {
        closing.filter { $0.value > now }.map { ($0.key.text, $0.value - now) }
    }

    mutating func written(_ names: [(name: String, pause: Duration)], now: ContinuousClock.Instant) {
        closing = closing.filter { entry in
            entry.value > now && !names.contains { ExactText($0.name) == entry.key && now + $0.pause >= entry.value }
        }
    }

    mutating func read(_ found: LimitRules, now: ContinuousClock.Instant) -> Update {
        list = LimitLookup(found, now: now)
        for (name, until) in closing { list.close(name.text, until: until) }
        return enforce(now)
    }

    /// Whether a job has used a limit since the last call.
    mutating func takeIsUsed() -> Bool { exchange(&isUsed, with: false) }

    /// Applies the current limits to the waiting jobs.
    private mutating func enforce(_ now: ContinuousClock.Instant) -> Update {
        update(rates.enforce(list, now) + permits.enforce(list, now))
    }

    /// Other workers may have returned permits of this name, or want some.
    mutating func hint(_ name: String) { permits[name]?.hint() }

    mutating func hintAll() {
        for name in permits.keys { permits[name]?.hint() }
    }

    // MARK: Time and answers

    private mutating func update(_ outcomes: [LimitOutcome], next: ContinuousClock.Instant? = nil) -> Update {
        for outcome in outcomes { waiters[outcome.id] = nil }
        return Update(outcomes: outcomes, next: next)
    }

    mutating func advance(_ now: ContinuousClock.Instant) -> Update {
        let (units, permits) = (rates.advance(now), permits.advance(now))
        return update(units.outcomes + permits.outcomes, next: [units.next, permits.next].compactMap(\.self).min())
    }

    mutating func handleAnswers<SomeLimiter: Limiter>(
        _ limiters: WritableKeyPath<LimitTable, [ExactText: SomeLimiter]>,
        _ answers: [(SomeLimiter.Request, SomeLimiter.Answer)],
        _ now: ContinuousClock.Instant
    ) -> Update {
        var outcomes: [LimitOutcome] = []
        for (request, answer) in answers {
            if let pause = answer.closing { list.close(request.name, until: now + pause) }
            outcomes += self[keyPath: limiters][request.name]?.handleAnswer(answer, now) ?? []
        }
        return update(outcomes)
    }

    /// The database did not answer.
    mutating func fail<SomeLimiter: Limiter>(
        _ limiters: WritableKeyPath<LimitTable, [ExactText: SomeLimiter]>, _ requests: [SomeLimiter.Request],
        _ reason: String,
        retryAfter pause: Duration, _ now: ContinuousClock.Instant
    ) -> Update {
        update(requests.flatMap { self[keyPath: limiters][$0.name]?.fail(reason, retryAfter: pause, now) ?? [] })
    }
}

extension LimitLookup {
    /// Finds or creates the limiter of a name.
    ///
    /// - Returns: the answer if no limiter is needed.
    fileprivate func open<SomeLimiter: Limiter>(
        _ name: String, in limiters: inout [ExactText: SomeLimiter], _ now: ContinuousClock.Instant
    ) -> LimitTable.Answer? {
        if isEmpty { return .done(permit: 0) }
        if let until = closing(of: name, now: now) { return .failed(.closed(name: name, reopens: until - now)) }
        if limiters[name] != nil { return nil }
        guard let rule = rule(of: name), SomeLimiter.isLimited(by: rule) else { return .done(permit: 0) }
        limiters[name] = SomeLimiter(name, rule, now: now)
        return nil
    }
}

extension Dictionary where Key == ExactText, Value: Limiter {
    fileprivate mutating func enforce(_ list: LimitLookup, _ now: ContinuousClock.Instant) -> [LimitOutcome] {
        var outcomes: [LimitOutcome] = []
        for name in keys.map(\.text) {
            if let until = list.closing(of: name, now: now) {
                outcomes += self[name]?.clear(.closed(name: name, reopens: until - now)) ?? []
            }
            if let rule = list.rule(of: name), Value.isLimited(by: rule) {
                self[name]?.change(rule)
            } else {
                outcomes += self[name]?.clear(nil) ?? []
                self[name] = nil
            }
        }
        return outcomes
    }

    fileprivate mutating func advance(_ now: ContinuousClock.Instant) -> LimitTable.Update {
        var update = LimitTable.Update()
        for name in Array(keys) {
            update.outcomes += self[name]?.advance(now) ?? []
            if let next = self[name]?.nextAdvance(now) { update.next = Swift.min(update.next ?? next, next) }
            if self[name]?.isIdle(now) == true { self[name] = nil }
        }
        return update
    }

    mutating func nextRequests(_ now: ContinuousClock.Instant, atMost limit: Int) -> [Value.Request] {
        var requests: [Value.Request] = []
        for name in Array(keys) where requests.count < limit {
            if let request = self[name]?.nextRequest(now) { requests.append(request) }
        }
        return requests
    }

    /// The worker's epoch has ended.
    mutating func epochEnded() {
        for name in keys { self[name]?.epochEnded() }
    }
}
