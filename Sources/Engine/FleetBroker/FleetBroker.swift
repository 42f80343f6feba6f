import AMQPClient
import FleetModel

/// # FleetBroker
///
/// The fleet's exchanges and queues, and the format of its messages: jobs, results, events and dead letters. The format uses only
/// standard AMQP properties and headers, so producers in any language need nothing but an AMQP client.
///
/// ```
///  producer ──type──▶ gaia.jobs ──<subsystem>.#──▶ gaia.jobs.<subsystem> ──▶ worker
///       ordered.type ──▶ ├─ ordered.# ──▶ gaia.ordered ──▶ dispatcher            │
///                        └─ unroutable ─▶ gaia.unroutable                       │
///                                                                               ├─▶ gaia.results  <type>.<state>
///  dispatcher ◀── gaia.enqueue ◀── requests (delay, batch)                      ├─▶ reply_to
///                                                                               ├─▶ gaia.events   job.*
///                                                                               └─▶ gaia.dead     rejected messages
/// ```
package enum FleetBroker {
    /// Where jobs are published; the routing key is the job's type.
    package static let jobsExchange = "gaia.jobs"
    package static let resultsExchange = "gaia.results"
    package static let eventsExchange = "gaia.events"
    /// Dead letters: messages that no worker can run. Their headers have the reason.
    package static let deadExchange = "gaia.dead"
    package static let deadQueue = "gaia.dead"
    /// Jobs of types for which there is no queue.
    package static let unroutableExchange = "gaia.unroutable"
    package static let unroutableQueue = "gaia.unroutable"
    /// Requests to the dispatcher are published here, with any routing key. Producers need write permission for this exchange
    /// only.
    package static let enqueueExchange = "gaia.enqueue"
    /// The queue of requests to the dispatcher.
    package static let enqueueQueue = "gaia.enqueue"
    /// The queue of all jobs with a group. One dispatcher at a time reads it, so the jobs keep their order.
    package static let orderedQueue = "gaia.ordered"
    /// The queue of ``LongJobNote``s. Nobody consumes it.
    package static let longJobsQueue = "gaia.long-jobs"

    /// The prefix of producers' reply queues.
    package static let replyPrefix = "gaia.reply."
    /// The prefix of dispatchers' reply queues, for HTTP clients that wait for results. It differs from ``replyPrefix`` so that
    /// permissions can keep producers and dispatchers out of each other's queues.
    package static let waitPrefix = "gaia.wait."

    /// The fleet subscribes to its queues with this argument. The broker ignores it, and `gaia status` finds strangers by its absence.
    package static let ownConsumerArgument = "gaia-fleet"
    package static let ownConsumer: [String: AMQPValue] = [ownConsumerArgument: .bool(true)]

    /// The queue of a subsystem's jobs.
    package static func jobsQueue(_ subsystem: String) -> String { "gaia.jobs.\(subsystem)" }

    /// The subsystem that a job queue belongs to.
    package static func subsystem(ofQueue queue: String) -> String {
        queue.hasPrefix("gaia.jobs.") ? String(queue.dropFirst("gaia.jobs.".count)) : queue
    }

    /// The prefix of the routing key of a job with a group, before the type.
    package static let orderedPrefix = "\(JobType.orderedLane)."

    /// How often the broker redelivers a message before it dead-letters it. The limit only has to end an endless loop, which reaches
    /// it within minutes. The ledger counts attempts and crashes.
    ///
    /// The broker's count says little about a message. Each outage of the database, each lost connection, each pause and each deploy
    /// returns all messages that a worker has prefetched. One such fault every five seconds needs almost six days to reach this limit.
    package static let deliveryLimit: Int64 = 100_000
    /// The redelivery limit of the queues for dead letters. It should never be reached, because the broker would drop the
    /// message. Each listing counts as a delivery, and any viewer can ask for many in a second.
    package static let deadLetterDeliveryLimit: Int64 = 1_000_000_000
}
