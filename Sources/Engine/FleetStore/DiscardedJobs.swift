import FleetModel
import PostgresClient

/// Discarded jobs with the same cause.
package struct DiscardedGroup: Sendable {
    /// Identifies the cause: a hash of the type, the error's code, and its message without numbers and quoted text.
    package let fingerprint: String
    package let type: String
    /// The kind of the last error, such as "transient".
    package let kind: String
    package let code: String
    /// The latest message.
    package let message: String
    package let count: Int
    package let first: String
    package let last: String
}

/// A discarded job with its last error.
package struct DiscardedJob: Sendable {
    package let identity: JobIdentity
    package let type: String
    package let fingerprint: String
    package let kind: String
    package let code: String
    package let message: String
    package let attempt: Int
    package let worker: String
    package let at: String
    /// JSON text. Empty if it was not requested.
    package let payload: String
}

/// Selects discarded jobs.
package enum DiscardedSelection: Sendable {
    case group(String)
    /// In any subsystem if `subsystem` is nil.
    case job(key: String, subsystem: String?)

    fileprivate var arguments: [PostgresValue] {
        switch self {
        case .group(let fingerprint): [.text(fingerprint), .null, .null]
        case .job(let key, let subsystem): [.null, subsystem.map { .text($0) } ?? .null, .text(key)]
        }
    }
}

/// The result of a request to run a discarded job again.
package enum ReplayAnswer: Sendable, Equatable {
    case replayed
    /// The job is in this state, not discarded, so it was not changed.
    case left(JobState)
    case unknown
}

extension FleetStore {
    /// Discarded jobs by cause, the latest first.
    ///
    /// - Parameters:
    ///   - causesMax: the most causes to choose the latest from; nil for all.
    ///   - countMax: counts stop here; nil for exact counts.
    package func discardedGroups(
        only fingerprint: String? = nil, atMost limit: Int = 200, causesMax: Int? = nil, countMax: Int? = nil
    ) async throws -> [DiscardedGroup] {
        try await pool.execute(
            SQL.discardedGroups,
            [.limit(limit), .limit(causesMax), .limit(countMax), fingerprint.map { .text($0) } ?? .null]
        ).map { row in
            DiscardedGroup(
                fingerprint: try row.get("fingerprint"), type: try row.get("type"), kind: try row.get("kind"),
                code: try row.get("code"), message: try row.get("message"),
                count: Int(try row.get("jobs", as: Int64.self)),
                first: try row.get("first_at", as: PostgresTimestamp.self).iso8601,
                last: try row.get("last_at", as: PostgresTimestamp.self).iso8601)
        }
    }

    /// - Parameter time: only jobs that were discarded before this time, so that a loop sees no job twice.
    /// - Returns: oldest first.
    package func discardedJobs(
        _ selection: DiscardedSelection, before time: PostgresTimestamp? = nil, atMost limit: Int,
        withPayloads: Bool = true
    ) async throws -> [DiscardedJob] {
        try await pool.execute(
            SQL.discardedJobs,
            selection.arguments + [time.map { .timestamp($0) } ?? .null, .int32(Int32(limit)), .bool(withPayloads)]
        ).map { row in
            DiscardedJob(
                identity: JobIdentity(subsystem: try row.get("subsystem"), key: try row.get("key")),
                type: try row.get("type"), fingerprint: try row.get("fingerprint"), kind: try row.get("kind"),
                code: try row.get("code"), message: try row.get("message"),
                attempt: Int(try row.get("attempt", as: Int32.self)), worker: try row.get("worker"),
                at: try row.get("at", as: PostgresTimestamp.self).iso8601, payload: try row.get("payload"))
        }
    }

    /// Runs discarded jobs again, from their first attempt, under their own keys.
    ///
    /// - Parameters:
    ///   - jobs: each with its new payload as the text of `RawJSON`, or nil to keep the old one.
    ///   - step: this step and all later ones run again. If a job does not have it, nothing is replayed.
    ///   - token: the fencing token that the operator saw. A job that has run since counts as unknown.
    /// - Returns: an answer for each, in order.
    package func replay(
        _ jobs: [(identity: JobIdentity, payload: String?)], from step: String? = nil, token: Int64? = nil
    )
        async throws -> [ReplayAnswer]
    {
        if jobs.isEmpty { return [] }
        let rows = try await pool.execute(
            SQL.replay,
            [
                .textArray(jobs.map { $0.identity.subsystem }), .textArray(jobs.map { $0.identity.key }),
                .textArray(jobs.map(\.payload)), token.map { .int64($0) } ?? .null, step.map { .text($0) } ?? .null,
            ])
        var answers: [JobIdentity: ReplayAnswer] = [:]
        for row in rows {
            let word: String = try row.get(2)
            let answer: ReplayAnswer
            switch word {
            case "replayed": answer = .replayed
            case "unknown": answer = .unknown
            default:
                guard let state = JobState(rawValue: word) else { throw UnknownState(name: word) }
                answer = .left(state)
            }
            answers[JobIdentity(subsystem: try row.get(0), key: try row.get(1))] = answer
        }
        return jobs.map { answers[$0.identity] ?? .unknown }
    }

    /// Removes jobs from the list of discarded jobs. The jobs themselves stay until they age out.
    ///
    /// - Returns: how many.
    package func dropDiscarded(
        _ selection: DiscardedSelection, before time: PostgresTimestamp? = nil, atMost limit: Int? = nil
    ) async throws -> Int {
        try await pool.execute(
            SQL.dropDiscarded, selection.arguments + [time.map { .timestamp($0) } ?? .null, .limit(limit)]
        ).count
    }

    /// The fingerprints of causes, by the same rule as for discarded jobs. The texts come from messages and can contain U+0000,
    /// which PostgreSQL cannot store: it is replaced by its symbol.
    package func fingerprints(_ causes: [(type: String, code: String, message: String)]) async throws -> [String] {
        if causes.isEmpty { return [] }
        func storable(_ texts: [String]) -> PostgresValue {
            .textArray(texts.map { $0.replacing("\0", with: "\u{2400}") })
        }
        return try await pool.execute(
            SQL.fingerprints,
            [storable(causes.map(\.type)), storable(causes.map(\.code)), storable(causes.map(\.message))]
        ).map { try $0.get(0, as: String.self) }
    }

    /// The states of jobs, without unknown jobs.
    package func states(of identities: [JobIdentity]) async throws -> [JobIdentity: JobState] {
        if identities.isEmpty { return [:] }
        var states: [JobIdentity: JobState] = [:]
        for row in try await pool.execute(
            SQL.jobStates, [.textArray(identities.map(\.subsystem)), .textArray(identities.map(\.key))])
        {
            let name: String = try row.get(2)
            guard let state = JobState(rawValue: name) else { throw UnknownState(name: name) }
            states[JobIdentity(subsystem: try row.get(0), key: try row.get(1))] = state
        }
        return states
    }

    /// The time of the database.
    package func now() async throws -> PostgresTimestamp { try await pool.execute(SQL.now).only().get(0) }
}
