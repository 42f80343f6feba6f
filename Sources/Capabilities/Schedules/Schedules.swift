import FleetModel
import FleetStore
import PostgresClient

/// A schedule: creates a job for each tick of a cron expression in a time zone.
package struct CronSchedule: Sendable {
    package var cron: CronRequest
    /// The type and the options of its jobs. The key is the schedule's name.
    package var job: Job
    /// The text of `RawJSON`.
    package let payload: String

    package static let nameBytesMax = CronRequest.nameBytesMax
    /// The sender of the schedules that a Swift worker stores at its start.
    package static let declaredSender = "gaia worker declaration"

    package init(
        name: String, expression: CronExpression, zone: String = "UTC", type: JobType, payload: String,
        catchUp: CronCatchUp = .last, overlap: CronOverlap = .allow
    ) {
        cron = CronRequest(expression: expression, zone: zone, catchUp: catchUp, overlap: overlap)
        job = Job(type: type, key: name, payload: Array(payload.utf8))
        self.payload = payload
    }

    /// Nil if the document is a single job.
    package init?(_ document: JobDocument) {
        guard let cron = document.cron else { return nil }
        (self.cron, job, payload) = (cron, document.job, document.payload)
    }

    /// Whether the stored schedule has the same ticks. One with an invalid expression has not.
    fileprivate func hasTimes(of record: CronRecord) -> Bool {
        cron.zone == record.zone
            && (try? CronExpression(stored: record.expression))?.hasSameTicks(as: cron.expression) == true
    }

    fileprivate func isSame(as record: CronRecord) -> Bool {
        // A stored step such as `*/90` misleads its readers, so its text is replaced even if the ticks stay.
        guard (try? CronExpression(record.expression)) != nil else { return false }
        return hasTimes(of: record) && RawJSON.areSame(payload, record.payload)
            && (cron.catchUp.rawValue, cron.overlap.rawValue) == (record.catchUp, record.overlap)
            && job.type.name == record.type && RawJSON.areSame(job.options.stored ?? "{}", record.options ?? "{}")
    }
}

/// A schedule as the ledger has it. Times are ISO 8601 in UTC.
package struct CronRecord: Sendable {
    package let name, expression, zone, type, payload, catchUp, overlap: String
    /// The options of its jobs, as JSON text. Nil if they have none.
    package let options: String?
    package let paused: Bool
    /// Why the leader has paused it.
    package let fault: String?
    package let nextAt: String
    package let lastAt: String?
    /// The job that its due tick waits for, as `SUBSYSTEM/KEY`.
    package let waitsFor: String?
    let lateSeconds: Double
    /// How many ticks it has skipped since it was added.
    package let skipped: Int
    /// How many runs have failed since the last one that succeeded, among those that ``ScheduledRun`` keeps.
    package let failures: Int

    /// `paused`, `invalid`, `overdue`, `failing`, `waiting` or `active`.
    package var state: String {
        if paused { return fault == nil ? "paused" : "invalid" }
        return isOverdue ? "overdue" : failures > 0 ? "failing" : waitsFor == nil ? "active" : "waiting"
    }

    /// Whether no leader has been able to handle its due tick for ``CronProblem/overdueAfter``.
    package var isOverdue: Bool { lateSeconds >= CronProblem.overdueAfter / .seconds(1) }

    package var jobOptions: JobOptions { JobOptions(stored: options) }
}

/// How a run of a schedule went: the job of a tick, and all jobs that it caused. The ledger keeps the last 50 that have ended, also
/// after retention has deleted their jobs.
package struct ScheduledRun: Sendable, Equatable {
    package enum State: String, Sendable, CaseIterable {
        case running, succeeded, cancelled
        /// A job is discarded, indeterminate or blocked. Others may still run.
        case failed
        /// The run has too many jobs to check, or they were erased.
        case unknown
    }

    package let run: String
    /// When its first job was created, as ISO 8601 in UTC.
    package let at: String
    package let state: State
    /// The job that failed or was cancelled, and its error code.
    package let job: JobIdentity?
    package let code: String?
    /// False once the leader has seen that its jobs are deleted.
    package let hasJobs: Bool
}

/// What storing a schedule did.
package struct CronPutAnswer: Codable, Sendable {
    /// False if the ledger already had the same schedule.
    package let isChanged: Bool
    package let nextAt: String
    package let isPaused: Bool
    /// The due ticks that were skipped because the times changed.
    package let skipped: Int

    /// What the caller may not expect. Nil if there is nothing to say.
    package var remark: String? {
        let parts: [String?] = [
            isChanged ? nil : "the schedule is unchanged", isPaused ? "it stays paused" : nil,
            skipped == 0 ? nil : "due ticks of its former times were skipped: \(skipped)",
        ]
        let text = parts.compactMap(\.self).joined(separator: "; ")
        return text.isEmpty ? nil : text
    }
}

