import FleetModel
import PostgresClient

/// The rules for replaying many jobs: in waves of 1, 5, 25 … jobs, each only after the last one has succeeded.
package enum ReplayWaves {
    package static let sizeMax = 625

    /// - Parameter last: the size of the last wave; 0 at the start.
    package static func size(after last: Int) -> Int { min(max(1, 5 * last), sizeMax) }

    /// The job that stops the replay, if there is one. In the first wave, one failed attempt shows that the cause is not fixed.
    /// Jobs of later waves can use their retries, since some of hundreds of attempts fail by chance.
    package static func failure(in wave: [JobIdentity: JobState], isFirst: Bool) -> JobIdentity? {
        wave.filter { $0.value.isFinal ? $0.value != .succeeded : isFirst && $0.value == .retrying }.keys.min()
    }
}

/// A replay of the discarded jobs with one cause, which the leading dispatcher advances.
package struct GroupReplay: Sendable {
    package let id: Int64
    package let fingerprint, actor: String
    /// `running`, `done`, `failed` or `stopped`.
    package let state: String
    /// The waves and jobs so far, including ``wave``.
    package let waves, replayed: Int
    package let wave: [JobIdentity]
    package let failedJob: JobIdentity?
    package let startedAt: String
}

extension FleetStore {
    /// The most replays that advance in one round.
    package static let replaysMax = 20

    /// - Parameter cutoff: jobs that were discarded at this time or later are left alone.
    /// - Returns: false if a replay of this group is running, or had the same cutoff.
    package func startReplay(
        of fingerprint: String, by actor: String, before cutoff: PostgresTimestamp, atMost limit: Int?
    ) async throws -> Bool {
        try await !pool.execute(SQL.replayStart, [.text(fingerprint), .text(actor), .timestamp(cutoff), .limit(limit)])
            .isEmpty
    }

    /// - Returns: false if no replay of this group is running.
    package func stopReplay(of fingerprint: String) async throws -> Bool {
        try await pool.execute(SQL.replayStop, [.text(fingerprint)]).affectedRows > 0
    }

    /// The running replays, followed by the latest `ended` others.
    package func replays(of fingerprint: String? = nil, ended: Int = 0) async throws -> [GroupReplay] {
        let values: [PostgresValue] = [fingerprint.map { .text($0) } ?? .null, .limit(Self.replaysMax), .limit(ended)]
        return try await pool.execute(SQL.replayList, values).map { row in
            try GroupReplay(
                id: row.get("id"), fingerprint: row.get("fingerprint"), actor: row.get("actor"),
                state: row.get("state"),
                waves: row.get("waves"), replayed: row.get("replayed"),
                wave: row.get("wave", as: [String].self).compactMap { JobIdentity($0) },
                failedJob: row.get("failed_job", as: String?.self).flatMap { JobIdentity($0) },
                startedAt: row.get("started_at", as: PostgresTimestamp.self).iso8601)
        }
    }

    /// Starts the next wave if the last one has succeeded. Ends the replay if a job has failed again, or if none is left.
    package func advance(_ replay: GroupReplay, term: Int64) async throws {
        let wave = try await states(of: replay.wave)
        if let failed = ReplayWaves.failure(in: wave, isFirst: replay.waves == 1) {
            try await pool.execute(SQL.replayFail, [.int64(replay.id), .text(failed.description), .int64(term)])
        } else if wave.values.allSatisfy({ $0 == .succeeded }) {
            let size = ReplayWaves.size(after: replay.wave.count)
            try await pool.execute(
                SQL.replayAdvance, [.int64(replay.id), .int32(Int32(replay.waves)), .limit(size), .int64(term)])
        }
    }
}

extension PostgresValue {
    /// A value for `limit`; nil for no limit.
    package static func limit(_ count: Int?) -> PostgresValue { count.map { .int64(Int64($0)) } ?? .null }
}
