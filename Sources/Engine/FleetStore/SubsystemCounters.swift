import FleetObservability

/// What a worker has done for one subsystem since its process started. The numbers only grow, so the difference of two readings
/// is what happened in between.
package struct SubsystemCounters: Sendable, Equatable, Codable {
    /// Jobs that reached a final state, including failed ones.
    package var ended = 0
    /// Jobs that were discarded or became indeterminate.
    package var failed = 0
    /// Failed attempts that are retried.
    package var retried = 0
    /// How long jobs were in the broker's queue, if their messages have a timestamp.
    package var queued = LatencyCounts()
    /// How long handlers ran.
    package var run = LatencyCounts()

    package init() {}

    package mutating func add(_ other: SubsystemCounters) {
        ended += other.ended
        failed += other.failed
        retried += other.retried
        queued.add(other.queued)
        run.add(other.run)
    }

    /// Nil if one of the numbers is lower than before, which means that another process counts.
    package func since(_ earlier: SubsystemCounters) -> SubsystemCounters? {
        guard let queued = queued.since(earlier.queued), let run = run.since(earlier.run) else { return nil }
        var difference = SubsystemCounters()
        (difference.ended, difference.failed) = (ended - earlier.ended, failed - earlier.failed)
        (difference.retried, difference.queued, difference.run) = (retried - earlier.retried, queued, run)
        return min(difference.ended, difference.failed, difference.retried) < 0 ? nil : difference
    }
}

/// A histogram of durations. It has five buckets for each power of ten from a millisecond on, so a quantile is accurate to within
/// a third. Encoded as the array of counts, without trailing zeros.
package struct LatencyCounts: Sendable, Equatable, Codable {
    /// The upper bounds of the buckets, in seconds. One more bucket is for longer durations.
    package static let bounds: [Double] = [
        0.001, 0.0016, 0.0025, 0.004, 0.0063, 0.01, 0.016, 0.025, 0.04, 0.063, 0.1, 0.16, 0.25, 0.4, 0.63, 1, 1.6, 2.5,
        4,
        6.3, 10, 16, 25, 40, 63, 100, 160, 250, 400, 630, 1_000,
    ]

    /// The counts, up to the highest bucket that was used.
    private var counts: [Int] = []

    package init() {}

    package init(from decoder: any Decoder) throws {
        counts = Array(try decoder.singleValueContainer().decode([Int].self).prefix(Self.bounds.count + 1))
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(counts)
    }

    package var total: Int { counts.reduce(0, +) }

    package mutating func add(_ duration: Duration) {
        let seconds = Double(duration.nanoseconds) / 1e9
        let index = Self.bounds.firstIndex { seconds <= $0 } ?? Self.bounds.count
        while counts.count <= index { counts.append(0) }
        counts[index] += 1
    }

    package mutating func add(_ other: LatencyCounts) {
        while counts.count < other.counts.count { counts.append(0) }
        for (index, count) in other.counts.enumerated() { counts[index] += count }
    }

    /// Nil if one of the counts is lower than before.
    package func since(_ earlier: LatencyCounts) -> LatencyCounts? {
        guard earlier.counts.count <= counts.count else { return nil }
        var difference = self
        for (index, count) in earlier.counts.enumerated() {
            difference.counts[index] -= count
            if difference.counts[index] < 0 { return nil }
        }
        return difference
    }

    /// A quantile in seconds, interpolated within its bucket. In the last bucket, which has no upper bound, it is the lower
    /// bound. Nil if nothing was counted.
    ///
    /// - Parameter share: from 0 to 1.
    package func quantile(_ share: Double) -> Double? {
        let total = total
        guard total > 0 else { return nil }
        let rank = share * Double(total)
        var below = 0.0
        for (index, count) in counts.enumerated() where count > 0 {
            let lower = index == 0 ? 0 : Self.bounds[index - 1]
            guard index < Self.bounds.count else { return lower }
            if below + Double(count) >= rank {
                return lower + (Self.bounds[index] - lower) * max(rank - below, 0) / Double(count)
            }
            below += Double(count)
        }
        return nil
    }
}
