import FleetModel
import PostgresClient

/// A limit for one name, or for each name that matches a pattern.
package struct LimitRule: Sendable, Hashable {
    package let name: String
    /// Units per second. Nil if the rate is not limited.
    package let rate: Double?
    /// The most units that can be saved up. Nil if the rate is nil.
    package let burst: Double?
    /// How many jobs can use the name at the same time. Nil if that is not limited.
    package let concurrency: Int?

    package init(name: String, rate: Double? = nil, burst: Double? = nil, concurrency: Int? = nil) {
        self.name = name
        self.rate = rate
        self.burst = burst
        self.concurrency = concurrency
    }

    /// How long a request for these units waits even if the burst is full. At most a day.
    package func timeBeyondBurst(_ units: Int) -> Duration {
        guard let rate, let burst else { return .zero }
        return .seconds(min(max(0, Double(units) - burst) / rate, LimitBound.closeMax / .seconds(1)))
    }
}

/// All limits, and the names that are closed, with the remaining time.
package struct LimitRules: Sendable {
    package var rules: [LimitRule] = []
    package var closed: [(name: String, pause: Duration)] = []
}

/// A worker's request for units of a rate.
package struct UnitsRequest: Sendable, Equatable {
    package let name: String
    /// The units that the first waiting job still needs; 0 if no job waits.
    package var first: Double
    /// How long that job can wait for them.
    package var wait: Duration
    /// Units that other jobs can use now or soon.
    package var more: Double
    /// Units that are returned.
    package var unused: Double

    package init(name: String, first: Double, wait: Duration, more: Double, unused: Double) {
        self.name = name
        self.first = first
        self.wait = wait
        self.more = more
        self.unused = unused
    }
}

/// The answer to a ``UnitsRequest``.
package enum UnitsAnswer: Sendable, Equatable {
    /// Unit number k can be used in `ahead + k / rate` seconds, or now if that is below 0.
    case granted(units: Double, ahead: Double, rate: Double)
    /// The first waiting job would have to wait this long, which is more than it can.
    case busy(pause: Duration)
    case closed(pause: Duration)
    /// The name no longer has a rate.
    case unlimited
    /// The requesting epoch has ended.
    case fenced
}

/// A worker's report and request for permits of a name.
package struct PermitsRequest: Sendable, Equatable {
    package let name: String
    /// How many it uses now.
    package let used: Int
    /// How many it wants.
    package let wanted: Int

    package init(name: String, used: Int, wanted: Int) {
        self.name = name
        self.used = used
        self.wanted = wanted
    }
}

package enum PermitsAnswer: Sendable, Equatable {
    /// The worker can use this many permits. If it uses more now, it must not fill permits that become free.
    case share(Int)
    /// The worker keeps the permits that it uses, and gets no more.
    case closed(pause: Duration)
    case unlimited
    /// The database has already handled a later request of the same worker.
    case late
    case fenced
}

// MARK: Fleet workers

extension FleetStore {
    /// Notifies workers that limits have changed (empty payload), or that permits may be free (the payload is the name).
    package static let limitChannel = "gaia_limit"
    /// The most rules and closed names that a worker reads. The database refuses requests for the other closed names.
    static let limitRulesMax = 10_000

    package func limitRules() async throws -> LimitRules {
        var found = LimitRules()
        for row in try await pool.execute(SQL.limitRules(limit: Self.limitRulesMax)) {
            if let pause = row.closed {
                found.closed.append((row.name, pause))
            } else {
                found.rules.append(
                    LimitRule(name: row.name, rate: row.rate, burst: row.burst, concurrency: row.concurrency))
            }
        }
        return found
    }

    /// Requests units of many names in one round trip.
    ///
    /// - Parameter requests: each name once.
    /// - Returns: an answer for each, in the same order.
    /// - Throws: `PostgresError`. If the answer was lost, the granted units are lost too.
    package func takeUnits(_ requests: [UnitsRequest], by owner: WorkerEpoch) async throws -> [UnitsAnswer] {
        let taking = SQL.limitTake(
            worker: owner.worker, epoch: owner.epoch, names: requests.map(\.name), firsts: requests.map(\.first),
            waitsMilliseconds: requests.map { $0.wait / .milliseconds(1) }, mores: requests.map(\.more),
            unused: requests.map(\.unused))
        return try await pool.execute(taking).map { row -> UnitsAnswer in
            switch (row.answer, row.units, row.rate) {
            case ("granted", let units?, let rate?): .granted(units: units, ahead: row.ahead, rate: rate)
            case ("busy", _, _): .busy(pause: row.pause)
            case ("closed", _, _): .closed(pause: row.pause)
            case ("unlimited", _, _): .unlimited
            case ("fenced", _, _): .fenced
            default: throw UnknownState(name: row.answer)
            }
        }
    }

