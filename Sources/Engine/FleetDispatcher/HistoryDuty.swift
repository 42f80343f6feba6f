import FleetModel
import FleetStore

/// Adds what workers and triggers have counted to the history, and to the counts of the causes of discarded jobs.
struct HistoryDuty: Duty {
    let store: FleetStore
    let wakeUp = AsyncSignal()

    var name: String { "history" }

    func round(term: Int64) async throws -> Duration {
        let hasMoreCauses = try await store.foldCauses()
        return try await store.foldHistory(term: term) || hasMoreCauses ? .milliseconds(20) : .seconds(5)
    }
}
