import FleetModel

/// A job that asks for units or for a permit.
package struct LimitWaiter: Sendable {
    /// Rises with each request. It becomes the number of the permit.
    let id: Int64
    let units: Double
    let began, deadline: ContinuousClock.Instant

    package init(_ id: Int64, units: Double = 1, within limit: Duration, now: ContinuousClock.Instant) {
        self.id = id
        self.units = units
        began = now
        deadline = now + limit
    }

    /// It does not wait: it fails unless the next request to the database gets its units. It joins only an empty queue.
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

/// The jobs that wait for one limit.
struct WaitQueue {
    /// In order. A slice, because that can drop its first element without moving the others.
    private(set) var waiters: ArraySlice<LimitWaiter> = []
    /// The sum of the units of all waiters.
    private(set) var units = 0.0

    var isEmpty: Bool { waiters.isEmpty }
    var first: LimitWaiter? { waiters.first }

    mutating func append(_ waiter: LimitWaiter) {
        waiters.append(waiter)
        units += waiter.units
    }

    /// Ends the first wait successfully.
    mutating func serveFirst() -> LimitOutcome {
        let waiter = waiters.removeFirst()
        units = isEmpty ? 0 : units - waiter.units
        return LimitOutcome(id: waiter.id, error: nil)
    }

    /// Removes all waiters for which `isOut` returns true.
    @discardableResult
    mutating func remove(where isOut: (LimitWaiter) -> Bool) -> [LimitWaiter] {
        let out: [LimitWaiter] = waiters.filter(isOut)
        if !out.isEmpty { waiters.removeAll(where: isOut) }
        for waiter in out { units = isEmpty ? 0 : units - waiter.units }
        return out
    }

    /// Ends the waits for which `isOut` returns true: with this error, or successfully.
    mutating func end(with error: LimitError?, where isOut: (LimitWaiter) -> Bool = { _ in true }) -> [LimitOutcome] {
        remove(where: isOut).map { LimitOutcome(id: $0.id, error: error) }
    }

    /// Ends an impatient wait that a request to the database has not served.
    ///
    /// - Parameter id: of the first waiter in the queue when that request was sent.
    mutating func failImpatient(_ id: Int64?, with error: LimitError) -> [LimitOutcome] {
        end(with: error) { $0.isImpatient && $0.id == id }
    }
}

/// The end of a wait.
package struct LimitOutcome: Sendable {
    package let id: Int64
    /// Nil if the job has got its units or its permit.
    package let error: LimitError?
}
