import FleetModel
import PostgresClient

/// Discarded jobs with the same cause: type, error code and host. Or a subgroup of them, whose messages are similar.
package struct DiscardedGroup: Sendable, Equatable {
    /// Such as `1a2b3c4d5e6f` for a cause, and `1a2b3c4d5e6f-7a8b9c0d` for one of its subgroups.
    package let name: String
    package let type: String
    /// The kind of the last error, such as "transient".
    package let kind: String
    package let code: String
    /// Empty if the jobs name none. Like the message, it is part of their content.
    package let host: String
    /// The latest message.
    package let message: String
    package let count: Int
    package let first: String
    package let last: String
    /// How many of them were discarded in each of the last 24 hours, the latest last.
    package let trend: [Int]
    /// The largest, if they were requested.
    package var subgroups: [DiscardedGroup] = []

    /// The name of the cause; for a cause, its own.
    package var cause: String { String(name.prefix(12)) }
    package var isSubgroup: Bool { name != cause }
    package var lastHour: Int { trend.last ?? 0 }

    /// The name in a text such as `d-1a2b3c4d5e6f`; nil if the text does not have this form.
    package static func name(in text: String, after prefix: String = "d-") -> String? {
        let name = text.dropFirst(prefix.count)
        let parts = name.utf8.split(separator: UInt8(ascii: "-"), omittingEmptySubsequences: false)
        let isName = [[12], [12, 8]].contains(parts.map(\.count)) && name.allSatisfy("0123456789abcdef-".contains)
        return text.hasPrefix(prefix) && isName ? String(name) : nil
    }
}

/// The jobs that were discarded in the last hour, and were neither retried nor dropped since.
package struct RecentFailures: Sendable {
    /// At most 20, those with the most jobs in that hour first. Each type has its largest cause here.
    package var causes: [DiscardedGroup] = []
    package var jobsByType: [String: Int] = [:]
    /// False if there were too many causes to count, so that ``jobsByType`` is too low.
    package var isComplete = true

    package init() {}
}

/// A job that waits for an operator's decision: it is indeterminate, or it has failed and blocks other jobs.
package struct UndecidedJob: Decodable, Sendable, Equatable {
    let subsystem, key: String
    package var identity: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
    /// `indeterminate`, `discarded` or `dead-lettered`. The ledger knows no more about a dead-lettered job than its name.
    package let state: String
    package var type: String?
    package var token: Int64?
    /// When it ended, and its last error.
    package var since: String?
    package var message: String?
    /// Whether it blocks its group, and whether it blocks jobs that run after it.
    package var blocksGroup = false
    package var blocksJobs = false
    /// Its run, if it blocks a job of that run.
    package var blockedRun: String?
    /// Its steps that may have taken effect.
    package var startedSteps: [String] = []
}

/// A discarded job with its last error.
package struct DiscardedJob: Decodable, Sendable {
    private let subsystem, key: String
    package var identity: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
    package let type: String
    /// The name of its subgroup. For a few seconds after its failure, the name of its cause.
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
    /// A cause or a subgroup.
    case group(String)
    /// In any subsystem if `subsystem` is nil.
    case job(key: String, subsystem: String?)

    fileprivate var arguments: [PostgresValue] {
        switch self {
        case .group(let fingerprint): [.text(fingerprint), .null, .null]
        case .job(let key, let subsystem): [.null, .optional(subsystem), .text(key)]
        }
    }
}

extension FleetStore {
    /// The causes of discarded jobs, the largest first.
    ///
    /// - Parameters:
    ///   - parent: a type, for only its causes; or the name of a cause, for its subgroups.
    ///   - subgroupsMax: how many subgroups to read for each.
    package func discardedGroups(
        of parent: String? = nil, offset: Int = 0, atMost limit: Int = 50, subgroupsMax: Int = 0
    ) async throws -> [DiscardedGroup] {
        func largest(_ parents: [String], _ offset: Int, _ limit: Int) async throws -> [DiscardedGroup] {
            if parents.isEmpty || limit == 0 { return [] }
            let rows = try await pool.execute(SQL.largestCauses, [.textArray(parents), .limit(offset), .limit(limit)])
            return try await discardedGroups(named: rows.map { try $0.get(0) })
        }
        var groups = try await largest([parent ?? ""], offset, limit)
        let subgroups = Dictionary(grouping: try await largest(groups.map(\.name), 0, subgroupsMax), by: \.cause)
        for index in groups.indices { groups[index].subgroups = subgroups[groups[index].name] ?? [] }
        return groups
    }