    /// Reports how many permits are used and wanted, for many names in one round trip.
    ///
    /// - Parameters:
    ///   - requests: each name once.
    ///   - turn: higher than in every earlier call of this epoch.
    /// - Returns: an answer for each, in the same order.
    /// - Throws: `PostgresError`. Send a new report then.
    package func sharePermits(
        _ requests: [PermitsRequest], turn: Int64, by owner: WorkerEpoch
    ) async throws -> [PermitsAnswer] {
        let report = SQL.limitShare(
            worker: owner.worker, epoch: owner.epoch, turn: turn, names: requests.map(\.name),
            used: requests.map(\.used),
            wanted: requests.map(\.wanted))
        return try await pool.execute(report).map { row -> PermitsAnswer in
            switch (row.answer, row.permits, row.pause) {
            case ("share", let permits?, _): .share(permits)
            case ("closed", _, let pause?): .closed(pause: pause)
            case ("unlimited", _, _): .unlimited
            case ("late", _, _): .late
            case ("fenced", _, _): .fenced
            default: throw UnknownState(name: row.answer)
            }
        }
    }

    /// Whether an attempt still owns its job: nobody has claimed it since, and its epoch has not ended.
    package func confirmClaim(_ identity: JobIdentity, token: Int64, by owner: WorkerEpoch) async throws -> Bool {
        let query = SQL.confirmClaim(
            subsystem: identity.subsystem, key: identity.key, token: token, worker: owner.worker, epoch: owner.epoch)
        return try await pool.execute(query) > 0
    }

    /// Discards a job that is in the wait with which this attempt has ended. A job that has gone on since stays as it is.
    ///
    /// - Returns: false if the ledger does not have the attempt's outcome yet.
    package func discardWaiting(_ claim: ClaimID, as failure: JobFailure) async throws -> Bool {
        let query = SQL.discardWaiting(
            code: failure.code, message: failure.message, subsystem: claim.identity.subsystem, key: claim.identity.key,
            token: claim.token)
        let lock = SQL.lockJob(subsystem: claim.identity.subsystem, key: claim.identity.key)
        return try await pool.execute(query.after(lock))?.state != JobState.running.rawValue
    }
}

// MARK: Operators

extension FleetStore {
    /// Sets a limit or changes it.
    ///
    /// - Parameters:
    ///   - rate: units per second. 0 removes the rate, nil leaves it as it is.
    ///   - burst: if nil and a rate is given, a tenth of a second's worth, but at least 1.
    ///   - concurrency: how many jobs can use the name at the same time. 0 removes this limit, nil leaves it as it is.
    /// - Throws: `PostgresError` with SQLSTATE 22023 for invalid values, and for a limit that can never have an effect.
    package func setLimit(_ name: String, rate: Double?, burst: Double? = nil, concurrency: Int? = nil) async throws {
        try await pool.execute(SQL.limitSet(name: name, rate: rate, burst: burst, concurrency: concurrency))
    }

    /// Why this limit may have no effect. Nil if nothing is known against it.
    package func limitWarning(_ name: String) async throws -> String? {
        try await pool.execute(SQL.limitWarning(name: name)) ?? nil
    }

    /// - Returns: false if there was none.
    package func removeLimit(_ name: String) async throws -> Bool {
        try await pool.execute(SQL.limitRemove(name: name))
    }

    /// Closes names for the whole fleet.
    package func closeLimits(_ closings: [(name: String, pause: Duration)], reason: String) async throws {
        if closings.isEmpty { return }
        let pauses = closings.map { max(.milliseconds(1), $0.pause) }
        try await pool.execute(SQL.limitClose(reason: reason, names: closings.map(\.name), pauses: pauses))
    }

    /// - Returns: false if it was not closed.
    package func openLimit(_ name: String) async throws -> Bool {
        try await pool.execute(SQL.limitOpen(name: name))
    }
}
