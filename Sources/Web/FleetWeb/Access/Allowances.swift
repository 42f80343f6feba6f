import FleetModel
import FleetStore
import PostgresClient
import Synchronization

/// Counts requests against rates and quotas. Each process has its own rates. Quotas are added up in the ledger.
final class Allowances: Sendable {
    private struct State {
        var second: Int64 = 0
        /// By principal, here and below.
        var thisSecond: [String: Int64] = [:]
        var day: Int64 = 0
        /// As far as this process knows, with those that are not stored yet.
        var today: [String: Int64] = [:]
        var unstored: [String: Int64] = [:]
    }

    private let state = Mutex(State())
    private static let daySeconds: Int64 = 86_400

    /// A refused request does not count.
    func charge(_ principal: String, rate: Int64?, quota: Int64?) throws(Problem) {
        guard rate != nil || quota != nil else { return }
        let now = WallClock.milliseconds / 1_000
        let refusal: Problem? = state.withLock { state in
            if state.second != now { (state.second, state.thisSecond) = (now, [:]) }
            Self.turnDay(&state)
            if let quota, state.today[principal, default: 0] >= quota {
                return .tooMany(
                    code: "quota_exceeded", "this token has used its \(quota) requests of today; wait until 00:00 UTC",
                    retryAfter: Int(Self.daySeconds - now % Self.daySeconds))
            }
            if let rate, state.thisSecond[principal, default: 0] >= rate {
                return .tooMany(
                    code: "rate_exceeded", "this token can send \(rate) requests a second; slow down", retryAfter: 1)
            }
            if rate != nil { state.thisSecond[principal, default: 0] += 1 }
            if quota != nil {
                state.today[principal, default: 0] += 1
                state.unstored[principal, default: 0] += 1
            }
            return nil
        }
        if let refusal { throw refusal }
    }

    /// Learns what the ledger has counted today.
    func note(_ totals: [(principal: String, requests: Int64)], on day: Int64) {
        state.withLock { state in
            Self.turnDay(&state)
            guard state.day == day else { return }
            for (principal, requests) in totals {
                state.today[principal] = requests + state.unstored[principal, default: 0]
            }
        }
    }

    /// Adds the new requests to the ledger. If that fails, the next call sends them again.
    func store(in store: FleetStore) async throws {
        let (day, counts) = state.withLock { ($0.day, exchange(&$0.unstored, with: [:])) }
        if counts.isEmpty { return }
        do {
            let rows = try await store.pool.execute(
                SQL.usageAdd(day: day, principals: Array(counts.keys), requests: Array(counts.values)))
            note(rows.map { ($0.principal, $0.requests) }, on: day)
        } catch {
            state.withLock { if $0.day == day { $0.unstored.merge(counts, uniquingKeysWith: +) } }
            throw error
        }
    }

    /// Days since 1970.
    static var day: Int64 { WallClock.milliseconds / 1_000 / daySeconds }

    private static func turnDay(_ state: inout State) {
        if state.day != day { (state.day, state.today, state.unstored) = (day, [:], [:]) }
    }
}
