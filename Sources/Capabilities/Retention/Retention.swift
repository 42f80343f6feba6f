import FleetModel
import FleetStore
import PostgresClient

/// How long finished jobs are kept. During that time a repeat with the same key runs nothing. Afterwards it is a new job.
package struct Retention: Sendable, Equatable {
    /// The values of `gaia.kept_job.kept_as`.
    package enum Part: String, Sendable, PostgresText {
        /// The payload, output, steps and log of a job that cannot run again.
        case details
        /// Jobs that succeeded or were cancelled.
        case succeeded
        /// Discarded jobs. Operators may want to look at them.
        case discarded
    }

    package static let hoursMax = 876_000

    package var succeededHours = 7 * 24
    package var discardedHours = 30 * 24
    package var detailsHours = hoursMax
    /// Other times, by type or subsystem.
    package var rules: [String: [Part: Duration]] = [:]

    package init() {}

    package init(succeededHours: Int, discardedHours: Int) {
        (self.succeededHours, self.discardedHours) = (succeededHours, discardedHours)
    }

    /// Reads a list of rules such as `mail.send.v1 details=10m succeeded=1d`.
    package static func rules(parsing text: String) throws -> [String: [Part: Duration]] {
        var rules: [String: [Part: Duration]] = [:]
        for entry in SettingDescription.parts(of: text) {
            let words = entry.split(separator: " ").map(String.init)
            guard words.count > 1, JobType.isSubsystem(words[0]) || (try? JobType(validating: words[0])) != nil else {
                throw InvalidSetting(
                    "write a type or a subsystem and its times, as in 'mail.send.v1 details=10m succeeded=1d'")
            }
            for word in words.dropFirst() {
                let pair = word.split(separator: "=").map(String.init)
                guard pair.count == 2, let part = Part(rawValue: pair[0]), let time = Backoff.duration(pair[1]),
                    time >= .minutes(1), time <= .hours(hoursMax)
                else {
                    throw InvalidSetting(
                        "'\(word)' must be details=, succeeded= or discarded= with a time from 1m to \(hoursMax / 24)d")
                }
                guard rules[words[0], default: [:]].updateValue(time, forKey: part) == nil else {
                    throw InvalidSetting("\(words[0]) has '\(pair[0])' twice; remove one")
                }
            }
            if let details = rules[words[0]]?[.details], let key = rules[words[0]]?[.succeeded], details > key {
                throw InvalidSetting("the details of \(words[0]) cannot stay longer than its jobs; raise 'succeeded'")
            }
        }
        return rules
    }

    /// The rule of a type goes before that of its subsystem.
    package func time(of part: Part, for type: String) -> Duration {
        let own = rules[type]?[part] ?? rules[String(type.prefix { $0 != "." })]?[part]
        switch part {
        case .details: return min(own ?? .hours(detailsHours), time(of: .succeeded, for: type))
        case .succeeded: return own ?? .hours(succeededHours)
        case .discarded: return own ?? .hours(discardedHours)
        }
    }

    /// How long the rows of these jobs stay.
    fileprivate func keyTime(of range: RetentionRange) -> Duration {
        time(of: range.part == .details ? .succeeded : range.part, for: range.type)
    }

    /// Rows that belong to no job, such as a signal whose job has not come.
    fileprivate var otherHours: Int { max(succeededHours, 7 * 24) }
}

/// The jobs of one type to which the same time applies, from some moment on.
package struct RetentionRange: Sendable {
    let type: String
    let part: Retention.Part
    let start: PostgresTimestamp
}

/// How far the queues have been read. Retention must not delete a key, a request to cancel or a signal while a message for it can
/// still be in a queue. So their times end only when the queue has been read past that end.
package struct QueueLags: Sendable {
    /// By subsystem: the ledger has seen all messages that were sent before this time.
    package var readUntil: [String: ContinuousClock.Instant] = [:]
    /// The subsystems for which that time is unknown. A subsystem in neither list has no queue.
    package var unread: Set<String> = []

    /// As if all queues were empty.
    package init() {}

    /// Nil if its queue is unread.
    fileprivate func lag(of subsystem: String) -> Duration? {
        unread.contains(subsystem) ? nil : readUntil[subsystem]?.duration(to: .now) ?? .zero
    }

    fileprivate var longest: Duration { readUntil.values.min()?.duration(to: .now) ?? .zero }
}

extension FleetStore {
    /// Whether retention would delete something for which a message can still be in a queue.
    package func needsQueueLags(_ ranges: [RetentionRange], _ retention: Retention) async throws -> Bool {
        let row = try await pool.execute(SQL.retainAwaited(hours: retention.otherHours))
        return row.isDue
            || ranges.contains { range in
                let age = row.now.microsecondsSinceUnixEpoch - range.start.microsecondsSinceUnixEpoch
                return .microseconds(age) > retention.keyTime(of: range)
            }
    }

    package func retentionRanges() async throws -> [RetentionRange] {
        try await pool.execute(SQL.retainRanges())
    }

    /// Deletes some old jobs, or removes their details. Indeterminate jobs stay until an operator resolves them.
    ///
    /// - Returns: how many jobs were deleted, and the rest of the range if more can be due.
    package func retain(
        _ range: RetentionRange, _ retention: Retention, term: Int64, lags: QueueLags = QueueLags()
    ) async throws -> (deleted: Int, rest: RetentionRange?) {
        var (time, keyTime) = (retention.time(of: range.part, for: range.type), retention.keyTime(of: range))
        let lag = lags.lag(of: String(range.type.prefix { $0 != "." }))
        // A job is deleted only when its queue has been read past it. If its details have the same retention time, we delete both at
        // once, which saves a write. But if nobody reads the queue, the job stays, and we remove only its details, on time.
        if time == keyTime, lag != nil || range.part != .details {
            guard let lag else { return (0, nil) }
            time += lag
        }
        keyTime += lag ?? .hours(Retention.hoursMax)
        let query = SQL.retain(
            type: range.type, keptAs: range.part.rawValue, time: time, keyTime: keyTime, start: range.start, term: term)
        guard let row = try await pool.execute(query) else { return (0, nil) }
        return (row.deleted, row.next.map { RetentionRange(type: range.type, part: range.part, start: $0) })
    }

    /// Deletes old workers, waiters, requests to cancel, notes of dead letters, limits' buckets, and the records of what operators did.
    package func retainRest(_ retention: Retention, term: Int64, lags: QueueLags = QueueLags()) async throws {
        try await pool.execute(
            SQL.retainRest(term: term, hours: retention.otherHours, lag: lags.longest, unread: Array(lags.unread)))
    }

    /// Deletes some old signals whose job has not come.
    ///
    /// - Returns: whether more can be left.
    package func retainSignals(
        _ retention: Retention, term: Int64, lags: QueueLags = QueueLags(), atMost limit: Int = 5_000
    ) async throws -> Bool {
        let query = SQL.retainSignals(
            hours: retention.otherHours, lag: lags.longest, unread: Array(lags.unread), term: term, atMost: limit)
        return try await pool.execute(query) == limit
    }

    /// Deletes some rows that no period shows any more.
    ///
    /// - Returns: whether more can be left.
    @discardableResult
    package func retainHistory(term: Int64, atMost limit: Int = 5_000) async throws -> Bool {
        try await pool.execute(SQL.retainHistory(term: term, atMost: limit)) >= limit
    }
}
