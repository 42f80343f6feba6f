import FleetModel
import Synchronization

/// The counts of a target since its start.
package struct DemoCounts: Sendable {
    /// Requests with a key, except those answered with 507.
    package var requests = 0
    /// Keys whose effect was applied.
    package var effects = 0
    /// Requests that reached the effect.
    package var raw = 0
    /// `raw - effects`: requests whose effect was already applied.
    package var repeats = 0
    package var failures500 = 0
    package var throttled429 = 0
}

/// The decision about one request.
struct Attempt: Sendable {
    enum Outcome: Sendable, Equatable {
        case succeeds
        case throttled(retryAfterSeconds: Int)
        case fails
        case failsAfterEffect
    }

    let outcome: Outcome
    let latencyMilliseconds: Int
}

/// The requests and effects of all keys. Decides the outcome of the next request of a key.
final class EffectLedger: Sendable {
    enum Beginning {
        case attempt(Attempt)
        case full(keys: Int)
    }

    enum End {
        case failed
        case applied(isRepeat: Bool)
    }

    private struct Entry {
        var attempts: UInt32 = 0
        var raw: UInt32 = 0
    }

    private struct State {
        var entries: [String: Entry] = [:]
        var counts = DemoCounts()
    }

    private let seed: UInt64
    private let behaviour: DemoTarget.Behaviour
    private let state = Mutex(State())

    init(seed: UInt64, behaviour: DemoTarget.Behaviour) {
        self.seed = seed
        self.behaviour = behaviour
    }

    func begin(_ key: String) -> Beginning {
        let number: UInt32? = state.withLock { state in
            guard state.entries[key] != nil || state.entries.count < behaviour.maxKeys else { return nil }
            state.counts.requests += 1
            state.entries[key, default: Entry()].attempts += 1
            return state.entries[key]?.attempts
        }
        guard let number else { return .full(keys: behaviour.maxKeys) }
        let attempt = decide(key, number)
        if case .throttled = attempt.outcome { state.withLock { $0.counts.throttled429 += 1 } }
        return .attempt(attempt)
    }

    func end(_ key: String, _ attempt: Attempt) -> End {
        state.withLock { state in
            guard attempt.outcome == .succeeds || attempt.outcome == .failsAfterEffect else {
                state.counts.failures500 += 1
                return .failed
            }
            state.entries[key, default: Entry()].raw += 1
            let isRepeat = (state.entries[key]?.raw ?? 0) > 1
            state.counts.raw += 1
            if isRepeat { state.counts.repeats += 1 } else { state.counts.effects += 1 }
            guard attempt.outcome == .succeeds else {
                state.counts.failures500 += 1
                return .failed
            }
            return .applied(isRepeat: isRepeat)
        }
    }

    var counts: DemoCounts { state.withLock { $0.counts } }

    var appliedKeys: Set<String> { state.withLock { Set($0.entries.filter { $0.value.raw > 0 }.keys) } }

    /// Depends only on the seed, the key and the attempt. So the order of requests does not change the outcomes.
    private func decide(_ key: String, _ attempt: UInt32) -> Attempt {
        var generator = SplitMix64(seed: seed).split("\(attempt) \(key)")
        let draw = Double.random(in: 0..<1, using: &generator)
        let latency = Int.random(in: behaviour.latencyMilliseconds, using: &generator)
        let outcome: Attempt.Outcome
        if draw < behaviour.throttled {
            outcome = .throttled(retryAfterSeconds: behaviour.retryAfterSeconds)
        } else if draw < behaviour.throttled + behaviour.failures {
            outcome = .fails
        } else if draw < behaviour.throttled + behaviour.failures + behaviour.failuresAfterEffect {
            outcome = .failsAfterEffect
        } else {
            outcome = .succeeds
        }
        return Attempt(outcome: outcome, latencyMilliseconds: latency)
    }
}
