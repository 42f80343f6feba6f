import HeapModule

/// Future events, ordered by time. Events at the same time are ordered by a random number that depends on the seed.
struct EventQueue {
    struct Event: Comparable {
        let time: Int64
        let tie: UInt64
        /// The process that the event is for, and in which life; nil for the world itself.
        let process: Process?
        let life: Int
        let action: () -> Void

        static func < (left: Event, right: Event) -> Bool { (left.time, left.tie) < (right.time, right.tie) }
        static func == (left: Event, right: Event) -> Bool { (left.time, left.tie) == (right.time, right.tie) }
    }

    private var heap = Heap<Event>()

    mutating func insert(_ event: Event) { heap.insert(event) }

    mutating func next() -> Event? { heap.popMin() }

    mutating func clear() { heap = Heap() }
}
