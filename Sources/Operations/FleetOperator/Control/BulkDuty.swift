import FleetDuties
import FleetStore

extension DutyContext {
    /// Counts and performs bulk actions. Their state is in the ledger, so the next leader continues them.
    func advanceBulkActions(term: Int64) async throws -> Duration {
        let (isActive, hasMore) = try await store.advanceBulkActions(term: term)
        return hasMore ? .zero : isActive ? .milliseconds(200) : .seconds(1)
    }
}
