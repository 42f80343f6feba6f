import FleetModel
import FleetStore

/// Adds what workers and triggers have counted to the history.
struct HistoryDuty: Duty {
    let store: FleetStore
    let wakeUp = AsyncSignal()

    var name: String { "history" }

    func round(term: Int64) async throws -> Duration {
        try await store.foldHistory(term: term) ? .milliseconds(20) : .seconds(5)
    }
}
