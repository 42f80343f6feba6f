import FleetCoordination
import FleetModel
import Testing

@testable import FleetStore

/// A point in a test's simulated time.
private struct Time {
    private let begin = ContinuousClock.now
    func callAsFunction(_ milliseconds: Int) -> ContinuousClock.Instant { begin + .milliseconds(milliseconds) }
}

extension [LimitOutcome] {
    fileprivate var done: [Int64] { filter { $0.error == nil }.map(\.id) }
    fileprivate var failures: [Int64: LimitError] { reduce(into: [:]) { $0[$1.id] = $1.error } }
}

extension RateLimiter {
    fileprivate mutating func spend(_ units: Double, now: ContinuousClock.Instant) -> Bool {
        take(for: LimitWaiter(0, units: units, within: .zero, now: now))
    }

    fileprivate mutating func wait(_ id: Int64, units: Double, within limit: Duration, now: ContinuousClock.Instant)
        -> LimitError?
    {
        wait(LimitWaiter(id, units: units, within: limit, now: now))
    }
}

extension ConcurrencyLimiter {
    fileprivate mutating func enter(_ id: Int64) -> Bool { take(for: LimitWaiter(id, within: .zero, now: .now)) }

    fileprivate mutating func wait(_ id: Int64, within limit: Duration, now: ContinuousClock.Instant) -> LimitError? {
        wait(LimitWaiter(id, within: limit, now: now))
    }
}

@Suite("Rate limiter")
struct RateLimiterTests {
    private static let rule = LimitRule(name: "n", rate: 100, burst: 10)

    private func line(_ time: Time) -> RateLimiter { RateLimiter("n", Self.rule, now: time(0)) }

    @Test("Waiting jobs get their units in order, and a new job does not overtake them")
    func order() throws {
        let time = Time()
        var line = line(time)
        for id in 1...3 as ClosedRange<Int64> {
            #expect(line.wait(id, units: 1, within: .seconds(5), now: time(0)) == nil)
        }
        let asked = line.nextRequest(time(0))
        let question = try #require(asked)
        #expect(question.first == 1 && question.more == 2 && question.wait == .seconds(5))
        #expect(line.nextRequest(time(0)) == nil, "one request at a time")
        #expect(line.handleAnswer(.granted(units: 3, ahead: 0.02, rate: 100), time(5)).isEmpty)
        #expect(line.advance(time(34)).done.isEmpty)
        #expect(line.advance(time(35)).done == [1])
        #expect(line.spend(1, now: time(45)) == false, "two jobs are already waiting")
        #expect(line.advance(time(54)).done == [2])
        #expect(line.advance(time(56)).done == [3])
        #expect(line.spend(1, now: time(60)) == false)
    }

    @Test("Units that are not used in time expire and are returned once")
    func lifetime() throws {
        let time = Time()
        var line = line(time)
        #expect(line.wait(1, units: 1, within: .seconds(5), now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        #expect(line.handleAnswer(.granted(units: 11, ahead: 0, rate: 100), time(0)).done.isEmpty)
        #expect(line.advance(time(10)).done == [1])
        // Units 2 to 6 have expired by then, 7 to 11 have not.
        let late = time(60) + RateLimiter.lifetime
        #expect(line.spend(6, now: late) == false)
        #expect(line.spend(5, now: late) == true)
        _ = line.advance(late)
        let asked = line.nextRequest(late + RateLimiter.tick)
        let back = try #require(asked)
        #expect(abs(back.unused - 5) < 0.001)
        _ = line.handleAnswer(.granted(units: 0, ahead: 0, rate: 100), late + RateLimiter.tick)
        #expect(line.nextRequest(late + RateLimiter.tick * 5)?.unused ?? 0 == 0)
    }

    @Test("Until granted units can be used, no more are requested, and they are returned if no job waits for them")
    func promises() throws {
        let time = Time()
        var line = line(time)
        #expect(line.wait(1, units: 1, within: .seconds(5), now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        _ = line.handleAnswer(.granted(units: 1, ahead: 1, rate: 100), time(0))
        #expect(line.wait(2, units: 1, within: .seconds(5), now: time(0)) == nil)
        #expect(line.nextRequest(time(0)) == nil, "that would be a second grant ahead of time")
        #expect(line.nextRequest(time(950))?.first == 1)
        _ = line.handleAnswer(.granted(units: 1, ahead: 2, rate: 100), time(950))
        line.abandon(1)
        line.abandon(2)
        // Units are returned at most once per tick.
        #expect(line.nextRequest(time(1_060))?.unused == 2)
    }

