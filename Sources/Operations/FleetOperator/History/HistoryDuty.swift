import FleetDuties
import FleetStore

extension DutyContext {
    /// Adds what workers and triggers have counted to the history, and to the counts of the causes of discarded jobs.
    func foldHistory(term: Int64) async throws -> Duration {
        let hasMoreCauses = try await store.foldCauses()
        return try await store.foldHistory(term: term) || hasMoreCauses ? .milliseconds(20) : .seconds(5)
    }
}
