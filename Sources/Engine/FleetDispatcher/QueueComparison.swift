import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Finds the jobs in the ledger that have no message, for whatever reason, and schedules them.
///
/// A queue cannot be searched, but it is first in, first out:
///
/// ```
///  1 scan the ledger    jobs wait for a message from a queue
///  2 mark the queue     publish a marker behind them, or find the queue empty
///  3 a worker gets it   so each earlier message was delivered, or is lost
///  4 workers report     the messages that they hold and have not claimed yet
///  5 scan again         a job that was not claimed or reported since the marker was published has no message
/// ```
///
/// So a backlog that is merely slow is not doubled. The state is in `gaia.queue` and in `gaia.job.message_seen_at`. The leader does
/// this all the time (`CompareDuty`), and `gaia job republish` on demand.
package struct QueueComparison: Sendable {
    /// What became of an attempt to mark a queue.
    package enum Mark: Sendable, Equatable {
        /// The queue is empty, or a marker is on its way to a worker.
        case pending
        /// It has messages, but nobody consumes them. So no marker would arrive.
        case unserved
        case missing
        case failed(String)
    }

    let store: FleetStore
    let publisher: AMQPPublisher
    let amqp: AMQPConfiguration

    /// Pages per statement: 8 MB, or about 17,000 jobs of average size.
    static let pagesPerStep: Int64 = 1_024
    /// While a marker is in a queue, the next one follows after this time, because the first may be lost too.
    static let markerInterval: Duration = .seconds(20)

    package init(store: FleetStore, publisher: AMQPPublisher, amqp: AMQPConfiguration) {
        (self.store, self.publisher, self.amqp) = (store, publisher, amqp)
    }

    /// Scans the pages from `first` on, for one statement.
    ///
    /// - Parameter wait: a job that has waited less than this needs no marker yet.
    /// - Returns: the next page, and the number of pages; nil after the last.
    package func scan(
        from first: Int64, wait: Duration, into findings: inout [String: QueueFindings]
    ) async throws -> (next: Int64, pages: Int64)? {
        let next = first + Self.pagesPerStep
        let pages = try await store.compare(pages: first..<next, wait: wait, into: &findings)
        return next < pages ? (next, pages) : nil
    }

    /// Marks the queues that have unchecked jobs. A problem with one queue does not affect the others.
    ///
    /// - Parameter patience: how long to wait for an earlier marker before another is published.
    /// - Returns: the marks, by subsystem.
    package func mark(_ findings: [String: QueueFindings], patience: Duration) async throws -> [String: Mark] {
        let subsystems = findings.filter { $1.unchecked > 0 }.keys
        if subsystems.isEmpty { return [:] }
        return try await AMQPSession.withConnection(amqp) { session in
            var marks: [String: Mark] = [:]
            for subsystem in subsystems {
                do { marks[subsystem] = try await mark(subsystem, patience, session) } catch let error as AMQPError {
                    marks[subsystem] = .failed("\(error)")
                }
            }
            return marks
        }
    }

    private func mark(_ subsystem: String, _ patience: Duration, _ session: AMQPSession) async throws -> Mark {
        guard let (marker, isDue) = try await store.marker(for: subsystem, patience: patience) else {
            return .failed("the database's clock was set back")
        }
        let queue = FleetBroker.jobsQueue(subsystem)
        guard let status = try await session.queueStatus(queue) else { return .missing }
        if status.messages == 0, status.consumers > 0 {
            try await store.passed(marker)
            return .pending
        }
        if status.messages > 0, status.consumers == 0 { return .unserved }
        guard isDue else { return .pending }
        try await store.published(marker)
        let outcomes = await publisher.publish([marker.message])
        guard outcomes == [.confirmed] else { return .failed("the broker did not accept a marker: \(outcomes[0])") }
        // RabbitMQ also reports no messages and no consumers if the queue does not answer in time. If it counts the marker and
        // nothing else, it was empty.
        if status.messages == 0, try await session.queueStatus(queue)?.messages == 1 {
            try await store.passed(marker)
        }
        return .pending
    }
}
