/// A message in a job queue that is no job. When a worker receives it, each earlier message was delivered or is lost.
package struct QueueMarker: Sendable {
    /// ``JobType/orderedLane`` for the queue of the jobs with a group.
    package let subsystem: String
    /// When it was published, in microseconds since 1970 by the database's clock.
    package let time: Int64
    /// Shows that it belongs to this ledger.
    package let secret: String

    package init(subsystem: String, time: Int64, secret: String) {
        (self.subsystem, self.time, self.secret) = (subsystem, time, secret)
    }
}
