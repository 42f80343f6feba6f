import FleetModel
import FleetStore
import PostgresClient

/// Acts on the jobs that match a filter. bulk.functions.sql has the rules, and gaia.bulk_action explains the fields.
package struct BulkAction: Sendable {
    package enum Verb: String, Codable, Sendable, CaseIterable, PostgresText {
        case retry, cancel, drop, run, wake
        case takeBack = "take-back"
    }
    package enum State: String, Codable, Sendable, CaseIterable, PostgresText {
        case counting, ready, running, failed, done, stopped
    }

    /// The most actions that run at the same time, and the most that one actor has counted and not started.
    package static let runningMax = 20

    package let id, actor, createdAt, changedAt: String
    package let verb: Verb
    package let state: State
    /// Nil if it named a person who is erased.
    package let filter: JobFilter?
    package let types: [String]
    package let states, leftAlone: [String: Int]
    package let examples: [String: [String]]
    package let isCut, continues: Bool
    package let jobs, longerSubjects, downstream, changed, skipped, passed, failures, waves: Int
    /// As `SUBSYSTEM/KEY`.
    package let wave: [String]
    package let failedJob: String?
    let unread: [String]
    let reading: String?
    let searchCursor: String
    let cutoff: PostgresTimestamp

    /// What it waits for while jobs may still be in the broker, as a sentence. It counts afterwards.
    package var waitsFor: String? {
        unread.isEmpty ? nil : reading ?? "Waiting for a dispatcher to read the broker's queues."
    }
}

/// A queue whose messages a bulk action waits for.
package struct UnreadQueue: Sendable {
    /// ``JobType/orderedLane`` for the queue of the jobs with a group.
    package let subsystem: String
    /// Whether those messages have left the queue. Workers may still hold some.
    package let isPassed: Bool
    package let hasWorkers: Bool
}

extension FleetStore {
    private static let countedMax = 1_000
    /// A retry without a state counts the discarded jobs, and then those that a deploy has stopped. The cursors of that part begin so.
    private static let stoppedPart = "stopped:", undecodablePart = "undecodable:"

    /// Adds an action, and counts its jobs for about `time`. The leader counts the rest. No job is changed.
    /// Unless its jobs are selected, a cancel first waits until the leader has read the broker's queues. So does a run of delayed jobs.
    ///
    /// - Parameters:
    ///   - patch: for a retry; a JSON Merge Patch for each payload.
    ///   - sender: whose grants apply to the patched jobs. Without one, they keep their senders.
    /// - Returns: its id.
    package func addBulkAction(
        _ verb: BulkAction.Verb, on filter: JobFilter, by actor: String, includesCleanup: Bool = false,
        patch: RawJSON? = nil, sender: String? = nil, within time: Duration = .milliseconds(80)
    ) async throws -> String {
        let id = try await pool.execute(
            SQL.bulkAdd(
                actor: actor, unstartedMax: BulkAction.runningMax, verb: verb.rawValue,
                filter: PayloadCoding.encode(filter), includesCleanup: includesCleanup, patch: patch?.text,
                sender: patch == nil ? nil : sender))
        try await countBulkAction(id, within: time)
        return id
    }

    /// Adds the action that takes back a bulk cancel, and counts its jobs for about `time`. No job is changed.
    ///
    /// - Returns: its id.
    package func addTakeBack(of cancel: String, by actor: String, within time: Duration = .milliseconds(80))
        async throws -> String
    {
        let id = try await pool.execute(
            SQL.bulkAddTakeBack(actor: actor, unstartedMax: BulkAction.runningMax, cancel: cancel))
        try await countBulkAction(id, within: time)
        return id
    }

    /// Call it before you record or publish messages that the broker has dead-lettered by itself. A bulk cancel can have missed them.
    package func applyBulkCancels(to letters: [DeadJob]) async throws {
        if letters.isEmpty { return }
        let times: [PostgresTimestamp?] = letters.map { letter in
            letter.sentAt.map { PostgresTimestamp(milliseconds: $0) }
        }
        _ = try await pool.execute(
            SQL.bulkCancelUnknownLetters(
                subsystems: letters.map(\.identity.subsystem), keys: letters.map(\.identity.key),
                types: letters.map(\.type), runs: letters.map(\.run), subjects: letters.map(\.subject), sentAts: times))
    }

    package func countBulkAction(_ id: String, within time: Duration) async throws {
        let end = ContinuousClock.now + time
        while ContinuousClock.now < end, let action = try await bulkAction(id), action.state == .counting,
            action.waitsFor == nil
        {
            try await countFurther(action)
        }
    }

    package func unreadQueues() async throws -> [UnreadQueue] {
        try await pool.execute(SQL.bulkUnread())
    }

    /// Lets the actions count whose queues are read, and notes what the others wait for.
    package func noteReading(_ waits: [(subsystem: String, text: String)]) async throws {
        try await pool.execute(SQL.bulkRead(reasons: waits.map(\.text), subsystems: waits.map(\.subsystem)))
    }

    private func countFurther(_ action: BulkAction) async throws {
        guard let (jobs, next) = try await nextPage(of: action) else { return }
        try await pool.execute(
            SQL.bulkCount(
                id: action.id, cursor: action.searchCursor, nextCursor: next, subsystems: jobs.map(\.subsystem),
                keys: jobs.map(\.key)))
    }

