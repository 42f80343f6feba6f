import FleetModel
import PostgresClient

/// A page of the jobs that match a ``JobFilter``. search.functions.sql finds them, in about the same time on a ledger of any size.
package struct JobMatches: Sendable {
    package struct Job: Sendable {
        package let identity: JobIdentity
        package let type: String
        /// One of ``JobFilter/states``.
        package let state: String
        package let attempt: Int
        /// Nil also if the caller must not see it.
        package let subject: String?
        package let createdAt: String
    }

    package var jobs: [Job] = []
    /// The cursor to continue with. Nil if everything was searched. A page can be short, or empty, and still have one.
    package var next: String?
    /// Set if the time ran out before the page was full: jobs that were created beyond this time were not searched yet.
    package var searchedTo: String?
    /// The matches in each state, if they were counted and the filter has no state.
    fileprivate var states: [String: Int] = [:]
    /// If counting has stopped early: jobs that were created beyond this time were not counted.
    fileprivate var countedTo: String?
}

/// How far a job has come.
package struct JobListing: Sendable {
    let subsystem, key: String
    /// Its last error, unless it has succeeded.
    package let code, message: String?
    /// From its first claim until its end, until the failure that it will retry, or until now.
    package let duration: Duration?
    package let dueAt: String?
    package let canRunNow: Bool
}

package struct JobCount: Sendable, Equatable {
    package var jobs = 0
    /// If not, there are at least that many.
    package var isExact = true

    package init(jobs: Int = 0, isExact: Bool = true) { (self.jobs, self.isExact) = (jobs, isExact) }

    /// Such as `42 jobs` or `At least 1 job`.
    package var text: String {
        if jobs == 0, !isExact { return "No jobs so far" }
        return "\(isExact ? "" : "At least ")\(jobs) \(jobs == 1 ? "job" : "jobs")"
    }
}

extension FleetStore {
    /// Counting stops after this many matches.
    private static let jobCountMax = 100_000

    /// A page of matches, the newest first, and the number of matches on all pages.
    ///
    /// - Throws: ``InvalidCursor``.
    package func search(
        _ filter: JobFilter, after cursor: String? = nil, atMost limit: Int = 50,
        within time: Duration = .milliseconds(120)
    ) async throws -> (page: JobMatches, total: JobCount) {
        if (cursor ?? "").isEmpty { return try await read(filter, atMost: limit, enough: Self.jobCountMax, time) }
        var page = try await jobs(matching: filter, after: cursor, atMost: limit, within: time / 2)
        let (counted, total) = try await read(filter, atMost: 0, enough: Self.jobCountMax, time / 2)
        (page.states, page.countedTo) = (counted.states, counted.countedTo)
        return (page, JobCount(jobs: max(total.jobs, page.jobs.count), isExact: total.isExact))
    }

    /// One bounded step of a walk over all matches.
    ///
    /// - Throws: ``InvalidCursor``.
    package func jobs(
        matching filter: JobFilter, oldestFirst: Bool = false, after cursor: String? = nil, atMost limit: Int = 50,
        within time: Duration = .milliseconds(80)
    ) async throws -> JobMatches {
        try await read(filter, oldestFirst: oldestFirst, after: cursor, atMost: limit, enough: limit + 1, time).page
    }

    package func count(_ filter: JobFilter, within time: Duration = .milliseconds(80)) async throws -> JobCount {
        try await read(filter, atMost: 0, enough: Self.jobCountMax, time).total
    }

