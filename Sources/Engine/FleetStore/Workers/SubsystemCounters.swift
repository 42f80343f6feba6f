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