    /// A cause or a subgroup; nil if it has no jobs.
    package func discardedGroup(_ name: String) async throws -> DiscardedGroup? {
        try await discardedGroups(named: [name]).first
    }

    package func recentFailures() async throws -> RecentFailures {
        let rows = try await pool.execute(SQL.recentCauses, [.limit(20), .limit(FleetOverview.countMax)])
        let jobs = Dictionary(
            try rows.map { (try $0.get(0, as: String.self), try $0.get(1, as: Int.self)) }, uniquingKeysWith: max)
        var recent = RecentFailures()
        recent.causes = try await discardedGroups(named: Array(jobs.keys)).filter { $0.lastHour > 0 }
            .sorted { $0.lastHour > $1.lastHour }
        for cause in recent.causes { recent.jobsByType[cause.type] = max(cause.lastHour, jobs[cause.name] ?? 0) }
        recent.isComplete = try rows.first?.get(2, as: Bool.self) ?? true
        return recent
    }

    func undecidedJobs() async throws -> [UndecidedJob] {
        try await pool.execute(SQL.undecidedJobs, [.limit(50), .limit(FleetOverview.countMax)]).records(
            UndecidedJob.self)
    }

    private func discardedGroups(named names: [String]) async throws -> [DiscardedGroup] {
        if names.isEmpty { return [] }
        return try await pool.execute(SQL.discardedGroups, [.textArray(names)]).map { row in
            let hours = Dictionary(
                zip(try row.get("ages", as: [Int64].self), try row.get("counts", as: [Int64].self)), uniquingKeysWith: +
            )
            return try DiscardedGroup(
                name: row.get("name"), type: row.get("type"), kind: row.get("kind"), code: row.get("code"),
                host: row.get("host"), message: row.get("message"), count: row.get("jobs"), first: row.get("first_at"),
                last: row.get("last_at"), trend: (Int64(0)..<24).reversed().map { Int(hours[$0] ?? 0) })
        }
    }

    /// Gives some newly discarded jobs their subgroups, and adds some of the latest changes to the counts of the causes.
    ///
    /// - Returns: whether more may be left.
    package func foldCauses() async throws -> Bool {
        let changesMax: Int32 = 5_000
        let hasUnassigned = try await call("gaia.assign_subgroups").single().get(0, as: Bool.self)
        let folded = try await call("gaia.fold_causes", [.int32(changesMax)]).single().get(0, as: Int32.self)
        return hasUnassigned || folded == changesMax
    }

    /// - Returns: oldest first.
    ///
    /// - Parameter bytesMax: the list ends when its payloads have reached this size.
    package func discardedJobs(
        _ selection: DiscardedSelection, atMost limit: Int, withPayloads: Bool = true, bytesMax: Int64 = 16 << 20
    ) async throws -> [DiscardedJob] {
        let values: [PostgresValue] =
            selection.arguments + [.int32(Int32(limit)), .bool(withPayloads), .int64(bytesMax)]
        return try await pool.execute(SQL.discardedJobs, values).records(DiscardedJob.self)
    }

    /// Removes jobs from the list of discarded jobs. The jobs themselves stay until they age out.
    ///
    /// - Returns: how many.
    package func dropDiscarded(_ jobs: [JobIdentity]) async throws -> Int {
        try await pool.execute(SQL.dropDiscarded, jobs.values).count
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
        for row in try await pool.execute(SQL.jobStates, identities.values) {
            states[try row.identity()] = try JobState(stored: row.get(2))
        }
        return states
    }

    /// The time of the database.
    package func now() async throws -> PostgresTimestamp { try await pool.execute(SQL.now()) }
}
