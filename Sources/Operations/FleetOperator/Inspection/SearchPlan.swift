import FleetModel

/// Decides which jobs a search reads for a ``JobFilter``.
///
/// We do not index a job's type or state, because each attempt would then have to update the indexes. Instead, a search reads the
/// first ``SearchSource`` that applies, and tests each job in it:
///
/// 1. If one of the ``lookups`` finds few jobs, we read only those.
/// 2. If the ``subjects`` are few, we read only their jobs.
/// 3. If the filter asks for discarded jobs or a cause, we read only discarded jobs.
/// 4. Otherwise we read all jobs.
struct SearchPlan {
    static let listedJobsMax = 5_000
    static let subjectsMax = 64

    let filter: JobFilter

    /// The lookups that can narrow this search. We try them in this order.
    var lookups: [JobLookup] {
        var lookups: [JobLookup] = []
        if filter.jobs != nil { lookups.append(.selected) }
        if !filter.run.isEmpty { lookups.append(.run) }
        if !filter.cause.isEmpty { lookups.append(.cause) }
        if subjects != nil { lookups.append(.subject) }
        switch filter.state {
        case "discarded": lookups.append(.discarded)
        case "indeterminate": lookups.append(.indeterminate)
        case "blocked": lookups.append(.blocked)
        case "scheduled", "retrying": lookups.append(.scheduled)
        default: if wait != nil { lookups.append(.scheduled) }
        }
        if !filter.key.isEmpty { lookups.append(.key) }
        return lookups
    }

    /// The subjects that a match can have, as a range in byte order. Nil if it can have any.
    var subjects: (first: String, last: String)? {
        // If users see only their own jobs, the subject must be the user's name.
        if !filter.access.seesAll, let user = filter.access.user { return (user, user) }
        if filter.subject.isEmpty { return nil }
        if filter.isExact { return (filter.subject, filter.subject) }
        // 64 copies of the highest character are enough, since a subject has at most 255 bytes.
        return (filter.subject, filter.subject + String(repeating: "\u{10FFFF}", count: 64))
    }

    /// The key of a match starts with one of these. A user can leave out the prefix that the fleet has added to their keys.
    var keyStarts: [String] {
        if filter.key.isEmpty { return [] }
        guard let prefix = filter.access.keyPrefix else { return [filter.key] }
        return [filter.key, prefix + filter.key]
    }

    /// What a match must wait for, if the filter's state is one of ``JobFilter/waits``.
    var wait: String? { JobFilter.waits.contains(filter.state) ? filter.state : nil }

    /// The stored states that a match can have. Empty if it can have any.
    var states: [String] {
        if filter.state.isEmpty || wait != nil { return [] }
        // "open" is not a real state. Only bulk actions use it, to find the jobs that they can still cancel or run.
        guard filter.state == "open" else { return [filter.state] }
        let ended: [JobState] = [.succeeded, .discarded, .cancelled]
        return JobState.allCases.filter { !ended.contains($0) }.map(\.rawValue)
    }

    /// Whether a match must be on the list of discarded jobs.
    var onlyDiscarded: Bool { filter.state == "discarded" || !filter.cause.isEmpty }

    /// The source to read if no lookup has found few jobs.
    ///
    /// - Parameter found: the subjects that exist in the range ``subjects``, or more than ``subjectsMax`` of them.
    func source(subjects found: [String]) -> SearchSource {
        if (1...Self.subjectsMax).contains(found.count) { return .subjects(found) }
        return onlyDiscarded ? .discarded : .all
    }
}

/// An index or a small table that has every match of a filter, and possibly other jobs. `SQL.searchLookup` has a part for each.
enum JobLookup: String {
    case selected, run, cause, subject, discarded, indeterminate, blocked, scheduled, key
}

/// Jobs as two lists of the same length.
struct JobKeys: Sendable, Equatable {
    let subsystems: [String]
    let keys: [String]
}

/// The jobs that a search reads, in the order of their creation. search.functions.sql has a function for each.
enum SearchSource: Sendable, Equatable {
    case listed(JobKeys)
    case subjects([String])
    case discarded
    case all

    /// Its name in `SQL.searchBatch`.
    var name: String {
        switch self {
        case .listed: "listed"
        case .subjects: "subjects"
        case .discarded: "discarded"
        case .all: "all"
        }
    }

    var listedJobs: JobKeys? {
        if case .listed(let jobs) = self { return jobs }
        return nil
    }

    var subjectNames: [String] {
        if case .subjects(let names) = self { return names }
        return []
    }
}
