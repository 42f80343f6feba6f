import FleetModel
import Testing

@Suite("Retry policy")
struct RetryPolicyTests {
    @Test("Exponential pauses are random, and never longer than the cap", arguments: 1...12)
    func jitter(attempt: Int) {
        let policy = RetryPolicy(backoff: .exponentialFullJitter(base: .milliseconds(100), cap: .seconds(60)))
        let ceiling = min(100 << (attempt - 1), 60_000)
        var random = SplitMix64(seed: UInt64(attempt))
        let pauses = (0..<2_000).map { _ in policy.delay(afterAttempt: attempt, using: &random).milliseconds }
        #expect(pauses.allSatisfy { (0...Int64(ceiling)).contains($0) })
        let mean = Double(pauses.reduce(0, +)) / Double(pauses.count)
        #expect((Double(ceiling) * 0.46...Double(ceiling) * 0.54).contains(mean), "the mean of \(ceiling) is \(mean)")
        #expect(pauses.contains { $0 < ceiling / 10 } && pauses.contains { $0 > ceiling * 9 / 10 })
    }

    @Test("High attempt numbers and long pauses do not overflow")
    func extremes() {
        var random = SplitMix64(seed: 1)
        for attempt in [-5, 0, 1, 41, 42, 63, 64, 65, 1_000, Int.max] {
            for base in [Duration.zero, .milliseconds(1), .seconds(86_400), .seconds(Int64.max / 2)] {
                let policy = RetryPolicy(backoff: .exponentialFullJitter(base: base, cap: .seconds(600)))
                let pause = policy.delay(afterAttempt: attempt, using: &random)
                #expect((.zero ... .seconds(600)).contains(pause))
            }
        }
    }

    @Test("A fixed pause does not change")
    func fixed() {
        var random = SplitMix64(seed: 1)
        let policy = RetryPolicy(backoff: .fixed(.seconds(7)))
        #expect([1, 2, 1_000].allSatisfy { policy.delay(afterAttempt: $0, using: &random) == .seconds(7) })
    }

    @Test("Milliseconds are rounded towards zero and clamped to 64 bits")
    func milliseconds() {
        #expect(Duration.microseconds(1_999).milliseconds == 1)
        #expect(Duration.seconds(-2).milliseconds == -2_000)
        #expect(Duration.seconds(Int64.max / 2).milliseconds == .max)
        #expect(Duration.seconds(Int64.min / 2).milliseconds == .min)
        #expect(Duration.milliseconds(1_500).inSeconds == 1.5)
    }
}

@Suite("Settlement")
struct SettlementTests {
    private func settle(_ outcome: Outcome, attempt: Int = 1, attemptsMax: Int = 3) -> Settlement {
        var random = SplitMix64(seed: 1)
        return Settlement(
            outcome, attempt: attempt, attemptsMax: attemptsMax, policy: RetryPolicy(backoff: .fixed(.seconds(2))),
            using: &random)
    }

    private func failure(_ kind: JobFailure.Kind) -> JobFailure { JobFailure(kind, code: "c", message: "m") }

    @Test("A successful last attempt succeeds")
    func success() {
        #expect(settle(.succeeded(output: "1"), attempt: 3) == .succeed(output: "1"))
        #expect(settle(.succeeded(output: "1")).state == .succeeded)
    }

    @Test("A transient failure is retried until no attempts are left")
    func transient() {
        let failure = failure(.transient)
        for attempt in 1...2 {
            #expect(
                settle(.failed(failure), attempt: attempt) == .retry(failure, delay: .seconds(2), spendsAttempt: true))
        }
        for attempt in 3...4 { #expect(settle(.failed(failure), attempt: attempt) == .discard(failure)) }
        #expect(settle(.failed(failure), attempt: 1, attemptsMax: 1).state == .discarded)
        #expect(settle(.failed(failure)).state == .retrying)
    }

