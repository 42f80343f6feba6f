import FleetModel
import FleetStore
import PostgresClient

/// A time that ends with the current step.
package enum HistoryPeriod: String, Sendable, CaseIterable {
    case hour, day, week
    case quarter = "90d"

    /// The length of one point. Steps begin at multiples of it, in UTC.
    package var stepSeconds: Int {
        switch self {
        case .hour: 60
        case .day: 900
        case .week: 7_200
        case .quarter: 86_400
        }
    }

    package var steps: Int {
        switch self {
        case .hour: 60
        case .day: 96
        case .week: 84
        case .quarter: 90
        }
    }

    package var seconds: Int { stepSeconds * steps }
}

/// What has happened to the jobs of a type, a subsystem or the fleet in a period, and in the period before.
package struct JobHistory: Sendable {
    package struct Point: Sendable, Equatable {
        package let start: PostgresTimestamp
        package var counts = HistoryCounts()
    }

    /// The first worker of a release has registered.
    package struct Release: Sendable, Equatable {
        package let name: String
        package let at: PostgresTimestamp
    }

    package let period: HistoryPeriod
    /// By the database's clock. The last point of ``points`` contains it, and is not complete.
    package let now: PostgresTimestamp
    /// One for each step, the oldest first.
    package let points, previous: [Point]
    /// The latest 100 within ``points``, the oldest first.
    package let releases: [Release]
    /// False if the leader is so far behind that some counts are missing.
    package let isComplete: Bool

    package var total: HistoryCounts { points.reduce(into: HistoryCounts()) { $0.add($1.counts) } }
    package var previousTotal: HistoryCounts { previous.reduce(into: HistoryCounts()) { $0.add($1.counts) } }
}

/// The sums of each type that has any in some time.
package struct HistoryTotals: Sendable {
    package struct OfType: Sendable, Equatable {
        package let type: String
        package let outcomes: OutcomeCounts
        /// In seconds. Nil if nothing was timed.
        package let meanWait, meanRun: Double?
    }

    /// By name.
    package let types: [OfType]
    /// False if the leader is so far behind that some counts are missing.
    package let isComplete: Bool
}

/// Reads the history. See `history.functions.sql`.
extension FleetStore {
    /// The lengths of the rows of `gaia.history` in seconds, the longest first.
    private static let historySteps = [86_400, 3_600, 60]

    /// - Parameter scope: the name of a type or a subsystem. Nil for the whole fleet.
    package func history(of scope: String? = nil, over period: HistoryPeriod) async throws -> JobHistory {
        let clock = try await pool.execute(SQL.historyClock())
        let (now, isComplete) = (clock.now, clock.isComplete)
        let step = period.stepSeconds
        let first = (now.unixSeconds / step + 1) * step - 2 * period.seconds
        let name = scope ?? "*"
        let rowStep = Self.historySteps.first { $0 <= step } ?? step
        let series = SQL.historySeries(
            since: Int64(first), until: Int64(first + 2 * period.seconds), stepSeconds: rowStep, scope: name)
        let (rows, releases) = try await pool.execute(
            series.and(SQL.releases(scope: name, since: Int64(first + period.seconds))))
        var points = (0..<2 * period.steps).map { JobHistory.Point(start: .init(unixSeconds: first + $0 * step)) }
        for row in rows {
            var counts = HistoryCounts(
                OutcomeCounts(
                    succeeded: Int(row.succeeded), retried: Int(row.retried), discarded: Int(row.discarded),
                    cancelled: Int(row.cancelled), indeterminate: Int(row.indeterminate)))
            counts.wait = LatencyCounts(packed: row.waitBuckets ?? [], seconds: row.waitS)
            counts.run = LatencyCounts(packed: row.runBuckets ?? [], seconds: row.runS)
            points[(row.at.unixSeconds - first) / step].counts.add(counts)
        }
        return JobHistory(
            period: period, now: now, points: Array(points[period.steps...]), previous: Array(points[..<period.steps]),
            releases: releases.reversed(), isComplete: isComplete)
    }

    /// The sums over the same time as ``JobHistory/points``, or as ``JobHistory/previous``.
    package func historyTotals(over period: HistoryPeriod, previous: Bool = false) async throws -> HistoryTotals {
        try await historyTotals(step: period.stepSeconds, seconds: period.seconds, previous: previous)
    }

    /// The sums of the current minute and those before it, up to two days.
    package func historyTotals(lastMinutes minutes: Int) async throws -> HistoryTotals {
        try await historyTotals(step: 60, seconds: minutes * 60, previous: false)
    }

    private func historyTotals(step: Int, seconds: Int, previous: Bool) async throws -> HistoryTotals {
        let clock = try await pool.execute(SQL.historyClock())
        let (now, isComplete) = (clock.now, clock.isComplete)
        let end = (now.unixSeconds / step + 1) * step - (previous ? seconds : 0)
        // The row of today has nothing from the future, so it can stand for all its hours.
        let ranges = Self.cover(end - seconds, previous ? end : (now.unixSeconds / 86_400 + 1) * 86_400)
        let rows = try await pool.execute(
            SQL.historyTotals(
                stepSeconds: ranges.map(\.step), starts: ranges.map { Int64($0.start) },
                ends: ranges.map { Int64($0.end) }))
        let types = rows.map { row in
            let outcomes = OutcomeCounts(
                succeeded: Int(row.succeeded), retried: Int(row.retried), discarded: Int(row.discarded),
                cancelled: Int(row.cancelled), indeterminate: Int(row.indeterminate))
            return HistoryTotals.OfType(
                type: row.scope, outcomes: outcomes, meanWait: row.meanWait, meanRun: row.meanRun)
        }
        return HistoryTotals(types: types, isComplete: isComplete)
    }

    /// Divides a time of whole minutes into the fewest rows.
    static func cover(
        _ start: Int, _ end: Int, steps: ArraySlice<Int> = historySteps[...]
    ) -> [(step: Int, start: Int, end: Int)] {
        guard let step = steps.first, start < end else { return [] }
        let (first, last) = ((start + step - 1) / step * step, end / step * step)
        guard first < last else { return cover(start, end, steps: steps.dropFirst()) }
        return cover(start, first, steps: steps.dropFirst()) + [(step, first, last)]
            + cover(last, end, steps: steps.dropFirst())
    }
}

extension PostgresTimestamp {
    fileprivate init(unixSeconds: Int) { self.init(microsecondsSinceUnixEpoch: Int64(unixSeconds) * 1_000_000) }
    fileprivate var unixSeconds: Int { Int(microsecondsSinceUnixEpoch / 1_000_000) }
}

extension FleetStore {
    /// Moves the oldest entries into the rows of their minute, hour and day.
    ///
    /// - Returns: whether more can be left.
    @discardableResult
    package func foldHistory(term: Int64, atMost limit: Int = 5_000) async throws -> Bool {
        try await pool.execute(SQL.foldHistory(term: term, atMost: limit)) == limit
    }
}
