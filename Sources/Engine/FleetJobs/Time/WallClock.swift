#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Darwin)
import Darwin
#else
import Glibc
#endif

/// This machine's time of day. It can jump when the clock is set, so do not use it to measure durations.
package enum WallClock {
    /// Milliseconds since 1970.
    package static var milliseconds: Int64 {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return Int64(time.tv_sec) * 1_000 + Int64(time.tv_nsec) / 1_000_000
    }

    /// The same for a date, rounded up. It is limited to the years from 1970 to about 5000, and nil if the date is not a number.
    package static func milliseconds(at date: Date) -> Int64? {
        let time = (date.timeIntervalSince1970 * 1_000).rounded(.up)
        return time.isNaN ? nil : Int64(min(max(time, 0), 1e14))
    }
}
