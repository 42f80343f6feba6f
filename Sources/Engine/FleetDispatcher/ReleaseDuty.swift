import FleetModel
import FleetStore
import Logging

/// Publishes the held jobs of a paused type when the type is resumed.
struct ReleaseDuty: Duty {
    let store: FleetStore
    let poll: Duration
    /// Wakes `StageDuty`.
    let jobsDue: AsyncSignal
    let record: LeadershipRecord
    let logger: Logger
    let wakeUp = AsyncSignal()

    var name: String { "release" }

    /// The most jobs per round.
    static let batchMax = 1_000

    func round(term: Int64) async throws -> Duration {
        let count = try await store.releaseHeld(term: term, atMost: Self.batchMax)
        record.count(.released, count)
        if count > 0 {
            logger.info("\(count) jobs of resumed types will be published")
            jobsDue.notify()
        }
        return count == Self.batchMax ? .zero : poll
    }
}
