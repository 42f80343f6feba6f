/// The I/O threads use this clock for their deadlines. It is the clock of `poll` and `epoll_wait`.
package typealias MonotonicInstant = SuspendingClock.Instant

extension MonotonicInstant {
    /// The time until this deadline, for `poll` and `epoll_wait`. Rounded up, so that the thread does not wake too early and spin.
    package var millisecondsLeft: Int32 {
        let millisecond = Duration.milliseconds(1).attoseconds
        let left = Swift.max(MonotonicInstant.now.duration(to: self).attoseconds, 0)
        return Int32(clamping: (left + millisecond - 1) / millisecond)
    }
}
