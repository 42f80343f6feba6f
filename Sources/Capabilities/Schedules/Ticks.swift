import FleetModel
import FleetStore
import PostgresClient

/// The oldest due tick of a schedule.
///
/// The program computes local times from the expression. The database turns them into moments, so that all dispatchers use the same
/// rules of time zones. The program then counts the outdated ticks, and `gaia.cron_tick` skips them or creates a job.
package struct DueTick: Sendable {
    package let name: String
    fileprivate let expression: CronExpression
    fileprivate let zone: String
    fileprivate let at: PostgresTimestamp
    private let tick, now: LocalTime
    fileprivate let catchUp: CronCatchUp
    /// The job of an earlier run that it waits for.
    fileprivate let waitsFor: String?

    /// Whether it creates a job however many ticks are due after it.
    fileprivate var ignoresLaterTicks: Bool { catchUp == .all && waitsFor == nil }

    /// With `catch_up: all`, at most this many ticks wait for an earlier run.
    package static let waitingMax = 1_000
    /// The most ticks that one statement looks at.
    fileprivate static let followingMax = 2 * waitingMax

    /// - Throws: ``InvalidSchedule``.
    fileprivate init(_ row: SQL.CronDueRow) throws {
        func time(_ text: String?) throws -> LocalTime {
            // Null if the database does not know the zone, or no longer.
            guard let time = text.flatMap({ LocalTime($0) }) else {
                throw InvalidSchedule(name: row.name, reason: "its time zone is unknown, or its time is invalid")
            }
            return time
        }
        (name, zone, at, waitsFor) = (row.name, row.zone, row.nextAt, row.waitsFor)
        catchUp = try CronCatchUp(stored: row.catchUp)
        do {
            expression = try CronExpression(stored: row.expression)
            _ = try JobType(validating: row.type)
            (tick, now) = try (time(row.localTick), time(row.localNow))
        } catch let error as InvalidCronExpression {
            throw InvalidSchedule(name: row.name, reason: error.description)
        } catch let error as JobTypeError {
            throw InvalidSchedule(name: row.name, reason: error.description)
        }
    }

    /// The local times of the ticks after this one, up to the first that is not due.
    fileprivate func following(atMost limit: Int) throws -> [String] {
        var times: [LocalTime] = []
        repeat {
            guard let next = expression.nextTick(after: times.last ?? tick) else {
                throw InvalidSchedule(name: name, reason: "it has no further tick")
            }
            times.append(next)
        } while times.count < limit && times[times.count - 1] <= now
        return times.map(\.description)
    }
}

extension CronCatchUp {
    /// With `catch_up: skip`, a tick is missed when it is older than this.
    private static let missedAfterMicroseconds: Int64 = 60_000_000

    /// How many of the first ticks are too old to create a job.
    ///
    /// - Parameters:
    ///   - ticks: a schedule's next ticks, in their order. The last one is never outdated, because it becomes the next tick.
    ///   - isWaiting: whether the first tick waits for an earlier run.
    ///   - isInterval: whether many ticks can be younger than a minute. `skip` then keeps only the latest of them.
    package func outdated(
        among ticks: [PostgresTimestamp], at now: PostgresTimestamp, isWaiting: Bool, isInterval: Bool = false
    ) -> Int {
        let due = ticks.count { $0 <= now }
        let missedBefore = now.microsecondsSinceUnixEpoch - Self.missedAfterMicroseconds
        let outdated =
            switch (self, isWaiting) {
            case (.all, false): 0
            case (.all, true): due - DueTick.waitingMax
            // A tick that waits for an earlier run was not missed. So we keep the latest due tick, even with `skip`.
            case (.last, _), (.skip, true): due - 1
            case (.skip, false):
                max(ticks.count { $0.microsecondsSinceUnixEpoch < missedBefore }, isInterval ? due - 1 : 0)
            }
        return max(0, min(outdated, ticks.count - 1))
    }
}

/// What the leader did with one tick, or with several in a row.
package struct TickOutcome: Sendable {
    package enum Kind: Sendable, Equatable {
        case created
        /// The tick has begun to wait for an earlier run.
        case waiting
        /// An open transaction holds the key of the tick. The leader tries again.
        case locked
        case skipped(SkippedTick.Reason)
    }

    package let kind: Kind
    package let count: Int
    /// ISO 8601 in UTC.
    package let first, last: String
    /// The job that was created, or that is in the way.
    package let job: JobIdentity?
}

/// A schedule in the database that is invalid, because somebody wrote it by hand, or that has no further tick.
package struct InvalidSchedule: Error, CustomStringConvertible {
    package let name: String
    package let reason: String
    package var description: String { "the schedule '\(name)' is invalid: \(reason)" }
}

extension FleetStore {
    /// - Throws: ``InvalidSchedule`` if one of them is invalid, and `PostgresError`.
    package func dueTicks(atMost limit: Int) async throws -> [DueTick] {
        try await pool.execute(SQL.cronDue(limit: limit)).map(DueTick.init)
    }

    /// Skips the outdated ticks of a schedule, or else decides about this tick.
    ///
    /// - Returns: nothing if the tick still waits, or another dispatcher has handled it.
    package func handle(_ tick: DueTick, term: Int64) async throws -> [TickOutcome] {
        let following = try tick.following(atMost: tick.ignoresLaterTicks ? 1 : DueTick.followingMax)
        do {
            let moments = try await pool.execute(
                SQL.cronMoments(
                    tick: tick.at, zone: tick.zone, following: following, isHourly: tick.expression.isEveryHour))
            let handling = SQL.cronTick(
                term: term, name: tick.name, expression: tick.expression.description, zone: tick.zone,
                catchUp: tick.catchUp.rawValue,
                waitsFor: tick.waitsFor, ticks: moments.ticks,
                outdated: tick.catchUp.outdated(
                    among: moments.ticks, at: moments.now, isWaiting: tick.waitsFor != nil,
                    isInterval: tick.expression.intervalSeconds != nil))
            return try await pool.execute(handling).map { row in
                let kinds: [String: TickOutcome.Kind] = ["created": .created, "waiting": .waiting, "locked": .locked]
                return TickOutcome(
                    kind: try kinds[row.outcome] ?? .skipped(SkippedTick.Reason(stored: row.outcome)),
                    count: Int(row.ticks),
                    first: row.firstTick.iso8601, last: row.lastTick.iso8601,
                    job: row.job.map(Self.identity(ofScheduled:)))
            }
        } catch  where DatabaseFault.isData(error) {
            throw InvalidSchedule(name: tick.name, reason: "\(error)")
        }
    }

    /// Records the due ticks of a schedule whose times are about to change. A request waits for this, so it ends after 20,000.
    ///
    /// - Returns: how many there were.
    func skipDueTicks(of name: String, _ session: PostgresSession) async throws -> Int {
        var skipped = 0
        for _ in 0..<10 {
            guard let row = try await session.execute(SQL.cronLock(name: name)), row.isDue else { break }
            do {
                let tick = try DueTick(row)
                let following = try tick.following(atMost: DueTick.followingMax)
                skipped += Int(
                    try await session.execute(
                        SQL.cronRetire(following: following, isHourly: tick.expression.isEveryHour, name: name)))
            } catch is InvalidSchedule {
                // Its ticks cannot be computed, and the caller is about to correct it.
                break
            }
        }
        return skipped
    }
}
