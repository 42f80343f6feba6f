#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// When a job that has not started expires. It is then discarded with the code `expired`, and never starts.
public enum JobExpiry: Sendable, Equatable {
    /// At this time. A schedule cannot have it.
    case at(Date)
    /// This long after the fleet has got the job. For a schedule, this long after each tick.
    case after(Duration)

    /// Why a job is refused whose delay does not end before its expiry. `gaia.enqueue` in SQL has the same rule.
    package static let delayRefusal = "the job would expire during its delay; shorten the delay, or let it expire later"
    /// The end of the year 9999, in milliseconds since 1970.
    package static let timeMax: Int64 = 253_402_300_799_999

    /// Reads the two options that every entrance has. Nil if neither is given.
    package init?(at text: String?, after duration: Duration?) throws(InvalidJobDocument) {
        guard let text else {
            guard let duration else { return nil }
            self = .after(duration)
            return
        }
        guard duration == nil else { throw InvalidJobDocument("give the expiry as a time or as a duration, not both") }
        guard let date = RFC3339.date(text) else {
            throw InvalidJobDocument("the time of the expiry must have a date and a zone, as in 2027-01-31T08:00:00Z")
        }
        self = .at(date)
    }

    /// In milliseconds since 1970, for a job that is enqueued now.
    package var time: Int64 {
        switch self {
        case .at(let date): Int64(min(max(0, (date.timeIntervalSince1970 * 1_000).rounded()), Double(Self.timeMax)))
        case .after(let duration): WallClock.milliseconds + duration.milliseconds
        }
    }

    /// The same as a fixed time.
    package var fixed: JobExpiry { .at(Date(timeIntervalSince1970: Double(time) / 1_000)) }

    /// Nil for a fixed time.
    package var duration: Duration? { if case .after(let duration) = self { duration } else { nil } }
}
