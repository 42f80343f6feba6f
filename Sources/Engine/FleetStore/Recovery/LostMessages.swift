import FleetModel
import PostgresClient

/// What a part of the ledger has for one queue.
package struct QueueFindings: Sendable, Equatable {
    /// Jobs without a message. They are scheduled now.
    package var lost = 0
    /// Jobs whose message no marker has passed yet.
    package var unchecked = 0

    package init() {}
}

/// The ledger's part of `QueueComparison`. None of these writes names a term: publishing a job twice is harmless.
extension FleetStore {
    /// The most unsettled deliveries that a worker can have from one queue: the largest possible prefetch limit.
    package static let unsettledMax = 2_000

    /// Schedules the jobs in these pages of the table whose message is lost, and adds what it found to `findings`, by subsystem.
    ///
    /// - Parameter wait: a job that has waited less than this does not count as unchecked.
    /// - Returns: the number of pages in the table.
    package func compare(
        pages: Range<Int64>, wait: Duration, into findings: inout [String: QueueFindings]
    ) async throws -> Int64 {
        let compare = SQL.queueCompare(
            wait: wait, firstPage: pages.lowerBound, endPage: pages.upperBound, recheck: Self.recheckAfter)
        let (rows, pageCount) = try await pool.execute(compare.and(SQL.jobPages()))
        for row in rows {
            findings[row.subsystem, default: QueueFindings()].lost += Int(row.lost)
            findings[row.subsystem, default: QueueFindings()].unchecked += Int(row.unchecked)
        }
        return pageCount
    }

    /// A marker for this moment.
    ///
    /// - Parameter patience: while an earlier marker is in the queue, the next is due only after this time.
    /// - Returns: nil if the database's clock was set back. Then the next call starts afresh.
    package func marker(for subsystem: String, patience: Duration) async throws -> (marker: QueueMarker, isDue: Bool)? {
        try await pool.execute(SQL.queueOpen(subsystem: subsystem, patience: patience)).map { row in
            (
                QueueMarker(subsystem: subsystem, time: row.time.microsecondsSinceUnixEpoch, secret: row.secret),
                row.isDue
            )
        }
    }

    package func published(_ marker: QueueMarker) async throws {
        try await pool.execute(SQL.queueMarked(markerTime: marker.timestamp, subsystem: marker.subsystem))
    }

    /// All messages from before this marker have left its queue.
    package func passed(_ marker: QueueMarker) async throws {
        try await pool.execute(
            SQL.queuePassed(markerTime: marker.timestamp, subsystem: marker.subsystem, secret: marker.secret))
    }

    /// Lets the markers count whose workers have reported since.
    ///
    /// - Returns: how many.
    @discardableResult
    package func confirmMarkers() async throws -> Int { Int(try await pool.execute(SQL.queueConfirm())) }

    /// Picks the queues that all messages from before the given times have left.
    ///
    /// - Returns: by subsystem, whether a worker may still hold some of them.
    package func checkedQueues(since times: [String: PostgresTimestamp]) async throws -> [String: Bool] {
        let rows = try await pool.execute(SQL.queuesChecked(subsystems: Array(times.keys), times: Array(times.values)))
        return Dictionary(uniqueKeysWithValues: rows.map { ($0.subsystem, $0.isHeld) })
    }

    /// What a worker checks all the time.
    ///
    /// - Returns: `server` changes with each failover, restore or restart. If `report` is set, a marker waits for the worker to
    ///   call ``report(_:by:at:returned:)`` with it. Bulk actions wait for the queues of the `unread` subsystems.
    package func upkeep(of worker: Int64) async throws -> (server: String, report: PostgresTimestamp?, unread: [String])
    {
        let row = try await pool.execute(SQL.server(worker: worker))
        return (row.server, row.reportAt, row.unread)
    }

    /// Notes that a process has declared these exchanges and queues again, for an alarm.
    package func note(vanished parts: [BrokerPart]) async throws {
        try await pool.execute(SQL.noteVanished(kinds: parts.map(\.kind.rawValue), names: parts.map(\.name)))
    }

    /// A worker holds the messages of these jobs, and has not claimed them yet.
    ///
    /// - Parameter returned: when it last returned messages to the broker.
    package func report(
        _ jobs: [JobIdentity], by worker: Int64, at time: PostgresTimestamp, returned: ContinuousClock.Instant? = nil
    ) async throws {
        try await noteMessages(of: jobs, for: .zero)
        if !jobs.isEmpty { try await pool.execute(SQL.messagesHeld(subsystems: Array(Set(jobs.subsystems)))) }
        let sinceReturn: Duration? = returned.map { $0.duration(to: .now) }
        try await pool.execute(SQL.messagesReported(worker: worker, sinceReturn: sinceReturn, reportedAt: time))
    }

    /// Notes that the messages of these jobs exist, although they are not in their queue.
    ///
    /// - Parameter absence: how long they stay out of it without another report; less than 15 minutes.
    package func noteMessages(of jobs: [JobIdentity], for absence: Duration) async throws {
        if jobs.isEmpty { return }
        try await pool.execute(SQL.messagesSeen(absence: absence, subsystems: jobs.subsystems, keys: jobs.keys))
    }

    /// The broker may have lost the messages that workers hold. If one of them dies within `span`, or has just died,
    /// ``resendResults(term:)`` publishes its last results again.
    ///
    /// - Parameter subsystems: nil for all.
    package func doubtWorkers(of subsystems: [String]?, for span: Duration) async throws {
        try await pool.execute(SQL.doubtWorkers(span: span, subsystems: subsystems))
    }

    /// - Returns: how many results were scheduled.
    package func resendResults(term: Int64) async throws -> Int {
        try await pool.execute(SQL.resendResults(term: term, unsettledMax: Int64(Self.unsettledMax)))
    }
}

extension QueueMarker {
    fileprivate var timestamp: PostgresTimestamp { PostgresTimestamp(microsecondsSinceUnixEpoch: time) }
}
