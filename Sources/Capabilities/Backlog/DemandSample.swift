import PostgresClient

/// What the ledger knows of a subsystem's jobs at one moment. Together with the broker's counts, this gives its ``Demand``.
///
/// A job that could start waits in one of three places: in the backlog, in the broker's queue, or inside a worker.
struct DemandSample: Sendable {
    /// A measurement of a queue that has messages. gaia.queue_wait keeps the last one, and explains the fields.
    struct Queue: Sendable, Equatable {
        var since: PostgresTimestamp
        var messages: Int
        var held: Int
        var fellAt: PostgresTimestamp?
    }

    struct Estimate: Sendable {
        let ready: Int
        let oldestSeconds: Double
        /// The ``DemandSample/lastQueue`` of the next sample.
        let queue: Queue?
    }

    /// How long we count messages that have left the queue, and that no worker has reported.
    private static let unreportedMicrosecondsMax: Int64 = 10_000_000

    /// The database's time.
    var now: PostgresTimestamp
    /// How many more jobs the subsystem's pauses and limit let start.
    var room: Int
    /// The sum of what each type's pause and limit let start. Nil if the subsystem has no registered types.
    var typesRoom: Int?
    var usesBacklog = false

    /// The jobs of the backlog that can start within their limits, and when the oldest became ready.
    var stored = 0
    var storedSince: PostgresTimestamp?
    /// The jobs of the backlog that workers have picked.
    var taken = 0

    /// The jobs that run, and those that wait inside workers, according to the workers' reports.
    var busy = 0
    var waiting = 0
    var waitingSince: PostgresTimestamp?
    /// The time of the oldest report. The distant past if a worker has not reported yet, and nil without workers.
    var reportedAt: PostgresTimestamp?

    var lastQueue: Queue?

    var running: Int { max(busy, taken) }

    /// - Parameter queued: the state of the subsystem's queue; nil if the broker does not answer.
    func estimate(queued: (messages: Int, consumers: Int)?) -> Estimate {
        // If the broker does not answer, we count no messages, but keep the last measurement for later.
        guard let queued else { return estimate(messages: 0, since: nil, keeping: lastQueue) }
        let unreported = unreportedMessages(leaving: queued.messages)
        if unreported > 0, var last = lastQueue {
            last.fellAt = last.fellAt ?? now
            return estimate(messages: queued.messages + unreported, since: last.since, keeping: last)
        }
        guard queued.messages > 0 else { return estimate(messages: 0, since: nil, keeping: nil) }
        // The broker does not tell us how old its messages are. Workers hold the oldest ones, so we use the age that they report. If the
        // queue has no consumers, we keep our last estimate.
        var since = min(now, waitingSince ?? now)
        if queued.consumers == 0, let last = lastQueue { since = min(since, last.since) }
        let queue = Queue(since: since, messages: queued.messages, held: busy + waiting, fellAt: nil)
        return estimate(messages: queued.messages, since: since, keeping: queue)
    }

    /// Messages can leave the queue before the workers report them. We still count them for a while. Otherwise a scaler would stop
    /// the workers that it has just started.
    private func unreportedMessages(leaving messages: Int) -> Int {
        guard !usesBacklog, let last = lastQueue, let reportedAt else { return 0 }
        let fellAt = last.fellAt ?? now
        let age = now.microsecondsSinceUnixEpoch - fellAt.microsecondsSinceUnixEpoch
        guard reportedAt < fellAt, age >= 0, age <= Self.unreportedMicrosecondsMax else { return 0 }
        let reported = max(0, busy + waiting - last.held)
        return max(0, last.messages - messages - reported)
    }

    private func estimate(messages: Int, since: PostgresTimestamp?, keeping queue: Queue?) -> Estimate {
        // We cannot see the types of the messages in the broker. So we cap the count at the sum of what each type allows.
        let all = min(typesRoom ?? Int.max, stored + messages + waiting)
        let ready = min(room, max(stored, all))
        let times: [PostgresTimestamp?] = [storedSince, since, waitingSince]
        guard ready != 0, let oldest = times.compactMap({ $0 }).min() else {
            return Estimate(ready: ready, oldestSeconds: 0, queue: queue)
        }
        let age = Double(now.microsecondsSinceUnixEpoch) - Double(oldest.microsecondsSinceUnixEpoch)
        return Estimate(ready: ready, oldestSeconds: max(0, age / 1_000_000), queue: queue)
    }
}