    /// - Returns: the next jobs to count, and the cursor after them. Nil if the action's filter was erased.
    private func nextPage(of action: BulkAction) async throws -> ([JobIdentity], String?)? {
        var cursor = action.searchCursor
        if action.verb == .takeBack {
            let rows = try await pool.execute(SQL.bulkCancelled(id: action.id, after: cursor, atMost: Self.countedMax))
            let jobs = rows.map { JobIdentity(subsystem: $0.subsystem, key: $0.key) }
            return (jobs, jobs.count < Self.countedMax ? nil : jobs.last?.description)
        }
        guard var filter = action.filter else { return nil }
        filter.until = min(filter.until ?? .max, action.cutoff.microsecondsSinceUnixEpoch)
        var (part, nextPart): (String, String?) = ("", nil)
        // Among all jobs of a type, it would take long to count those that are left alone.
        if filter.jobs == nil,
            [filter.key, filter.subject, filter.run, filter.state, filter.cause].allSatisfy(\.isEmpty)
        {
            if cursor.hasPrefix(Self.stoppedPart) {
                (part, cursor) = (Self.stoppedPart, String(cursor.dropFirst(Self.stoppedPart.count)))
                filter.state = JobState.indeterminate.rawValue
                if filter.error.isEmpty { (filter.error, nextPart) = ("step.skipped", Self.undecodablePart) }
            } else if cursor.hasPrefix(Self.undecodablePart) {
                (part, cursor) = (Self.undecodablePart, String(cursor.dropFirst(Self.undecodablePart.count)))
                (filter.state, filter.error) = (JobState.indeterminate.rawValue, "step.undecodable")
            } else if action.verb == .retry || action.verb == .drop {
                filter.state = JobState.discarded.rawValue
                if action.verb == .retry { nextPart = Self.stoppedPart }
            } else {
                filter.state = "open"
            }
        }
        // If there are too many, the action gets those that must come first.
        let found = try await self.jobs(
            matching: filter, oldestFirst: action.verb != .cancel, after: cursor.isEmpty ? nil : cursor,
            atMost: Self.countedMax)
        let next: String? = found.next.map { part + $0 } ?? nextPart
        return (found.jobs.map(\.identity), next)
    }

    package func bulkAction(_ id: String) async throws -> BulkAction? {
        try await pool.execute(SQL.bulkShow(id: id))
    }

    /// The actions that run or have failed, followed by the latest `ended` others that were started.
    package func bulkActions(ended: Int) async throws -> [BulkAction] {
        try await pool.execute(SQL.bulkList(openMax: 2 * BulkAction.runningMax, endedMax: ended))
    }

    /// - Parameters:
    ///   - state: `ready`, or `failed` to continue a retry.
    ///   - continues: whether a retry goes on past failures.
    /// - Returns: false if the action is in another state, its count is over an hour old, or too many run.
    package func startBulkAction(
        _ id: String, from state: BulkAction.State = .ready, by actor: String, atMost limit: Int? = nil,
        continues: Bool = false, reason: String? = nil
    ) async throws -> Bool {
        let start = SQL.bulkStart(
            actor: actor, jobsMax: limit.map(Int64.init), continues: continues, reason: reason, id: id,
            expectedState: state.rawValue, runningMax: BulkAction.runningMax)
        return try await pool.execute(start.after(SQL.bulkLock())) > 0
    }

    /// - Returns: false if it has ended, or was never started.
    package func stopBulkAction(_ id: String) async throws -> Bool {
        try await pool.execute(SQL.bulkStop(id: id)) > 0
    }

    /// One round of the leader: one step of each action.
    ///
    /// - Returns: whether any is under way, and whether more can be done at once.
    @discardableResult
    package func advanceBulkActions(term: Int64) async throws -> (isActive: Bool, hasMore: Bool) {
        var hasMore = try await pool.execute(SQL.bulkTidy(term: term))
        let actions = try await pool.execute(SQL.bulkDue(atMost: BulkAction.runningMax))
        var fault: (any Error)?
        for action in actions where action.state != .counting || action.waitsFor == nil {
            do {
                if action.state == .counting {
                    try await countFurther(action)
                    hasMore = true
                } else if try await advance(action, term: term) {
                    hasMore = true
                }
            } catch  where DatabaseFault.isLocal(error) {
                // One action must not hold up the others.
                fault = error
            }
        }
        if let fault { throw fault }
        return (!actions.isEmpty, hasMore)
    }

    /// Only the last statement writes. It checks the term, and that the action is still as we have read it.
    ///
    /// - Returns: whether it handled any job.
    private func advance(_ action: BulkAction, term: Int64) async throws -> Bool {
        var wave: [RetriedJob] = []
        if !action.wave.isEmpty { wave = try await pool.execute(SQL.bulkWave(wave: action.wave)) }
        let progress = BulkProgress(
            verb: action.verb, continues: action.continues, jobs: action.jobs, changed: action.changed,
            skipped: action.skipped,
            passed: action.passed)
        let step = progress.step(after: wave)
        return try await pool.execute(
            SQL.bulkAdvance(
                id: action.id, term: term, asOf: action.changedAt, state: step.state.rawValue, busy: step.busy,
                passed: step.passed,
                failed: step.failed, batchSize: step.batchSize))
    }
}
