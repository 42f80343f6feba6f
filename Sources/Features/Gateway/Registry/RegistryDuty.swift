import FleetDispatcher
import FleetModel
import FleetStore
import Logging

/// Ends the leases of instances in the service registry. The rules are in `SQL.instanceExpire`.
struct RegistryDuty: Duty {
    let store: FleetStore
    /// How long the registry keeps a doubtful instance.
    private let doubtfulTime: Duration = .seconds(300)
    let logger: Logger
    let wakeUp = AsyncSignal()

    var name: String { "registry" }

    /// The next round is when the next lease ends, within these limits.
    private static let pauseMin: Duration = .milliseconds(200), pauseMax: Duration = .seconds(5)
    private static let namesMax = 10

    func round(term: Int64) async throws -> Duration {
        let (doubtful, removed, next) = try await store.expireInstances(keepingDoubtful: doubtfulTime, term: term)
        for (names, outcome) in [(doubtful, "kept as doubtful"), (removed, "removed")] where !names.isEmpty {
            let list = names.prefix(Self.namesMax).joined(separator: ", ")
            logger.notice("instances without a heartbeat or a valid token, \(outcome): \(names.count) (\(list))")
        }
        return max(Self.pauseMin, min(Self.pauseMax, next ?? Self.pauseMax))
    }
}
