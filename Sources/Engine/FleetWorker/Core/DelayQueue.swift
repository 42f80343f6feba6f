/// Items to try again later, each at its own time.
struct DelayQueue<Item: Sendable>: Sendable {
    private var entries: [(at: ContinuousClock.Instant, item: Item)] = []

    var isEmpty: Bool { entries.isEmpty }
    var count: Int { entries.count }
    var items: [Item] { entries.map(\.item) }

    mutating func add(_ item: Item, until time: ContinuousClock.Instant) { entries.append((time, item)) }

    /// Removes and returns the items that are due.
    mutating func due(at now: ContinuousClock.Instant) -> [Item] {
        if entries.isEmpty { return [] }
        defer { entries.removeAll { $0.at <= now } }
        return entries.filter { $0.at <= now }.map(\.item)
    }

    mutating func removeAll(where isGone: (Item) -> Bool) { entries.removeAll { isGone($0.item) } }

    mutating func removeAll() -> [Item] {
        defer { entries = [] }
        return entries.map(\.item)
    }
}
