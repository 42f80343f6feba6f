import FleetModel
import FleetStore

/// Enqueues jobs that embed new memories, in batches. The rules are in `gaia.memory_tick`.
struct MemoryDuty: Duty {
    let store: FleetStore
    let wakeUp = AsyncSignal()

    var name: String { "memory" }

    func round(term: Int64) async throws -> Duration { try await store.tickMemory(term: term) }
}
