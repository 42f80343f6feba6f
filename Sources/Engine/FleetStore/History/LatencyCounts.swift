import FleetObservability

/// A histogram of durations, with their sum. Its buckets are fixed, so histograms can be added. Each bucket ends 19 % later than the
/// one before, from 0.1 ms to 100 days.
package struct LatencyCounts: Sendable, Equatable, Codable {
    /// The upper bounds of the buckets, in seconds. One more bucket is for longer durations.
    package static let bounds: [Double] = (0...146).map { (index: Int) in
        let steps: [Double] = [1, 1.189207, 1.414214, 1.681793]
        let doubling: Int = 1 << (index / 4)
        return 0.0001 * Double(doubling) * steps[index % 4]
    }

    /// The counts, up to the highest bucket that was used.
    private var counts: [Int] = []
    /// The sum of all durations.
    package private(set) var seconds = 0.0

    package init() {}

    /// - Parameter packed: as ``packed`` gives them.
    package init(packed: [Int64], seconds: Double) {
        self.seconds = seconds
        for value in packed { count(Int(value >> 8), in: min(Int(value & 255), Self.bounds.count)) }
    }

    /// The buckets that are not empty, each as count * 256 + bucket.
    var packed: [Int64] { counts.indices.filter { counts[$0] > 0 }.map { Int64(counts[$0] << 8 | $0) } }

    private struct Stored: Codable {
        let buckets: [Int64]
        let seconds: Double
    }

    package init(from decoder: any Decoder) throws {
        let stored = try Stored(from: decoder)
        self.init(packed: stored.buckets, seconds: stored.seconds)
    }

    package func encode(to encoder: any Encoder) throws {
        try Stored(buckets: packed, seconds: seconds).encode(to: encoder)
    }

    package var total: Int { counts.reduce(0, +) }

    /// In seconds. Nil if nothing was counted.
    package var mean: Double? { total > 0 ? seconds / Double(total) : nil }

    /// The buckets from the first to the last that was used. Their bounds are in seconds; the last possible one ends at infinity.
    package var buckets: [(lower: Double, upper: Double, count: Int)] {
        counts.indices.drop { counts[$0] == 0 }.map {
            ($0 == 0 ? 0 : Self.bounds[$0 - 1], $0 < Self.bounds.count ? Self.bounds[$0] : .infinity, counts[$0])
        }
    }

    private mutating func count(_ number: Int, in bucket: Int) {
        if counts.count <= bucket { counts += repeatElement(0, count: bucket + 1 - counts.count) }
        counts[bucket] += number
    }

    /// A negative duration counts as zero.
    package mutating func add(_ duration: Duration, times: Int = 1) {
        let seconds = max(Double(duration.nanoseconds) / 1e9, 0)
        let bounds = Self.bounds
        // The exponent leads to within four buckets.
        var bucket = seconds <= bounds[0] ? 0 : min(Int((seconds / bounds[0]).exponent) * 4, bounds.count)
        while bucket < bounds.count, seconds > bounds[bucket] { bucket += 1 }
        count(times, in: bucket)
        self.seconds += seconds * Double(times)
    }

    package mutating func add(_ other: LatencyCounts) {
        for bucket in other.counts.indices.reversed() where other.counts[bucket] != 0 {
            count(other.counts[bucket], in: bucket)
        }
        seconds += other.seconds
    }

    /// Nil if one of the counts is lower than before.
    package func since(_ earlier: LatencyCounts) -> LatencyCounts? {
        guard earlier.counts.count <= counts.count else { return nil }
        var difference = self
        for (index, count) in earlier.counts.enumerated() {
            difference.counts[index] -= count
            if difference.counts[index] < 0 { return nil }
        }
        while difference.counts.last == 0 { difference.counts.removeLast() }
        difference.seconds = max(seconds - earlier.seconds, 0)
        return difference
    }

    /// A quantile in seconds, interpolated within its bucket. In the last bucket, which has no upper bound, it is the lower
    /// bound. Nil if nothing was counted.
    ///
    /// - Parameter share: from 0 to 1.
    package func quantile(_ share: Double) -> Double? {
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
