import FleetDuties

extension DutyContext {
    /// Ends the leases of instances in the service registry. The rules are in `SQL.instanceExpire`.
    func expireInstances(term: Int64) async throws -> Duration {
        let (doubtful, removed, next) = try await store.expireInstances(keepingDoubtful: .seconds(300), term: term)
        for (names, outcome) in [(doubtful, "kept as doubtful"), (removed, "removed")] where !names.isEmpty {
            let list = names.prefix(10).joined(separator: ", ")
            logger.notice("instances without a heartbeat or a valid token, \(outcome): \(names.count) (\(list))")
        }
        // The next round is when the next lease ends, within these limits.
        let (pauseMin, pauseMax) = (Duration.milliseconds(200), Duration.seconds(5))
        return max(pauseMin, min(pauseMax, next ?? pauseMax))
    }
}
