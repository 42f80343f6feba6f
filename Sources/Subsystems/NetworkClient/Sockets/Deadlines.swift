/// The deadlines of waits, soonest first. Most waits have the same length, so a new deadline usually belongs at or near the end.
///
/// When a wait ends early, its entry stays until its time and is then ignored. If most entries are outdated, they are removed.
struct Deadlines {
    private struct Entry {
        let instant: ContinuousClock.Instant
        let id: UInt64
    }

    private var entries: [Entry] = []
    private var head = 0

    var soonest: ContinuousClock.Instant? { head < entries.count ? entries[head].instant : nil }
    var count: Int { entries.count - head }

    mutating func add(_ id: UInt64, at instant: ContinuousClock.Instant) {
        var index = entries.count
        while index > head, entries[index - 1].instant > instant { index -= 1 }
        entries.insert(Entry(instant: instant, id: id), at: index)
    }

    /// Removes and returns a wait whose deadline has passed.
    mutating func popDue(_ now: ContinuousClock.Instant) -> UInt64? {
        guard head < entries.count, entries[head].instant <= now else { return nil }
        defer {
            head += 1
            if head == entries.count || head > 1_024 {
                entries.removeFirst(head)
                head = 0
            }
        }
        return entries[head].id
    }

    /// Removes outdated entries if they are the majority.
    mutating func compact(live: Int, _ isLive: (UInt64) -> Bool) {
        guard count > 1_024, count > 2 * live else { return }
        entries = entries[head...].filter { isLive($0.id) }
        head = 0
    }
}
