import Synchronization
import SystemThreads

/// Lets a worker store only a few large batches of one lane at a time: see `usability.choose_lane`.
///
/// The backlog gives the next free slot to the batch of another class. But if all other slots were storing, that batch would then wait for
/// a connection and for the database's processor. Batches of one lane also lock the same learners, so more at once would gain nothing.
final class BatchTurns: Sendable {
    private struct Key: Hashable {
        /// Nil for a batch with several classes.
        let classID: String?
        let asksForHelp: Bool
    }

    private struct Lane {
        let turns = AsyncSemaphore(permits: BatchTurns.batchesMax, waitingMax: UsabilitySubsystem.slotsMax)
        var batches = 0
    }

    private static let batchesMax = 2
    /// A batch with fewer events takes about as long as its round trips, so it needs no turn.
    private static let eventsMin = 25

    private let lanes = Mutex<[Key: Lane]>([:])

    /// Runs `body` when it is the turn of this batch.
    func take<Value: Sendable>(for batch: RecordParameters, _ body: () async throws -> Value) async throws -> Value {
        let events = batch.events.compactMap { if case .event(let event) = $0 { event } else { nil } }
        if events.count < Self.eventsMin { return try await body() }
        let key = Key(
            classID: events.allSatisfy { $0.classID == events[0].classID } ? events[0].classID : nil,
            asksForHelp: events.contains { $0.kind == .help })
        let turns = lanes.withLock { lanes in
            lanes[key, default: Lane()].batches += 1
            return lanes[key, default: Lane()].turns
        }
        defer {
            lanes.withLock { lanes in
                lanes[key]?.batches -= 1
                if lanes[key]?.batches == 0 { lanes[key] = nil }
            }
        }
        return try await turns.withPermit(within: UsabilitySubsystem.timeout, body)
    }
}
