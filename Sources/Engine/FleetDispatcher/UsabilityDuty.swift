import FleetModel
import FleetStore

/// Takes snapshots of classes, escalates alerts, and asks the workers to review silent learners. This is not a job, because it must
/// also happen while no worker runs. The rules are in `usability.tick`.
struct UsabilityDuty: Duty {
    let store: FleetStore
    let wakeUp = AsyncSignal()

    var name: String { "usability" }

    func round(term: Int64) async throws -> Duration { try await store.tickUsability(term: term) }
}