/// The answer to a request to run a schedule now.
package struct CronRunAnswer: Sendable, Equatable {
    package enum Outcome: String, Sendable {
        case scheduled
        /// A run with this id exists.
        case duplicate
        /// Another producer's job has the key of the run.
        case conflict
        /// The schedule allows no overlap, and an earlier run has not ended.
        case overlap
    }

    package let outcome: Outcome
    /// The job of the run, or the one that is in the way.
    package let job: JobIdentity
}

/// A tick that created no job.
package struct SkippedTick: Sendable, Equatable {
    package enum Reason: String, Sendable {
        case missed, overlap, paused, changed
        case keyTaken = "key-taken"
    }

    /// ISO 8601 in UTC.
    package let tick: String
    package let reason: Reason
    /// The job that was in the way.
    package let job: JobIdentity?

    /// How many of them the ledger keeps for each schedule.
    package static let keptMax = 1_000
}

extension SkippedTick.Reason {
    /// Completes "The tick was skipped because …".
    package func explanation(job: JobIdentity?) -> String {
        let job = job?.description ?? "another job"
        return switch self {
        case .missed: "no dispatcher handled it in time"
        case .overlap: "\(job) had not ended"
        case .paused: "the schedule was paused"
        case .changed: "the times of the schedule changed while it was due"
        case .keyTaken: "another producer had used the key \(job)"
        }
    }
}

/// A schedule that raises an alarm.
package struct CronProblem: Sendable, Equatable {
    package let name: String
    /// Nil unless it is overdue.
    package let overdueSeconds: Double?
    /// Whether it has just skipped a tick: see `gaia.cron_status`.
    package let isSkipping: Bool
    /// Whether the leader has paused it.
    package let isInvalid: Bool
    /// Whether a tick that was due more than an hour ago waits for an earlier run.
    package let isBehind: Bool
    /// How many runs have failed since the last one that succeeded. 0 if the schedule is paused.
    package var failures = 0
    /// Whether it still runs, although the workers of its type no longer declare it.
    package var isUndeclared = false
    /// Whether it still runs, although the token that has set it has expired or is gone.
    package var hasLostToken = false

    package static let overdueAfter: Duration = .seconds(60)
}

/// A time zone that the database does not know.
package struct UnknownZone: Error, Sendable, CustomStringConvertible {
    package let zone: String
    /// The known zone with the most similar name.
    package let closest: String?
    package var description: String {
        let hint =
            closest.map { "did you mean \($0)?" }
            ?? "use a name such as UTC or Europe/Berlin (to list them: select name from pg_timezone_names)"
        return "the database does not know the time zone '\(zone)'; \(hint)"
    }
}

extension FleetStore {
    /// Adds a schedule, or changes the one of this name. Applications do this at each start, so the same schedule changes nothing.
    /// A changed one stays paused, and keeps its due ticks unless its times change.
    @discardableResult
    package func put(_ schedule: CronSchedule) async throws -> CronPutAnswer {
        let (job, cron) = (schedule.job, schedule.cron)
        let sender = job.producer ?? "sql"
        if let stored = try await self.schedule(named: job.key), schedule.isSame(as: stored) {
            // The application can have a new token, and the grants of a removed one are not known.
            try await pool.execute(SQL.cronSetSender(sender: sender, name: job.key, payload: stored.payload))
            return CronPutAnswer(isChanged: false, nextAt: stored.nextAt, isPaused: stored.paused, skipped: 0)
        }
        let first = try await firstTick(of: schedule)
        return try await pool.withTransaction { session in
            let (locked, stored) = try await session.execute(
                SQL.cronLock(name: job.key).and(SQL.cronShow(name: job.key)))
            let movesTicks = locked != nil && stored.map(schedule.hasTimes) == false
            let skipped = movesTicks ? try await skipDueTicks(of: job.key, session) : 0
            let row = try await session.execute(
                SQL.cronPut(
                    name: job.key, expression: cron.expression.description, zone: cron.zone, type: job.type.name,
                    payload: schedule.payload, catchUp: cron.catchUp.rawValue, overlap: cron.overlap.rawValue,
                    firstTick: first.description, isHourly: cron.expression.isEveryHour, options: job.options.stored,
                    sender: sender, movesTicks: movesTicks))
            return CronPutAnswer(isChanged: true, nextAt: row.nextAt.iso8601, isPaused: row.paused, skipped: skipped)
        }
    }

    /// The local time of the next tick, if the schedule were added now.
    ///
    /// - Throws: ``UnknownZone``; `InvalidJobDocument` if its options need another mode.
    package func firstTick(of schedule: CronSchedule) async throws -> LocalTime {
        let (job, cron) = (schedule.job, schedule.cron)
        if job.needsBacklog, try await !knownTypes().fairSubsystems.contains(job.type.subsystem) {
            throw InvalidJobDocument(job.modeRefusal)
        }
        guard let text = try await pool.execute(SQL.zoneNow(zone: cron.zone)), let now = LocalTime(text),
            let first = cron.expression.nextTick(after: now)
        else { throw UnknownZone(zone: cron.zone, closest: try await zone(like: cron.zone)) }
        return first
    }

