import PortableC
import SystemThreads

extension MonotonicInstant {
    /// Later than any deadline.
    static let never = MonotonicInstant.now + .seconds(1 << 40)
}

extension Duration {
    /// At least a microsecond, because a zero `timeval` means "do not wait" in some calls and "wait forever" in others.
    var timeval: timeval {
        let (seconds, attoseconds) = Swift.max(self, .microseconds(1)).components
        return PortableC.timeval(tv_sec: Int(seconds), tv_usec: suseconds_t(attoseconds / 1_000_000_000_000))
    }
}
