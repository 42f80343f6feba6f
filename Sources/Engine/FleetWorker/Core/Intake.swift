import FleetModel

/// The queue of deliveries that wait for a free slot. A job is only claimed when it can run at once.
package struct Intake: Sendable {
    private struct Lane {
        var free: Int
        var isPaused = false
        /// Jobs from the backlog. They were picked for free slots, so they come first.
        var picked: [Arrival] = []
        /// Whether waiting messages get the next free slots. They take turns with picks, so neither starves the other.
        var isTurnOfMessages = false
        /// Deliveries from the broker, in order of arrival.
        var messages: [Arrival] = []

        var waiting: Int { picked.count + messages.count }

        mutating func removeAll() -> [Arrival] {
            defer { (picked, messages) = ([], []) }
            return picked + messages
        }
    }

    private var lanes: [String: Lane]
    /// The lanes in a fixed order, and the index of the first one for the next batch. It rotates, so that a busy lane does not
    /// fill every batch.
    private let order: [String]
    private var first = 0
    /// Deliveries to try again later. They have no slot.
    private var postponed = DelayQueue<Arrival>()
    /// The number of the current connection to the broker, by the channel in its tags. Each queue has its own connection.
    private var generations: [UInt16: UInt32] = [:]

    package init(slots: [String: Int]) {
        lanes = slots.mapValues { Lane(free: $0) }
        order = slots.keys.sorted()
    }

    /// - Returns: the deliveries that were not accepted, because their subsystem is paused.
    package mutating func arrive(_ arrivals: [Arrival]) -> [Arrival] {
        for case let tag? in arrivals.lazy.map(\.tag.message) where tag.generation > generations[tag.channel] ?? 0 {
            generations[tag.channel] = tag.generation
            // The old connection is lost, so the broker redelivers these messages.
            let isLost = { (arrival: Arrival) in
                arrival.tag.message.map { $0.channel == tag.channel && $0.generation < tag.generation } ?? false
            }
            for name in order { lanes[name]?.messages.removeAll(where: isLost) }
            postponed.removeAll(where: isLost)
        }
        var refused: [Arrival] = []
        for arrival in arrivals {
            let subsystem = arrival.identity.subsystem
            guard let isPaused = lanes[subsystem]?.isPaused else {
                preconditionFailure("an arrival has a handler, and so its lane")
            }
            if isPaused {
                refused.append(arrival)
            } else if arrival.tag.message == nil {
                lanes[subsystem]?.picked.append(arrival)
            } else {
                lanes[subsystem]?.messages.append(arrival)
            }
        }
        return refused
    }

    /// Pauses or resumes a subsystem.
    ///
    /// - Returns: the deliveries that waited, if it is paused.
    package mutating func setPaused(_ subsystem: String, _ isPaused: Bool) -> [Arrival] {
        lanes[subsystem]?.isPaused = isPaused
        return isPaused ? lanes[subsystem]?.removeAll() ?? [] : []
    }

    /// Frees slots. A negative count removes slots; running jobs keep theirs until they end.
    package mutating func release(_ subsystem: String, _ count: Int = 1) { lanes[subsystem]?.free += count }

    /// How many slots a pick can fill now.
    func roomForPick(_ subsystem: String) -> Int {
        guard let lane = lanes[subsystem], lane.picked.isEmpty, lane.waiting == 0 || !lane.isTurnOfMessages else {
            return 0
        }
        return lane.free
    }

    /// Keeps slots from messages until a pick is answered.
    mutating func reserveForPick(_ subsystem: String, _ count: Int) {
        lanes[subsystem]?.free -= count
        lanes[subsystem]?.isTurnOfMessages = true
    }

    /// Removes and returns some of the waiting deliveries that came from the broker.
    mutating func removeMessages(where matches: (Arrival) -> Bool) -> [Arrival] {
        var removed: [Arrival] = []
        for name in order {
            removed += lanes[name]?.messages.filter(matches) ?? []
            lanes[name]?.messages.removeAll(where: matches)
        }
        return removed
    }

    package func loads(_ slots: [String: Int]) -> [String: SlotShares.Load] {
        var loads: [String: SlotShares.Load] = [:]
        for (name, lane) in lanes {
            loads[name] = SlotShares.Load(busy: (slots[name] ?? 0) - lane.free, waiting: lane.waiting)
        }
        return loads
    }

    /// How long the oldest message of a subsystem has waited for a slot, here and in its queue.
    func longestWait(of subsystem: String, at now: ContinuousClock.Instant) -> Duration? {
        lanes[subsystem]?.messages.map { $0.delivered.duration(to: now) + ($0.queued ?? .zero) }.max()
    }

    /// Since when the oldest delivery has waited although a slot is free for it; nil if there is none.
    package var claimableSince: ContinuousClock.Instant? {
        lanes.values.filter { $0.free > 0 }.flatMap { [$0.picked.first, $0.messages.first] }
            .compactMap { $0?.delivered }.min()
    }

    mutating func postpone(_ arrivals: [Arrival], until time: ContinuousClock.Instant) {
        for arrival in arrivals { postponed.add(arrival, until: time) }
    }

    /// Removes and returns postponed deliveries that are due.
    mutating func due(at now: ContinuousClock.Instant) -> [Arrival] { postponed.due(at: now) }

    var all: [Arrival] { lanes.values.flatMap { $0.picked + $0.messages } + postponed.items }

    /// - Returns: all waiting deliveries.
    package mutating func removeAll() -> [Arrival] {
        order.flatMap { lanes[$0]?.removeAll() ?? [] } + postponed.removeAll()
    }

    /// Takes up to `limit` deliveries from lanes with free slots: picked ones first, then in order of arrival. Of several with
    /// the same key it takes only the first, because a statement can name a row only once. The others wait for the next batch.
    package mutating func take(atMost limit: Int) -> [Arrival] {
        var batch: [Arrival] = []
        var names: Set<JobIdentity> = []
        first = order.isEmpty ? 0 : (first + 1) % order.count
        for name in order[first...] + order[..<first] {
            guard var lane = lanes[name], lane.free > 0, lane.waiting > 0 else { continue }
            let start = batch.count
            Self.move(&lane.picked, to: &batch, atMost: min(lane.free, limit - start), &names)
            lane.free -= batch.count - start
            let room = min(lane.free, limit - batch.count)
            let before = batch.count
            names.reserveCapacity(before + min(room, lane.waiting))
            Self.move(&lane.messages, to: &batch, atMost: room, &names)
            lane.free -= batch.count - before
            if batch.count > before { lane.isTurnOfMessages = false }
            lanes[name] = lane
        }
        return batch
    }

    private static func move(
        _ source: inout [Arrival], to batch: inout [Arrival], atMost limit: Int, _ names: inout Set<JobIdentity>
    ) {
        guard limit > 0, !source.isEmpty else { return }
        var kept: [Arrival] = []
        var moved = 0
        for (index, arrival) in source.enumerated() {
            if moved == limit {
                kept.append(contentsOf: source[index...])
                break
            }
            if names.insert(arrival.identity).inserted {
                batch.append(arrival)
                moved += 1
            } else {
                kept.append(arrival)
            }
        }
        source = kept
    }
}
