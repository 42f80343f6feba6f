import Glibc
import SystemThreads

extension MonotonicInstant {
    /// Later than any deadline.
    static let never = MonotonicInstant.now + .seconds(1 << 40)
}

extension Duration {
    /// At least a microsecond, because a zero `timeval` means "do not wait" in some calls and "wait forever" in others.
    var timeval: timeval {
        let (seconds, attoseconds) = Swift.max(self, .microseconds(1)).components
        return Glibc.timeval(tv_sec: Int(seconds), tv_usec: Int(attoseconds / 1_000_000_000_000))
    }
}

/// The waiting times between connection attempts. Full jitter keeps a fleet from reconnecting all at once. Pure.
package struct BackoffSchedule {
    private let backoff: AMQPBackoff
    private var ceiling: Duration

    package init(_ backoff: AMQPBackoff) {
        self.backoff = backoff
        ceiling = backoff.initial
    }

    package mutating func reset() { ceiling = backoff.initial }

    /// - Parameter fraction: a random number from 0 up to 1.
    package mutating func next(fraction: Double) -> Duration {
        let bounded = min(ceiling, backoff.max)
        ceiling = min(bounded * 2, backoff.max)
        return bounded * fraction
    }

    package mutating func next() -> Duration { next(fraction: Double.random(in: 0..<1)) }
}
