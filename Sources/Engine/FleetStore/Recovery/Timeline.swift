import FleetModel
import PostgresClient

/// The database has failed over, was restored or has crashed. So it may have lost commits.
package struct TimelineChange: Sendable, Equatable {
    package enum Cause: String, PostgresText, Sendable {
        /// A standby was promoted, or the database was recovered to a point in time.
        case failover
        case restore
        /// The server crashed, or it was started from a copy of its files. It cannot tell which.
        case crash
    }

    package let cause: Cause
    /// The last time at which the ledger was certainly complete, and when the leader noticed the change. Both in RFC 3339.
    package let lostSince, noticedAt: String

    package init(cause: Cause, lostSince: String, noticedAt: String) {
        (self.cause, self.lostSince, self.noticedAt) = (cause, lostSince, noticedAt)
    }

    package var text: String {
        let (what, unless) =
            switch cause {
            case .failover: ("failed over or was recovered from a backup", ", unless the standby was synchronous")
            case .restore: ("was restored from a backup", "")
            case .crash: ("crashed or was started from a copy of its files", " if it was a copy")
            }
        return "The database \(what) (noticed at \(noticedAt)). Commits since \(lostSince) may be lost\(unless)."
    }
}

/// What leader and workers need after the database has gone back in time. See `timeline.functions.sql`.
extension FleetStore {
    /// Records where the ledger is, if that has changed.
    ///
    /// - Returns: the change, once, if it can have lost commits.
    @discardableResult
    package func checkTimeline() async throws -> TimelineChange? {
        try await pool.execute(SQL.checkTimeline())
    }

    /// Records where a new ledger is, so that restoring even its first backup is noticed. It leaves any later change to the leader.
    package func beginTimeline() async throws { try await pool.execute(SQL.beginTimeline()) }

    /// - Returns: nil if the ledger does not have the job.
    package func origin(of job: JobIdentity) async throws -> JobOrigin? {
        let rows = try await pool.execute(SQL.storingTimes(subsystem: job.subsystem, key: job.key))
        func nanoseconds(_ time: PostgresTimestamp) -> UInt64 {
            UInt64(clamping: time.microsecondsSinceUnixEpoch) * 1_000
        }
        let lost = rows.compactMap { row in row.until.map { nanoseconds(row.since)...nanoseconds($0) } }
        return rows.first { $0.until == nil }.map { JobOrigin(storedAt: nanoseconds($0.since), lost: lost) }
    }

    /// A statement that fails its transaction unless the ledger is on each of these servers: see `EnqueuedJobs`.
    package static func requiring(servers: [String]) -> PostgresQuery<String> {
        SQL.requireServer(servers: Set(servers).sorted())
    }

    /// The name of the server that has the ledger now.
    ///
    /// - Throws: an error for which `DatabaseFault.isOtherServer` is true, if it is not `expected`.
    @discardableResult
    package func server(expected: String? = nil) async throws -> String {
        try await pool.execute(Self.requiring(servers: expected.map { [$0] } ?? []))
    }

    /// Finds the jobs that a failover or a restore has lost.
    ///
    /// - Parameter jobs: each with a time at which it existed, in milliseconds since 1970.
    /// - Returns: their positions in `jobs`.
    package func lost(among jobs: [(job: JobIdentity, time: Int64)]) async throws -> [Int] {
        let query = SQL.lostJobs(
            subsystems: jobs.map(\.job.subsystem), keys: jobs.map(\.job.key), times: jobs.map(\.time))
        return try await pool.execute(query).map { Int($0) - 1 }
    }

    /// The claims that the epoch must confirm or ``abandon(_:)``.
    package func recheckedClaims(of owner: WorkerEpoch) async throws -> [ClaimID] {
        try await pool.execute(SQL.rechecked(worker: owner.worker, epoch: owner.epoch))
    }

    /// Lets other workers claim jobs that their owner does not run any more.
    package func abandon(_ claims: [ClaimID]) async throws {
        try await pool.execute(SQL.abandon(subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens))
    }

    /// The locks that an epoch holds or waits for.
    package func lockRequests(of owner: WorkerEpoch) async throws -> [(id: LockRequestID, isHeld: Bool)] {
        try await pool.execute(SQL.lockOwned(worker: owner.worker, epoch: owner.epoch)).map {
            (LockRequestID(name: $0.name, request: $0.request), $0.isHeld)
        }
    }

    /// Frees the permits that the ledger counts as an epoch's, if their name is not in use.
    package func returnPermits(of owner: WorkerEpoch, isInUse: (String) -> Bool) async throws {
        let unused = try await pool.execute(SQL.limitOwned(worker: owner.worker, epoch: owner.epoch)).filter {
            !isInUse($0.name)
        }
        if unused.isEmpty { return }
        try await pool.execute(
            SQL.limitReturn(
                worker: owner.worker, epoch: owner.epoch, names: unused.map(\.name), turns: unused.map(\.turn)))
    }
}
