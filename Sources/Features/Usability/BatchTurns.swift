import FleetModel
import Synchronization

/// Lets a worker store only two batches of one lane at a time: see `usability.choose_lane`.
///
/// The backlog gives the next free slot to the batch of another class. But if all other slots were storing, that batch would then wait for
/// a connection and for the database's processor. Batches of one lane also lock the same learners, so more at once would gain little.
final class BatchTurns: Sendable {
    private struct Key: Hashable {
        /// The class of the events. If they have several, the app.
        let name: String
        let isMixed, asksForHelp: Bool

        init(_ batch: RecordParameters) {
            let events = batch.events.compactMap { if case .event(let event) = $0 { event } else { nil } }
            isMixed = events.contains { $0.classID != events[0].classID }
            name = isMixed ? batch.app : events.first?.classID ?? ""
            asksForHelp = events.contains { $0.kind == .help }
        }
    }

    private struct Lane {
        var storing = 0
        /// Each is removed and notified when it gets a turn. The worker's slots bound their number.
        var waiting: [AsyncSignal] = []
        /// Counts the turns that have ended.
        var ended = 0
    }

    /// One less than the connections that the handlers have.
    private static let storingMax = 2

    private let patience: Duration
    private let lanes = Mutex<[Key: Lane]>([:])

    /// - Parameter patience: how long batches wait in a lane that does not move, for example because a learner's row is locked.
    init(patience: Duration = .seconds(1)) { self.patience = patience }

    /// Runs `body` when it is the turn of this batch.
    ///
    /// - Throws: `JobSnooze` if its lane does not move, which frees its slot for other lanes. And what `body` throws.
    func take<Value: Sendable>(for batch: RecordParameters, _ body: () async throws -> Value) async throws -> Value {
        let key = Key(batch)
        try await enter(key)
        defer { leave(key) }
        return try await body()
    }

    private func enter(_ key: Key) async throws {
        let turn = AsyncSignal()
        // What `ended` was at the last look. Nil once the batch has its turn.
        var seen = lanes.withLock { lanes -> Int? in
            var lane = lanes[key] ?? Lane()
            defer { lanes[key] = lane }
            guard lane.storing == Self.storingMax else {
                lane.storing += 1
                return nil
            }
            lane.waiting.append(turn)
            return lane.ended
        }
        while let before = seen {
            await turn.wait(atMost: patience)
            seen = try lanes.withLock { lanes -> Int? in
                guard let lane = lanes[key], let place = lane.waiting.firstIndex(where: { $0 === turn }) else {
                    return nil
                }
                if lane.ended > before, !Task.isCancelled { return lane.ended }
                lanes[key]?.waiting.remove(at: place)
                try Task.checkCancellation()
                throw JobSnooze(for: patience)
            }
        }
    }

    private func leave(_ key: Key) {
        let next = lanes.withLock { lanes -> AsyncSignal? in
            guard var lane = lanes[key] else { return nil }
            defer { lanes[key] = lane.storing == 0 ? nil : lane }
            lane.ended += 1
            if !lane.waiting.isEmpty { return lane.waiting.removeFirst() }
            lane.storing -= 1
            return nil
        }
        next?.notify()
    }
}