    @Test("A permanent failure discards the job")
    func permanent() { #expect(settle(.failed(failure(.permanent))) == .discard(failure(.permanent))) }

    @Test("An unsafe failure makes the job indeterminate")
    func unsafe() {
        #expect(settle(.failed(failure(.unsafe))) == .markIndeterminate(failure(.unsafe)))
        #expect(settle(.failed(failure(.unsafe))).state == .indeterminate)
    }

    @Test(
        "A throttled or snoozed job waits for the requested time, from a second to a day, without losing an attempt")
    func throttled() {
        for (asked, given) in [
            (Duration.seconds(5), Duration.seconds(5)), (.zero, .seconds(1)), (.seconds(-9), .seconds(1)),
            (.seconds(1_000_000), .seconds(86_400)),
        ] {
            let failure = failure(.throttled(retryAfter: asked))
            #expect(settle(.failed(failure), attempt: 3) == .retry(failure, delay: given, spendsAttempt: false))
            #expect(settle(.snoozed(JobSnooze(for: asked)), attempt: 3) == .snooze(delay: given))
        }
    }

    @Test(
        "Repeated throttling and snoozing get longer pauses, until the job is too old",
        arguments: [true, false])
    func endless(isSnoozed: Bool) throws {
        var random = SplitMix64(seed: 1)
        let outcome: Outcome =
            isSnoozed ? .snoozed(JobSnooze(for: .zero)) : .failed(failure(.throttled(retryAfter: .zero)))
        var (age, pauses) = (Duration.zero, [Duration]())
        while true {
            let settlement = Settlement(
                outcome, attempt: 1, attemptsMax: 1, age: age, policy: RetryPolicy(), using: &random)
            switch settlement {
            case .retry(_, let pause, false), .snooze(let pause):
                pauses.append(pause)
                age += pause
            default:
                guard case .discard(let failure) = settlement else { throw failure(.permanent) }
                #expect(failure.message.contains("the maximum age"))
                #expect(age > .seconds(6 * 86_400) && age <= RetryPolicy.ageDefault)
                #expect(pauses.count < 150 && pauses == pauses.sorted())
                return
            }
        }
    }

    @Test("A backoff from a message has a shortest pause")
    func pauseMin() {
        var random = SplitMix64(seed: 1)
        var policy = RetryPolicy(backoff: .fixed(.zero))
        #expect(policy.delay(afterAttempt: 1, using: &random) == .zero)
        policy.pauseMin = Backoff.pauseMin
        #expect(policy.delay(afterAttempt: 1, using: &random) == .milliseconds(100))
    }

    @Test("A job that a worker hands back is queued again")
    func handBack() {
        #expect(settle(.handedBack) == .handBack)
        #expect(settle(.handedBack).state == .queued)
    }

    @Test("Any error is a transient failure, and a JobFailure is not changed")
    func anyError() {
        struct Odd: Error {}
        #expect(JobFailure(Odd()).kind == .transient)
        #expect(JobFailure(Odd()).code == "Odd")
        #expect(JobFailure(CancellationError()).code == "cancelled")
        #expect(JobFailure(failure(.unsafe)) == failure(.unsafe))
        #expect(JobFailure(.permanent, code: "c", message: String(repeating: "x", count: 3_000)).message.count == 2_000)
        #expect(!JobFailure(.permanent, code: "c", message: "a\0b").message.unicodeScalars.contains("\0"))
    }
}

@Suite("RetryLoop")
struct RetryLoopTests {
    private struct Flaw: Error, Equatable { var number: Int }
    private let quick = RetryLoop(initial: .milliseconds(1), cap: .milliseconds(2))

    @Test("It retries until the body succeeds, and reports each failure")
    func success() async throws {
        var calls = 0
        var told: [Int] = []
        let value = try await quick(
            onFailure: { _, count, _ in told.append(count) },
            {
                calls += 1
                if calls < 4 { throw Flaw(number: calls) }
                return "done"
            })
        #expect(value == "done")
        #expect(calls == 4)
        #expect(told == [1, 2, 3])
    }

    @Test("A hopeless error is thrown at once")
    func hopeless() async {
        var calls = 0
        await #expect(throws: Flaw(number: 2)) {
            try await quick(
                isHopeless: { ($0 as? Flaw)?.number == 2 },
                {
                    calls += 1
                    throw Flaw(number: calls)
                })
        }
        #expect(calls == 2)
    }

    @Test("When the time is up, it throws the last error")
    func limit() async {
        var calls = 0
        var retryLoop = quick
        retryLoop.limit = .zero
        await #expect(throws: Flaw(number: 1)) {
            try await retryLoop {
                calls += 1
                throw Flaw(number: calls)
            }
        }
        #expect(calls == 1)
    }

    @Test("Cancellation ends a pause", .timeLimit(.minutes(30)))
    func cancellation() async {
        let (failed, signal) = AsyncStream.makeStream(of: Void.self)
        let task = Task {
            try await RetryLoop(initial: .seconds(3_600), cap: .seconds(3_600))(onFailure: { _, _, _ in signal.yield() }
            ) {
                throw Flaw(number: 1)
            }
        }
        for await _ in failed { break }
        task.cancel()
        await #expect(throws: CancellationError.self) { try await task.value }
    }

    @Test("Pauses grow up to the cap and are never zero")
    func pauses() {
        let retryLoop = RetryLoop(initial: .milliseconds(50), cap: .seconds(2))
        for count in [0, 1, 2, 5, 10, 100, Int.max] {
            let ceiling = min(50 << min(max(count - 1, 0), 20), 2_000)
            for _ in 0..<200 {
                let pause = retryLoop.pause(afterFailure: count).milliseconds
                #expect((Int64(ceiling / 2)...Int64(ceiling)).contains(pause))
            }
        }
        #expect(RetryLoop(initial: .zero, cap: .zero).pause(afterFailure: 1) == .milliseconds(1))
    }
}
