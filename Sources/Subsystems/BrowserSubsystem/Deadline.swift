import FleetModel

/// A deadline, and the time limit it came from.
struct Deadline: Sendable {
    let instant: ContinuousClock.Instant
    /// The original time limit, for error messages.
    let limit: Duration

    init(in limit: Duration) {
        self.limit = limit
        instant = .now + limit
    }

    private init(_ instant: ContinuousClock.Instant, _ limit: Duration) {
        self.instant = instant
        self.limit = limit
    }

    /// The earlier of this deadline and one after `limit` from now.
    func capped(_ limit: Duration) -> Deadline {
        let own = ContinuousClock.now + limit
        return own < instant ? Deadline(own, limit) : self
    }

    /// A later deadline, so that an answer sent at the deadline can still arrive.
    func extended(by grace: Duration) -> Deadline { Deadline(instant + grace, limit) }

    /// Half of the time that is left, for a wait that can end without success.
    func half(atMost limit: Duration) -> Duration { min(limit, max(.zero, instant - .now) / 2) }

    var isOver: Bool { instant <= .now }

    /// - Throws: if the deadline has passed.
    func remaining() throws -> Duration {
        let remaining = instant - .now
        guard remaining > .zero else { throw timeout("no time was left") }
        return remaining
    }

    /// - Parameter state: what the job was still waiting for.
    func timeout(_ state: String) -> JobFailure {
        JobFailure(.transient, code: "browser.timeout", message: "timed out after \(limit): \(state)")
    }
}
