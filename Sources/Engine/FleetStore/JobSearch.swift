import FleetModel
import PostgresClient

/// A search for jobs that takes about the same time on a ledger of any size.
///
/// The job table has no index on type, subject, state or time, because every job would pay for it. So a search reads in small steps
/// until it has enough jobs or its time is over, and says where to continue.
package struct JobSearch: Sendable {
    /// What a search reads.
    package enum Source: String, Sendable {
        /// The primary key of all jobs, of the listed discarded jobs, of the jobs that wait for a time or for other jobs, or of the
        /// blocked jobs.
        case keys, discarded, scheduled, blocked
        /// The jobs of one run, the oldest first.
        case run
        /// The job table from its end. New jobs are there, unless they have reused the space of deleted ones.
        case table
    }

    package struct Match: Sendable {
        package let identity: JobIdentity
        package let type: String
        /// A ``JobState``; or one of ``JobSearch/waits``.
        package let state: String
        package let attempt: Int
        package let subject: String?
        package let createdAt: String
    }

    package struct Answer: Sendable {
        package var jobs: [Match] = []
        /// The cursor to continue with. Nil if everything was searched.
        package var next: String?
        /// For ``Source/table``: the part that was searched so far, from 0 to 1.
        package var share: Double?
    }

    /// What a scheduled job can wait for besides its time: other jobs, or a step.
    package static let waits = ["waiting", "blocked", "sleeping", "awaiting-signal", "awaiting-call"]
    /// The most jobs in an answer.
    package static let jobsMax = 50
    /// About five thousand jobs of average size.
    static let pagesPerStep: Int64 = 256

    /// The start of the key; a type or a subsystem; the whole subject; the whole name of a run. Empty for any.
    package let key, type, subject, run: String
    package let state: JobState?
    /// Finds only jobs with this one of ``waits``, whatever ``state`` is.
    package let wait: String?

    package init(
        key: String = "", type: String = "", subject: String = "", run: String = "", state: JobState? = nil,
        wait: String? = nil
    ) {
        (self.key, self.type, self.subject, self.state, self.wait) = (key, type, subject, state, wait)
        self.run = run
    }

    package var source: Source {
        if !run.isEmpty { return .run }
        if !key.isEmpty { return .keys }
        if let wait { return wait == "blocked" ? .blocked : .scheduled }
        return state == .discarded ? .discarded : state == .scheduled || state == .retrying ? .scheduled : .table
    }

    fileprivate var filters: [PostgresValue] {
        [
            .text(type), .text(subject), .text(wait ?? state?.rawValue ?? ""),
            .int64(Int64(Self.jobsMax)),
        ]
    }
}

extension FleetStore {
    /// - Parameters:
    ///   - cursor: ``JobSearch/Answer/next`` of the previous answer.
    ///   - limit: no further step begins after this time.
    package func search(_ search: JobSearch, after cursor: String?, within limit: Duration) async throws
        -> JobSearch.Answer
    {
        let pages: Int64? =
            search.source == .table ? try await pool.execute(SQL.jobPages).only().get(0, as: Int64.self) : nil
        let end = ContinuousClock.now + limit
        var answer = JobSearch.Answer(next: cursor ?? pages.map { "(\($0),0)" } ?? "")
        while let cursor = answer.next, answer.jobs.count < JobSearch.jobsMax {
            let (rows, next) = try await step(search, after: cursor)
            answer.next = next
            for row in rows where try answer.jobs.count < JobSearch.jobsMax && row.get("matches", as: Bool.self) {
                answer.jobs.append(
                    try JobSearch.Match(
                        identity: JobIdentity(subsystem: row.get("subsystem"), key: row.get("key")),
                        type: row.get("type"),
                        state: row.get("state"), attempt: row.get("attempt"), subject: row.get("subject"),
                        createdAt: row.get("created_at", as: PostgresTimestamp.self).iso8601))
                if answer.jobs.count == JobSearch.jobsMax { answer.next = try row.get("position", as: String.self) }
            }
            if ContinuousClock.now >= end { break }
        }
        if let pages, let next = answer.next {
            answer.share = max(0, 1 - Double(Self.page(next) + 1) / Double(max(1, pages)))
        }
        return answer
    }

    private func step(_ search: JobSearch, after cursor: String) async throws -> (rows: PostgresRows, next: String?) {
        if search.source == .table {
            let first = max(0, Self.page(cursor) - JobSearch.pagesPerStep)
            let rows = try await pool.execute(SQL.searchPages, search.filters + [.int64(first), .text(cursor)])
            return (rows, first > 0 ? "(\(first),0)" : nil)
        }
        let inRun = search.source == .run ? try RunCursor(cursor) : nil
        let last = JobIdentity(inRun?.name ?? cursor)
        let source = inRun == nil ? search.source.rawValue : search.run
        let texts: [String] = [source, search.key, last?.subsystem ?? "", last?.key ?? ""]
        var values: [PostgresValue] = search.filters + texts.map { .text($0) }
        if let inRun { values.append(.int64(inRun.microseconds ?? 0)) }
        let rows = try await pool.execute(inRun == nil ? SQL.searchKeys : SQL.searchRun, values)
        return (rows, rows.count < JobSearch.jobsMax ? nil : try rows.last?.get("position", as: String.self))
    }

    /// The page of a row's position, which has the form `(PAGE,ITEM)`.
    private static func page(_ position: String) -> Int64 {
        Int64(UInt32(position.dropFirst().prefix { $0 != "," }) ?? 0)
    }
}

/// Jobs that match a ``JobFilter``.
package struct JobMatches: Sendable {
    package var jobs: [JobSearch.Match] = []
    /// The cursor to continue with. Nil if everything was searched. An answer can be short, or empty, and still have one.
    package var next: String?
}

package struct JobCount: Sendable, Equatable {
    package var jobs = 0
    /// If not, there are at least that many.
    package var isExact = true
}

extension FleetStore {
    package func jobs(
        matching filter: JobFilter, oldestFirst: Bool = false, after cursor: String? = nil, atMost limit: Int = 50,
        within time: Duration = .milliseconds(80)
    ) async throws -> JobMatches { JobMatches() }

    package func count(_ filter: JobFilter, within time: Duration = .milliseconds(80)) async throws -> JobCount {
        JobCount()
    }
}