    /// A page of matches, and their number if the filter had each of the states.
    ///
    /// - Parameter longTime: if set, counting can take this long, and does not stop at 100,000 jobs.
    /// - Throws: ``InvalidCursor``.
    package func searchByState(
        _ filter: JobFilter, after cursor: String? = nil, within time: Duration = .milliseconds(160),
        countingFor longTime: Duration? = nil
    )
        async throws -> (page: JobMatches, counts: [String: JobCount], countedTo: String?)
    {
        let found = try await search(filter, after: cursor, within: time / 2)
        var (all, varied) = (found, filter)
        varied.state = ""
        if let longTime {
            all = try await read(varied, atMost: 0, enough: .max, longTime)
        } else if !filter.state.isEmpty {
            all = try await read(varied, atMost: 0, enough: Self.jobCountMax, time / 4)
        }
        // The empty name stands for no state.
        var counts = ["": all.total]
        for state in JobState.allCases.map(\.rawValue) {
            counts[state] = JobCount(jobs: all.page.states[state] ?? 0, isExact: all.total.isExact)
        }
        func keepIfBetter(_ count: JobCount, of state: String) {
            guard counts[state]?.isExact != true || count.isExact else { return }
            if count.isExact || count.jobs > counts[state]?.jobs ?? -1 { counts[state] = count }
        }
        keepIfBetter(found.total, of: filter.state)
        // In a large ledger, that has reached only the newest jobs. Some states have tables of their own, which have the old ones too.
        for state in ["indeterminate", "discarded", "retrying", "scheduled"]
        where state != filter.state && !all.total.isExact && filter.payload.isEmpty {
            varied.state = state
            keepIfBetter(try await count(varied, within: time / 16), of: state)
        }
        return (found.page, counts, all.page.countedTo)
    }

    /// The jobs that a worker runs now, the newest first. A job that has just begun can be missing if it was created long ago.
    package func runningJobs(of worker: WorkerRecord, for access: JobAccess, atMost limit: Int) async throws
        -> [JobMatches.Job]
    {
        var filter = JobFilter(state: JobState.running.rawValue)
        (filter.worker, filter.access) = (worker.name, access)
        let recent = try await jobs(matching: filter, atMost: limit).jobs
        let held = try await pool.execute(SQL.workerJobs(worker: worker.id, atMost: limit))
        filter.jobs = Array(Set(held + recent.map(\.identity.description)))
        return try await jobs(matching: filter, atMost: limit).jobs
    }

    package func listings(of jobs: [JobIdentity]) async throws -> [JobIdentity: JobListing] {
        let listings = try await pool.execute(SQL.jobListings(subsystems: jobs.map(\.subsystem), keys: jobs.map(\.key)))
        return Dictionary(listings.map { (JobIdentity(subsystem: $0.subsystem, key: $0.key), $0) }) { $1 }
    }

    private func read(
        _ filter: JobFilter, oldestFirst: Bool = false, after cursor: String? = nil, atMost limit: Int, enough: Int,
        _ time: Duration
    ) async throws -> (page: JobMatches, total: JobCount) {
        let place = try IndexCursor(cursor ?? "")
        guard let hash = place.microseconds == nil ? 0 : Int64(place.name) else { throw InvalidCursor() }
        let query = SQL.searchJobs(
            filter: try PayloadCoding.encode(filter), oldestFirst: oldestFirst, afterTime: place.microseconds,
            afterHash: hash, atMost: limit, enough: Int64(enough), seconds: time / .seconds(1))
        var (page, total) = (JobMatches(), JobCount())
        var (lastJob, lastRead): (String?, Int64?)
        for row in try await pool.execute(query) {
            lastRead = row.readTime
            if let time = row.readTime, let hash = row.readHash { page.next = "\(time)/\(hash)" }
            total = JobCount(jobs: Int(row.counted), isExact: lastRead == nil)
            if page.jobs.isEmpty {
                page.states = try PayloadCoding.decode([String: Int].self, from: Array(row.states.utf8))
            }
            guard let created = row.placeTime, let hash = row.placeHash, let subsystem = row.subsystem,
                let key = row.key, let type = row.type, let state = row.state, let attempt = row.attempt
            else { continue }
            lastJob = "\(created)/\(hash)"
            page.jobs.append(
                JobMatches.Job(
                    identity: JobIdentity(subsystem: subsystem, key: key), type: type, state: state, attempt: attempt,
                    subject: row.subject,
                    createdAt: PostgresTimestamp(microsecondsSinceUnixEpoch: created).iso8601))
        }
        page.countedTo = lastRead.map { PostgresTimestamp(microsecondsSinceUnixEpoch: $0).iso8601 }
        if total.jobs > page.jobs.count {
            page.next = lastJob
        } else if page.jobs.count < limit {
            page.searchedTo = page.countedTo
        }
        return (page, total)
    }
}