    @Test("A job fails as soon as it is known that its wait would be too long")
    func refusals() throws {
        let time = Time()
        var line = line(time)
        guard case .busy(_, let pause, _) = line.wait(1, units: 120, within: .seconds(1), now: time(0)) else {
            Issue.record("at most 110 units can become available in a second")
            return
        }
        #expect(abs(pause / .milliseconds(1_100) - 1) < 0.001)
        for (id, seconds) in [(2, 1), (3, 2), (4, 9)] as [(Int64, Int)] {
            #expect(line.wait(id, units: 1, within: .seconds(seconds), now: time(0)) == nil)
        }
        _ = line.nextRequest(time(0))
        let refused = line.handleAnswer(.busy(pause: .seconds(3)), time(1))
        #expect(Set(refused.failures.keys) == [2, 3])
        #expect(line.nextRequest(time(1))?.first == 1)
        #expect(line.advance(time(8_999)).failures.isEmpty)
        guard case .busy = line.advance(time(9_000)).failures[4] else {
            Issue.record("the job still waits")
            return
        }
    }

    @Test("A job that does not wait gets its answer from one request, or at once if others are waiting")
    func withoutWaiting() throws {
        let time = Time()
        var line = line(time)
        #expect(line.wait(1, units: 1, within: .zero, now: time(0)) == nil)
        guard case .busy = line.wait(2, units: 1, within: .zero, now: time(0)) else {
            Issue.record("another job waits before it")
            return
        }
        #expect(line.nextRequest(time(0))?.wait == .zero)
        #expect(line.advance(time(50)).isEmpty, "its request is being sent")
        #expect(line.handleAnswer(.granted(units: 1, ahead: -1, rate: 100), time(60)).done == [1])
        #expect(line.wait(3, units: 1, within: .zero, now: time(60)) == nil)
        _ = line.nextRequest(time(60))
        guard case .unavailable = line.fail("gone", retryAfter: .seconds(1), time(61)).failures[3] else {
            Issue.record("it got no answer")
            return
        }
        #expect(line.wait(4, units: 1, within: .seconds(5), now: time(62)) == nil)
        #expect(line.nextRequest(time(62)) == nil)
        #expect(line.nextRequest(time(1_061)) != nil)
    }

    @Test("A worker that uses many units requests a reserve in proportion before it has none left")
    func reserve() throws {
        let time = Time()
        var line = RateLimiter("n", LimitRule(name: "n", rate: 100_000, burst: 10_000), now: time(0))
        #expect(line.wait(1, units: 1, within: .seconds(5), now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        _ = line.handleAnswer(.granted(units: 500, ahead: -1, rate: 100_000), time(0))
        for _ in 0..<400 { #expect(line.spend(1, now: time(10)) == true) }
        _ = line.advance(time(20))
        #expect(line.isLow(time(20)))
        let asked = line.nextRequest(time(20))
        let question = try #require(asked)
        // 401 units in 20 ms. Half of that rate counts at first, and the reserve is for a tenth of a second.
        #expect(question.first == 0 && abs(question.more - (1_002.5 - 99)) < 1)
        #expect(!line.isLow(time(20)), "a request is already being sent")
    }
}

@Suite("Concurrency limiter")
struct ConcurrencyLimiterTests {
    private static let rule = LimitRule(name: "n", concurrency: 10)

    private func line(_ time: Time) -> ConcurrencyLimiter { ConcurrencyLimiter("n", Self.rule, now: time(0)) }

