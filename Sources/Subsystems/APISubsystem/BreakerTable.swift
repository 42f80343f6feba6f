import FleetModel
import Synchronization

/// The circuit breakers of the hosts that a worker calls. Their number is limited.
final class BreakerTable: Sendable {
    private struct Entry {
        var breaker: CircuitBreaker
        var usedAt: ContinuousClock.Instant
    }

    private let entries = Mutex<[String: Entry]>([:])
    private let rules: BreakerRules
    private let hostsMax: Int

    /// - Parameter hostsMax: maximum number of hosts. If there are more, the least recently used are removed.
    init(_ rules: BreakerRules, hostsMax: Int) {
        self.rules = rules
        self.hostsMax = hostsMax
    }

    /// - Parameter host: with its port, because two services on one machine fail independently.
    func admit(_ host: String, _ now: ContinuousClock.Instant = .now) -> CircuitBreaker.Verdict {
        entries.withLock { entries in
            if entries[host] == nil {
                if entries.count >= hostsMax { Self.removeOldest(&entries, hostsMax) }
                entries[host] = Entry(breaker: CircuitBreaker(rules, now: now), usedAt: now)
            }
            entries[host]?.usedAt = now
            // The entry exists, so the default is never used.
            return entries[host]?.breaker.admit(now) ?? .wait(.zero)
        }
    }

    /// - Returns: whether the breaker opened or closed; nil if neither.
    func end(
        _ host: String, _ permit: CircuitBreaker.Permit, _ end: CircuitBreaker.CallEnd,
        _ now: ContinuousClock.Instant = .now
    ) -> CircuitBreaker.Change? {
        entries.withLock { $0[host]?.breaker.end(permit, end, now) }
    }

    /// Whether this worker's own recent calls to the host succeeded.
    func isProvenHealthy(_ host: String, _ now: ContinuousClock.Instant = .now) -> Bool {
        entries.withLock { $0[host]?.breaker.isProvenHealthy(now) ?? false }
    }

    /// How many breakers are in each state.
    func counts(_ now: ContinuousClock.Instant = .now) -> [CircuitBreaker.State: Int] {
        entries.withLock { entries in
            entries.values.reduce(into: [:]) { $0[$1.breaker.state(now), default: 0] += 1 }
        }
    }

    /// The breakers that are open or have recent failures, the worst first.
    func statuses(atMost limit: Int, _ now: ContinuousClock.Instant = .now) -> [BreakerStatus] {
        let all = entries.withLock { entries in
            entries.map { host, entry in
                let counts = entry.breaker.counts(now)
                return BreakerStatus(
                    host: host, state: entry.breaker.state(now).rawValue, calls: counts.calls,
                    failures: counts.failures,
                    pauseMilliseconds: (entry.breaker.pause(now)?.milliseconds).map { Int($0) })
            }
        }
        let failing = all.filter { $0.state != CircuitBreaker.State.closed.rawValue || $0.failures > 0 }
        return Array(
            failing.sorted { ($1.state, $1.failures, $0.host) < ($0.state, $0.failures, $1.host) }.prefix(limit))
    }

    /// Removes a tenth of the hosts at a time, so that not every new host needs a search.
    private static func removeOldest(_ entries: inout [String: Entry], _ hostsMax: Int) {
        let oldest = entries.sorted { $0.value.usedAt < $1.value.usedAt }.prefix(max(1, hostsMax / 10))
        for (host, _) in oldest { entries.removeValue(forKey: host) }
    }
}

/// The state of a host's circuit breaker, for people.
package struct BreakerStatus: Sendable {
    /// With its port.
    package let host: String
    /// `closed`, `open` or `half-open`.
    package let state: String
    /// Calls that finished within the window, and how many of them failed.
    package let calls: Int
    package let failures: Int
    /// How much longer the breaker stops calls, in milliseconds.
    package let pauseMilliseconds: Int?
}
