import FleetModel

struct LimitWaiter {
    let units: Double
    let began, deadline: ContinuousClock.Instant
    /// It does not wait: it fails unless the next request to the database gets its units.
    var isImpatient: Bool { deadline <= began }
    /// It waits only for a moment, because its job can wait in the backlog.
    var isBrief: Bool { deadline - began <= LimitBound.waitShort }

    /// Whether its wait is over. A brief wait lasts until the database has answered, so that a slow database cannot send every job
    /// back to the backlog.
    func isLate(_ now: ContinuousClock.Instant, isAsking: Bool) -> Bool {
        deadline + (isBrief && isAsking ? Self.answerTimeMax : .zero) <= now
    }

    private static let answerTimeMax: Duration = .seconds(5)
}

/// A queue from which any element can be removed.
struct WaitQueue {
    typealias Waiter = LimitWaiter

    private var waiters: [Int64: Waiter] = [:]
    /// Ids in order. Ids of removed waiters are skipped.
    private var order: [Int64] = []
    private var head = 0
    /// The sum of the units of all waiters.
    private(set) var units = 0.0

    var count: Int { waiters.count }
    var isEmpty: Bool { waiters.isEmpty }

    /// - Parameter id: higher than all earlier ones.
    mutating func append(_ waiter: Waiter, id: Int64) {
        waiters[id] = waiter
        order.append(id)
        units += waiter.units
    }

    /// No waiter in the queue has a higher id.
    var lastID: Int64 { order.last ?? 0 }

    var first: (id: Int64, waiter: Waiter)? {
        mutating get {
            while head < order.count {
                if let waiter = waiters[order[head]] { return (order[head], waiter) }
                head += 1
            }
            order.removeAll(keepingCapacity: true)
            head = 0
            return nil
        }
    }

    mutating func remove(_ id: Int64) {
        if let waiter = waiters.removeValue(forKey: id) { units = isEmpty ? 0 : units - waiter.units }
        // Drop the skipped ids when they are more than half.
        if head > 64, head * 2 > order.count {
            order.removeFirst(head)
            head = 0
        }
    }

    /// All waiters, in order.
    var all: some Sequence<(id: Int64, waiter: Waiter)> {
        order[head...].lazy.compactMap { id in waiters[id].map { (id, $0) } }
    }

    /// Removes all waiters for which `isOut` returns true.
    mutating func remove(where isOut: (Int64, Waiter) -> Bool) -> [(id: Int64, waiter: Waiter)] {
        let out = all.filter { isOut($0.id, $0.waiter) }
        for (id, _) in out { remove(id) }
        return out
    }

    /// Ends the waits for which `isOut` returns true.
    mutating func fail(with error: LimitError, where isOut: (Int64, Waiter) -> Bool) -> [LimitOutcome] {
        remove(where: isOut).map { LimitOutcome.failed($0.id, error) }
    }

    /// Ends the impatient waits that a request to the database has not served.
    ///
    /// - Parameter last: the last waiter in the queue when that request was sent.
    mutating func failImpatient(upTo last: Int64, with error: LimitError) -> [LimitOutcome] {
        fail(with: error) { id, waiter in waiter.isImpatient && id <= last }
    }
}

/// The result for a waiter: the number of its permit, or 0 for units of a rate.
package struct LimitOutcome: Sendable {
    package let id: Int64
    package let result: Result<Int64, LimitError>

    static func done(_ id: Int64, permit: Int64 = 0) -> LimitOutcome { LimitOutcome(id: id, result: .success(permit)) }
    static func failed(_ id: Int64, _ error: LimitError) -> LimitOutcome {
        LimitOutcome(id: id, result: .failure(error))
    }
}
