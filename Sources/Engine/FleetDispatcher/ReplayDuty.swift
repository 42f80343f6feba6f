import FleetModel
import FleetStore

/// Advances the group replays that operators have started. Their state is in the ledger, so the next leader continues them.
struct ReplayDuty: Duty {
    let store: FleetStore
    let wakeUp = AsyncSignal()

    var name: String { "replay" }

    func round(term: Int64) async throws -> Duration {
        let replays = try await store.replays()
        // In random order, so that one that always throws cannot block the others.
        for replay in replays.shuffled() { try await store.advance(replay, term: term) }
        return replays.isEmpty ? .seconds(1) : .milliseconds(200)
    }
}
