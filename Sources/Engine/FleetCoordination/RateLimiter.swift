import FleetModel
import FleetStore

/// This worker's units of one rate, and the jobs that wait for more. It decides, and does no I/O.
///
/// The database grants units in batches. Each unit can be used from a certain time on, and waiting jobs get the units in order. A
/// unit that was not used within ``lifetime`` is returned. So a worker cannot save up more than that, which keeps the rate over
/// any period.
///
/// ```
///  take ───▶ units available, no job waits ──▶ done
///     └────▶ queue ◀── advance: units that became available     nextRequest ──▶ database ──▶ handleAnswer
///              └──▶ timeout: busy │ unavailable                    (units needed, units welcome, units returned)
/// ```
package struct RateLimiter: Limiter {
    /// The units of one answer.
    private struct Grant {
        let at: ContinuousClock.Instant
        /// When the first unit becomes available, in seconds after `at`. Below 0 it has been available for that long.
        let ahead: Double
        let rate: Double
        let units: Double
        var used = 0.0

        var left: Double { max(0, units - used) }

        /// How many units are available at this time.
        func unitsAvailable(_ now: ContinuousClock.Instant) -> Double {
            now < at ? 0 : min(units, max(0, ((now - at) / .seconds(1) - ahead) * rate))
        }

        func availableAt(_ number: Double) -> ContinuousClock.Instant { at + .seconds(max(0, ahead + number / rate)) }
    }

    /// How long a unit can be used after it becomes available.
    package static let lifetime: Duration = .milliseconds(200)
    /// No more units are requested while the last granted one is further ahead than this.
    package static let lead: Duration = .milliseconds(100)
    /// A reserve for this time is kept, based on recent use.
    static let reserveSeconds = 0.1
    /// How often timeouts are checked and unused units are returned.
    package static let tick: Duration = .milliseconds(100)
    /// The shortest period for measuring use.
    private static let measure: Duration = .milliseconds(20)
    /// Sums of fractions are not exact.
    private static let tolerance = 1e-6

    let name: String
    private var rule: LimitRule
    private var grants: [Grant] = []
    private var queue = WaitQueue()
    private var unused = 0.0
    /// Recently used units per second.
    private var pace = 0.0
    private var used = 0.0
    private var measuredAt: ContinuousClock.Instant
    private var usedAt: ContinuousClock.Instant
    private var givenBackAt: ContinuousClock.Instant
    /// The request that is being sent: the waiter it is for, and the first waiter in the queue at that time.
    private var pending: (for: Int64?, first: Int64?)?
    private var retryAt: ContinuousClock.Instant
    /// Why the last request failed.
    private var lastError: String?

    package init(_ name: String, _ rule: LimitRule, now: ContinuousClock.Instant) {
        self.name = name
        self.rule = rule
        (measuredAt, usedAt, givenBackAt, retryAt) = (now, now, now, now)
    }

    private var rate: Double { rule.rate ?? .infinity }
    private var left: Double { grants.reduce(0) { $0 + $1.left } }
    /// When the last granted unit becomes available.
    private var end: ContinuousClock.Instant? { grants.last.map { $0.availableAt($0.units) } }

    private func isFarAhead(_ now: ContinuousClock.Instant) -> Bool { end.map { $0 - now > Self.lead } ?? false }

    /// Whether the reserve should be refilled.
    package func isLow(_ now: ContinuousClock.Instant) -> Bool {
        pending == nil && now >= retryAt && left < min(pace, rate) * Self.reserveSeconds / 2
    }

    package func isIdle(_ now: ContinuousClock.Instant) -> Bool {
        queue.isEmpty && grants.isEmpty && unused <= 0 && pending == nil && now - usedAt > .seconds(1)
    }

    static func isLimited(by rule: LimitRule) -> Bool { rule.rate != nil }

    // MARK: Jobs

    package mutating func take(for waiter: LimitWaiter) -> Bool {
        queue.isEmpty && use(waiter.units, now: waiter.began)
    }

    private mutating func use(_ units: Double, now: ContinuousClock.Instant) -> Bool {
        expire(now)
        var ready = 0.0
        for grant in grants { ready += max(0, grant.unitsAvailable(now) - grant.used) }
        guard ready >= units - Self.tolerance else { return false }
        var open = units
        for index in grants.indices where open > 0 {
            let part = min(open, max(0, grants[index].unitsAvailable(now) - grants[index].used))
            grants[index].used += part
            open -= part
        }
        grants.removeAll { $0.left <= Self.tolerance }
        used += units
        usedAt = now
        return true
    }

    /// These units go back to the database with the next request.
    package mutating func refund(_ units: Double) { unused += units }

    /// Units that are too old are returned with the next request.
    private mutating func expire(_ now: ContinuousClock.Instant) {
        for index in grants.indices {
            let old = grants[index].unitsAvailable(now - Self.lifetime)
            guard old > grants[index].used else { continue }
            unused += old - grants[index].used
            grants[index].used = old
        }
        grants.removeAll { $0.left <= Self.tolerance }
    }

    package mutating func wait(_ waiter: LimitWaiter) -> LimitError? {
        let (units, now) = (waiter.units, waiter.began)
        // The best case: this worker gets the whole rate, and a full burst unless its last units are still to come.
        let missing = queue.units + units - left
        let ahead = end.map { ($0 - now) / .seconds(1) } ?? 0
        let best = ahead > 0 && missing > 0 ? ahead + missing / rate : (missing - (rule.burst ?? 0)) / rate
        if best > max(0, (waiter.deadline - now) / .seconds(1)) { return .busy(name: name, retryAfter: .seconds(best)) }
        if waiter.isImpatient, !queue.isEmpty || !grants.isEmpty {
            return .busy(name: name, retryAfter: max(.zero, (availableAt(queue.units + units) ?? now) - now))
        }
        queue.append(waiter)
        return nil
    }

    /// When this many of the granted units are available. Nil if fewer were granted.
    private func availableAt(_ units: Double) -> ContinuousClock.Instant? {
        var open = units
        for grant in grants {
            if open <= grant.left + Self.tolerance { return grant.availableAt(grant.used + open) }
            open -= grant.left
        }
        return nil
    }

    package mutating func abandon(_ id: Int64) { queue.remove { $0.id == id } }

    mutating func clear(_ error: LimitError?) -> [LimitOutcome] { queue.end(with: error) }

    package mutating func change(_ rule: LimitRule) { self.rule = rule }

    /// Units stay valid after the end of the epoch.
    mutating func epochEnded() {}

    // MARK: Time

    package mutating func advance(_ now: ContinuousClock.Instant) -> [LimitOutcome] {
        var outcomes: [LimitOutcome] = []
        while let waiter = queue.first, use(waiter.units, now: now) { outcomes.append(queue.serveFirst()) }
        expire(now)
        let (isAsking, isFar, error) = (pending != nil, isFarAhead(now), lateness)
        outcomes += queue.end(with: error) { waiter in
            // It arrived while another job's request was being sent, which took the available units.
            waiter.isImpatient ? !isAsking && isFar : waiter.isLate(now, isAsking: isAsking)
        }
        let passed = now - measuredAt
        if passed >= Self.measure {
            pace = (pace + used / (passed / .seconds(1))) / 2
            used = 0
            measuredAt = now
        }
        return outcomes
    }

    private var lateness: LimitError {
        if let lastError { return .unavailable(name: name, reason: lastError) }
        return .busy(name: name, retryAfter: .seconds(min(3_600, max(0, queue.units - left) / rate)))
    }

    func nextAdvance(_ now: ContinuousClock.Instant) -> ContinuousClock.Instant? {
        if let waiter = queue.first {
            var next = min(availableAt(waiter.units) ?? now + Self.tick, now + Self.tick)
            if pending == nil, let end, queue.units > left { next = min(next, max(end - Self.lead, retryAt)) }
            return next
        }
        return !grants.isEmpty || unused > 0 ? now + Self.tick : nil
    }

    // MARK: Requests

    package mutating func nextRequest(_ now: ContinuousClock.Instant) -> UnitsRequest? {
        guard pending == nil, now >= retryAt else { return nil }
        let isFar = isFarAhead(now)
        if isFar, queue.isEmpty {
            // These were for a job that no longer waits.
            unused += self.left
            grants = []
        }
        let left = left
        let surplus = left - queue.units
        let reserve = pace * Self.reserveSeconds >= 1 ? min(pace, rate) * Self.reserveSeconds : 0
        var asked = UnitsRequest(name: name, first: 0, wait: .zero, more: 0, unused: 0)
        var askedFor: Int64?
        if surplus < -Self.tolerance, !isFar {
            var covered = left
            for waiter in queue.waiters {
                covered -= waiter.units
                guard covered < -Self.tolerance else { continue }
                askedFor = waiter.id
                asked.first = -covered
                asked.wait = max(.zero, waiter.deadline - now)
                break
            }
            asked.more = -surplus - asked.first + reserve
        } else if surplus >= 0, surplus < reserve / 2 {
            asked.more = reserve - surplus
        } else if unused <= Self.tolerance || now - givenBackAt < Self.tick {
            return nil
        }
        // Returned only once: if the answer is lost, returning them again would be too much.
        asked.unused = unused
        unused = 0
        givenBackAt = now
        pending = (askedFor, queue.first?.id)
        return asked
    }

    package mutating func handleAnswer(_ answer: UnitsAnswer, _ now: ContinuousClock.Instant) -> [LimitOutcome] {
        guard let pending else { return [] }
        self.pending = nil
        lastError = nil
        switch answer {
        case .granted(let units, let ahead, let rate):
            if units > 0 { grants.append(Grant(at: now, ahead: ahead, rate: rate, units: units)) }
            // No unit is available without waiting, so do not request a reserve again at once.
            if units <= 0 { retryAt = now + Self.tick / 2 }
            let served = advance(now)
            return served + queue.failImpatient(pending.first, with: .busy(name: name, retryAfter: .zero))
        case .busy(let pause):
            // Jobs behind the one that was refused would have to wait even longer.
            return queue.end(with: .busy(name: name, retryAfter: pause)) { waiter in
                waiter.id == pending.for || waiter.id > pending.for ?? 0 && waiter.deadline < now + pause
            }
        case .closed(let pause): return clear(.closed(name: name, reopens: pause))
        case .unlimited: return clear(nil)
        case .fenced:
            retryAt = now + Self.tick
            return []
        }
    }

    package mutating func fail(_ reason: String, retryAfter pause: Duration, _ now: ContinuousClock.Instant)
        -> [LimitOutcome]
    {
        guard let pending else { return [] }
        self.pending = nil
        lastError = reason
        retryAt = now + pause
        return queue.failImpatient(pending.first, with: .unavailable(name: name, reason: reason))
    }
}
