/// A token bucket. It limits a rate, and allows bursts of unused units. The caller passes the current time.
///
/// You can take more units than the burst. This waits until the bucket is full, and leaves a negative balance. So the rate is
/// correct for requests of any size.
package struct TokenBucket: Sendable, Equatable {
    /// Units per second, more than zero.
    package let rate: Double
    /// The capacity of the bucket in units.
    package let burst: Double
    /// The available units. Negative after a large request.
    package private(set) var units: Double
    private var filledAt: ContinuousClock.Instant

    /// Creates a full bucket.
    package init(rate: Double, burst: Double, now: ContinuousClock.Instant) {
        precondition(rate > 0 && burst > 0, "rate and burst must be more than zero, or callers would wait forever")
        self.rate = rate
        self.burst = burst
        units = burst
        filledAt = now
    }

    /// Takes units if they are available.
    ///
    /// - Returns: nil if they were taken; otherwise how long to wait before the next try.
    package mutating func take(_ wanted: Double, now: ContinuousClock.Instant) -> Duration? {
        fill(now)
        let needed = min(wanted, burst)
        guard units >= needed else { return .seconds((needed - units) / rate) }
        units -= wanted
        return nil
    }

    private mutating func fill(_ now: ContinuousClock.Instant) {
        guard now > filledAt else { return }
        units = min(burst, units + rate * ((now - filledAt) / .seconds(1)))
        filledAt = now
    }
}