    @Test("Jobs get permits in order, and no more than the database allows")
    func share() throws {
        let time = Time()
        var line = line(time)
        #expect(line.enter(1) == false)
        for id in 2...5 as ClosedRange<Int64> { #expect(line.wait(id, within: .seconds(5), now: time(0)) == nil) }
        #expect(line.nextRequest(time(0)) == PermitsRequest(name: "n", used: 0, wanted: 4))
        #expect(line.handleAnswer(.share(2), time(1)).done == [2, 3])
        #expect(line.leave(2) == true)
        #expect(line.advance(time(2)).done == [4])
        for (number, isOurs) in [(3, true), (4, true), (3, false)] as [(Int64, Bool)] {
            #expect(line.leave(number) == isOurs)
        }
        #expect(line.advance(time(3)).done == [5])
    }

    @Test("While a report is being sent, and after it failed, a worker uses no more permits than it reported")
    func underWay() throws {
        let time = Time()
        var line = line(time)
        #expect(line.wait(1, within: .seconds(5), now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        #expect(line.handleAnswer(.share(5), time(1)).done == [1])
        #expect(line.enter(2) == true)
        // It has five permits and reports that it uses two, so it can lose three.
        line.hint()
        #expect(line.nextRequest(time(2))?.used == 2)
        #expect(line.enter(3) == false)
        #expect(line.fail("gone", retryAfter: .milliseconds(50), time(3)).isEmpty)
        #expect(line.enter(3) == false)
        #expect(line.nextRequest(time(10)) == nil)
        #expect(line.nextRequest(time(60))?.used == 2)
    }

    @Test("A free permit is kept for the next job for a while, unless other workers want it")
    func spare() throws {
        let time = Time()
        var line = line(time)
        #expect(line.wait(1, within: .seconds(5), now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        _ = line.handleAnswer(.share(1), time(1))
        _ = line.leave(1)
        #expect(line.nextRequest(time(2)) == nil)
        #expect(line.enter(2) == true)
        _ = line.leave(2)
        for moment in stride(from: 100, through: 300, by: 100) { _ = line.advance(time(moment)) }
        #expect(line.nextRequest(time(301)) == PermitsRequest(name: "n", used: 0, wanted: 0))
        _ = line.handleAnswer(.share(0), time(302))
        #expect(line.isIdle(time(400)))

        #expect(line.wait(3, within: .seconds(5), now: time(302)) == nil)
        _ = line.nextRequest(time(302))
        _ = line.handleAnswer(.share(1), time(303))
        _ = line.leave(3)
        line.hint()
        #expect(line.nextRequest(time(304)) == PermitsRequest(name: "n", used: 0, wanted: 0))
    }

    @Test("A worker with more than its share returns permits that become free")
    func over() throws {
        let time = Time()
        var line = line(time)
        for id in 1...3 as ClosedRange<Int64> { #expect(line.wait(id, within: .seconds(5), now: time(0)) == nil) }
        _ = line.nextRequest(time(0))
        #expect(line.handleAnswer(.share(2), time(1)).done == [1, 2])
        _ = line.nextRequest(time(200))
        #expect(line.handleAnswer(.share(0), time(201)).isEmpty)
        #expect(line.leave(1) == true)
        #expect(line.advance(time(202)).done.isEmpty)
        #expect(line.nextRequest(time(202)) == PermitsRequest(name: "n", used: 1, wanted: 2))
    }

    @Test(
        "If the ledger answers that the name is closed, the waiting jobs fail and the running ones keep their permits")
    func closed() throws {
        let time = Time()
        var line = line(time)
        for id in 1...2 as ClosedRange<Int64> { #expect(line.wait(id, within: .seconds(5), now: time(0)) == nil) }
        _ = line.nextRequest(time(0))
        #expect(line.handleAnswer(.share(1), time(1)).done == [1])
        _ = line.nextRequest(time(200))
        let failures = line.handleAnswer(.closed(pause: .seconds(9)), time(201)).failures
        #expect(failures == [2: .closed(name: "n", reopens: .seconds(9))])
        #expect(line.leave(1) == true)
        #expect(line.nextRequest(time(202)) == PermitsRequest(name: "n", used: 0, wanted: 0))
    }

    @Test("All permits are lost with the epoch, and leaving one of them afterwards changes nothing")
    func epoch() throws {
        let time = Time()
        var line = line(time)
        #expect(line.wait(1, within: .seconds(5), now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        #expect(line.handleAnswer(.share(3), time(1)).done == [1])
        line.epochEnded()
        #expect(line.leave(1) == false)
        #expect(line.enter(2) == false)
        #expect(line.isIdle(time(400)))
    }
}

@Suite("Brief waits for limits")
struct BriefWaitTests {
    @Test("When all permits are in use, one job waits for a moment and the others leave at once")
    func full() {
        let time = Time()
        var line = ConcurrencyLimiter("n", LimitRule(name: "n", concurrency: 1), now: time(0))
        #expect(line.wait(1, within: LimitBound.waitShort, now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        #expect(line.handleAnswer(.share(1), time(1)).done == [1])
        #expect(line.wait(2, within: LimitBound.waitShort, now: time(1)) == nil)
        #expect(line.wait(3, within: LimitBound.waitShort, now: time(1)) != nil)
        #expect(line.wait(4, within: .seconds(5), now: time(1)) == nil)
        #expect(Array(line.advance(time(101)).failures.keys) == [2])
    }

    @Test("A brief wait lasts until a slow database has answered, and a refund goes with the next request")
    func slow() {
        let time = Time()
        var line = RateLimiter("n", LimitRule(name: "n", rate: 100, burst: 10), now: time(0))
        #expect(line.wait(1, units: 1, within: LimitBound.waitShort, now: time(0)) == nil)
        _ = line.nextRequest(time(0))
        #expect(line.advance(time(500)).isEmpty)
        #expect(line.handleAnswer(.granted(units: 1, ahead: -0.1, rate: 100), time(600)).done == [1])
        line.refund(1)
        #expect(line.nextRequest(time(700))?.unused == 1)
    }
}

@Suite("Finding the limit for a name")
struct LimitListTests {
    @Test("An exact name takes precedence over patterns, and a longer pattern over a shorter one")
    func precedence() {
        func rule(_ name: String) -> LimitRule { LimitRule(name: name, rate: 1, burst: 1) }
        let rules = ["api.*", "api.host.a.b", "api.host.*", "files"].map(rule)
        let list = LimitLookup(LimitRules(rules: rules, closed: [("api.host.x.*", .seconds(9))]), now: .now)
        for (name, expected) in [
            ("api.host.a.b", "api.host.a.b"), ("api.host.a.b.c", "api.host.*"), ("api.host.z", "api.host.*"),
            ("api.all", "api.*"), ("files", "files"), ("files.x", nil), ("api", nil), ("api.host", "api.*"),
        ] as [(String, String?)] {
            #expect(list.rule(of: name)?.name == expected, "\(name)")
        }
        #expect(list.closing(of: "api.host.x.y", now: .now) != nil)
        #expect(list.closing(of: "api.host.x", now: .now) == nil)
    }
}
