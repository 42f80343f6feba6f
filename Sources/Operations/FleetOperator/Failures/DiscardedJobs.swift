import FleetModel
import FleetStore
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
package struct UndecidedJob: Sendable, Equatable {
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
    /// The code of its last error, and the step that the error names.
    package var code: String?
    package var step: String?
    /// Whether it has stopped while it undid its steps.
    package var isWindingDown = false
}

/// A discarded job with its last error.
package struct DiscardedJob: Sendable {
    let subsystem, key: String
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
            let names = try await pool.execute(SQL.largestCauses(parents: parents, skipped: offset, atMost: limit))
            return try await discardedGroups(named: names)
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
        let rows = try await pool.execute(SQL.recentCauses(rowsMax: FleetStore.countMax, atMost: 20))
        let jobs = Dictionary(rows.map { ($0.name, Int($0.typeJobs)) }, uniquingKeysWith: max)
        var recent = RecentFailures()
        recent.causes = try await discardedGroups(named: Array(jobs.keys)).filter { $0.lastHour > 0 }
            .sorted { $0.lastHour > $1.lastHour }
        for cause in recent.causes { recent.jobsByType[cause.type] = max(cause.lastHour, jobs[cause.name] ?? 0) }
        recent.isComplete = rows.first?.isAll ?? true
        return recent
    }

    func undecidedJobs() async throws -> [UndecidedJob] {
        try await pool.execute(SQL.undecidedJobs(dependenciesMax: FleetStore.countMax, eachKindMax: 50))
    }

    private func discardedGroups(named names: [String]) async throws -> [DiscardedGroup] {
        if names.isEmpty { return [] }
        return try await pool.execute(SQL.discardedGroups(names: names)).map { row in
            let hours = Dictionary(zip(row.ages, row.counts), uniquingKeysWith: +)
            return DiscardedGroup(
                name: row.name, type: row.type, kind: row.kind, code: row.code, host: row.host, message: row.message,
                count: Int(row.jobs), first: row.firstAt.iso8601, last: row.lastAt.iso8601,
                trend: (Int64(0)..<24).reversed().map { Int(hours[$0] ?? 0) })
        }
    }

    /// Gives some newly discarded jobs their subgroups, and adds some of the latest changes to the counts of the causes.
    ///
    /// - Returns: whether more may be left.
    package func foldCauses() async throws -> Bool {
        let changesMax = 5_000
        let hasUnassigned = try await pool.execute(SQL.assignSubgroups())
        let folded = try await pool.execute(SQL.foldCauses(changesMax: changesMax))
        return hasUnassigned || folded == changesMax
    }

    /// - Returns: oldest first.
    ///
    /// - Parameter bytesMax: the list ends when its payloads have reached this size.
    package func discardedJobs(
        _ selection: DiscardedSelection, atMost limit: Int, withPayloads: Bool = true, bytesMax: Int64 = 16 << 20
    ) async throws -> [DiscardedJob] {
        let (group, key, subsystem): (String?, String?, String?) =
            switch selection {
            case .group(let name): (name, nil, nil)
            case .job(let key, let subsystem): (nil, key, subsystem)
            }
        return try await pool.execute(
            SQL.discardedJobs(
                groupName: group, atMost: limit, key: key, subsystem: subsystem, withPayloads: withPayloads,
                bytesMax: bytesMax))
    }

    /// Removes jobs from the list of discarded jobs. The jobs themselves stay until they age out.
    ///
    /// - Returns: how many.
    package func dropDiscarded(_ jobs: [JobIdentity]) async throws -> Int {
        try await pool.execute(SQL.dropDiscarded(subsystems: jobs.map(\.subsystem), keys: jobs.map(\.key)))
    }

    /// The fingerprints of causes, by the same rule as for discarded jobs. The texts come from messages and can contain U+0000,
    /// which PostgreSQL cannot store: it is replaced by its symbol.
    package func fingerprints(_ causes: [(type: String, code: String, message: String)]) async throws -> [String] {
        if causes.isEmpty { return [] }
        func storable(_ texts: [String]) -> [String] { texts.map { $0.replacing("\0", with: "\u{2400}") } }
        return try await pool.execute(
            SQL.fingerprints(
                types: storable(causes.map(\.type)), codes: storable(causes.map(\.code)),
                messages: storable(causes.map(\.message))))
    }

    /// The states of jobs, without unknown jobs.
    package func states(of identities: [JobIdentity]) async throws -> [JobIdentity: JobState] {
        if identities.isEmpty { return [:] }
        var states: [JobIdentity: JobState] = [:]
        let query = SQL.jobStates(subsystems: identities.map(\.subsystem), keys: identities.map(\.key))
        for row in try await pool.execute(query) {
            states[JobIdentity(subsystem: row.subsystem, key: row.key)] = try JobState(stored: row.state)
        }
        return states
    }
}