    /// The first few names of the schedules of these types that a worker has declared.
    package func declaredSchedules(of types: [JobType], except names: [String]) async throws -> [String] {
        try await pool.execute(
            SQL.cronDeclared(sender: CronSchedule.declaredSender, types: types.map(\.name), names: names))
    }

    package func noteDeclared(schedules names: [String], by worker: Int64) async throws {
        if !names.isEmpty { try await pool.execute(SQL.cronDeclare(worker: worker, names: names)) }
    }

    /// The schedules that this sender has set last, by name.
    package func schedules(ofSender sender: String) async throws -> [(name: String, type: String)] {
        try await pool.execute(SQL.cronOfSender(sender: sender)).map { (name: $0.name, type: $0.type) }
    }

    package func removeSchedules(ofSender sender: String) async throws {
        try await pool.execute(SQL.cronRemoveOfSender(sender: sender))
    }

    /// The zone with the most similar name. Also finds a zone if only its city was given.
    private func zone(like name: String) async throws -> String? {
        let names = try await pool.execute(SQL.zoneNames())
        if let closest = names.closest(to: name) { return closest }
        func city(_ zone: String) -> String { zone.split(separator: "/").last?.lowercased() ?? "" }
        guard let meant = names.map(city).closest(to: city(name)) else { return nil }
        return names.first { city($0) == meant }
    }

    /// Schedules in the order of their names, beginning after `name`.
    package func schedules(after name: String = "", atMost limit: Int = .max) async throws -> [CronRecord] {
        try await pool.execute(SQL.cronPage(after: name, limit: limit))
    }

    package func schedule(named name: String) async throws -> CronRecord? {
        try await pool.execute(SQL.cronShow(name: name))
    }

    /// The latest skipped ticks of a schedule, newest first.
    package func skippedTicks(of name: String, atMost limit: Int = SkippedTick.keptMax) async throws -> [SkippedTick] {
        try await pool.execute(SQL.cronSkips(name: name, limit: limit)).map { row in
            try SkippedTick(
                tick: row.tick.iso8601, reason: .init(stored: row.reason), job: row.job.map(Self.identity(ofScheduled:))
            )
        }
    }

    /// The latest runs of each of these schedules, newest first.
    package func latestRuns(ofSchedules names: [String]) async throws -> [ExactText: [ScheduledRun]] {
        var runs: [ExactText: [ScheduledRun]] = [:]
        for row in try await pool.execute(SQL.cronResults(names: names)) {
            let run = try ScheduledRun(
                run: row.run, at: row.at.iso8601, state: .init(stored: row.state),
                job: row.job.map(Self.identity(ofScheduled:)),
                code: row.code, hasJobs: row.hasJobs)
            runs[ExactText(row.name), default: []].append(run)
        }
        return runs
    }

    /// Notes how the runs of schedules are doing: see `gaia.judge_cron_runs`.
    package func judgeScheduledRuns(term: Int64) async throws {
        try await pool.execute(SQL.cronJudgeRuns(term: term))
    }

    package func scheduleProblems() async throws -> [CronProblem] {
        try await pool.execute(
            SQL.cronProblems(overdueSeconds: CronProblem.overdueAfter / .seconds(1), limit: FleetStore.countMax))
    }

    /// Creates a job of a schedule now, also if the schedule is paused. Its next tick stays.
    ///
    /// - Parameter id: becomes part of the job's key.
    /// - Returns: nil if there is no schedule with this name.
    package func runSchedule(_ name: String, id: String, ignoresOverlap: Bool = false) async throws -> CronRunAnswer? {
        try await pool.execute(SQL.cronRun(name: name, id: id, ignoresOverlap: ignoresOverlap)).map { row in
            try CronRunAnswer(outcome: .init(stored: row.outcome), job: Self.identity(ofScheduled: row.job))
        }
    }

    /// - Returns: false if there is no schedule with this name.
    package func removeSchedule(_ name: String) async throws -> Bool {
        try await pool.execute(SQL.cronRemove(name: name)) > 0
    }

    /// - Parameter fault: why the leader pauses it. A changed schedule ends such a pause.
    /// - Returns: false if there is no schedule with this name.
    package func pauseSchedule(_ name: String, _ isPaused: Bool, fault: String? = nil) async throws -> Bool {
        try await pool.execute(SQL.cronPause(paused: isPaused, fault: fault, name: name)) > 0
    }

    /// Reads `SUBSYSTEM/KEY`.
    static func identity(ofScheduled job: String) -> JobIdentity {
        JobIdentity(job) ?? JobIdentity(subsystem: job, key: "")
    }

    /// The name of a schedule of the subsystem whose jobs need the mode `fair`, or nil.
    package func scheduleThatNeedsFair(in subsystem: String) async throws -> String? {
        try await pool.execute(SQL.subsystemFairSchedule(subsystem: subsystem))
    }
}
