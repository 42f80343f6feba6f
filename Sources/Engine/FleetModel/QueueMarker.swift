/// One of the two queues of a subsystem.
package struct JobQueue: Sendable, Hashable {
    package let subsystem: String
    package let isUrgent: Bool

    package init(subsystem: String, isUrgent: Bool) { (self.subsystem, self.isUrgent) = (subsystem, isUrgent) }
}

/// A message in a job queue that is no job. When a worker receives it, each earlier message was delivered or is lost.
package struct QueueMarker: Sendable {
    package let queue: JobQueue
    /// When it was published, in microseconds since 1970 by the database's clock.
    package let time: Int64
    /// Shows that it belongs to this ledger.
    package let secret: String

    package init(queue: JobQueue, time: Int64, secret: String) {
        (self.queue, self.time, self.secret) = (queue, time, secret)
    }
}
