import FleetModel
import FleetStore
import PostgresClient

/// A page of the jobs that match a ``JobFilter``. A search takes about the same time on a ledger of any size: see ``SearchPlan``.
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
        var request = SearchScan.Request(oldestFirst: oldestFirst, atMost: limit, enough: enough, timeLimit: time)
        if let microseconds = place.microseconds {
            guard let hash = Int64(place.name) else { throw InvalidCursor() }
            request.after = SearchPosition(time: microseconds, hash: hash)
        }
        return try await read(SearchPlan(filter: filter), request)
    }

    private func read(_ plan: SearchPlan, _ request: SearchScan.Request) async throws -> (
        page: JobMatches, total: JobCount
    ) {
        let began = ContinuousClock.now
        let spellings = try await payloadSpellings(of: plan.filter.payload)
        let source = try await chooseSource(plan)
        var scan = SearchScan(request, filter: plan.filter, source: source)
        var page = JobMatches()
        while scan.wantsBatch {
            let batchBegan = ContinuousClock.now
            if !plan.filter.run.isEmpty { try await skipGap(in: plan.filter.run, &scan) }
            guard let position = scan.position else { break }
            let rows = try await searching(
                plan.batch(
                    of: source, after: position, scan, spellings: spellings, atMost: request.atMost - page.jobs.count))
            guard let batch = rows.first else { break }
            page.add(rows)
            let now = ContinuousClock.now
            scan.advance(
                size: batch.size, matches: batch.matches, last: SearchPosition(batch.lastTime, batch.lastHash),
                duration: now - batchBegan, elapsed: now - began)
        }
        page.end(with: scan)
        return (page, JobCount(jobs: scan.matches, isExact: scan.position == nil))
    }

    private func payloadSpellings(of text: String) async throws -> [String] {
        if text.isEmpty { return [] }
        return try await pool.execute(SQL.searchCasings(text: text)).flatMap(JSONSpellings.of)
    }

    private func chooseSource(_ plan: SearchPlan) async throws -> SearchSource {
        for lookup in plan.lookups {
            if let jobs = try await searching(plan.query(for: lookup)) { return .listed(jobs) }
        }
        guard let range = plan.subjects else { return plan.source(subjects: []) }
        let query = SQL.searchSubjects(first: range.first, last: range.last, atMost: SearchPlan.subjectsMax + 1)
        return plan.source(subjects: try await searching(query))
    }

    /// Other jobs can lie between those of a run. This moves the scan straight to the run's next job.
    private func skipGap(in run: String, _ scan: inout SearchScan) async throws {
        guard let position = scan.position else { return }
        let time = PostgresTimestamp(microsecondsSinceUnixEpoch: position.time)
        let next = try await searching(SQL.searchNextOfRun(oldestFirst: scan.request.oldestFirst, run: run, time: time))
        scan.skip(to: next?.microsecondsSinceUnixEpoch)
    }

    private func searching<Answer>(_ query: PostgresQuery<Answer>) async throws -> Answer {
        try await pool.execute(query.after(SQL.searchSettings()))
    }
}

extension SearchPlan {
    fileprivate func query(for lookup: JobLookup) -> PostgresQuery<JobKeys?> {
        SQL.searchLookup(
            isWholeKey: filter.isWholeKey == true, keyStarts: keyStarts, jobs: filter.jobs ?? [],
            lookup: lookup.rawValue, run: filter.run,
            cause: filter.cause,
            firstSubject: subjects?.first, lastSubject: subjects?.last, type: filter.type, jobsMax: Self.listedJobsMax)
    }

    fileprivate func batch(
        of source: SearchSource, after position: SearchPosition, _ scan: SearchScan, spellings: [String],
        atMost limit: Int
    ) -> PostgresQuery<[SQL.SearchBatchRow]> {
        let access = filter.access
        let listed = source.listedJobs ?? JobKeys(subsystems: [], keys: [])
        let prefixedKey = keyStarts.last ?? ""
        let countsStates = scan.request.isCounting && filter.state.isEmpty
        return SQL.searchBatch(
            oldestFirst: scan.request.oldestFirst,
            afterTime: PostgresTimestamp(microsecondsSinceUnixEpoch: position.time),
            afterHash: position.hash, endTime: PostgresTimestamp(microsecondsSinceUnixEpoch: scan.endTime),
            size: scan.batchSize, source: source.name, subjects: source.subjectNames, subsystems: listed.subsystems,
            keys: listed.keys, key: filter.key, prefixedKey: prefixedKey, isWholeKey: filter.isWholeKey == true,
            type: filter.type, run: filter.run,
            jobs: filter.jobs, worker: filter.worker, subject: filter.subject, isExact: filter.isExact, states: states,
            wait: wait ?? "", seesAll: access.seesAll, error: filter.error, spellings: spellings,
            onlyDiscarded: onlyDiscarded, cause: filter.cause, concealed: access.concealed, readable: access.readable,
            user: access.user, internalTypes: access.internalTypes, hidden: access.hidden, countsStates: countsStates,
            atMost: limit)
    }
}

extension JobMatches {
    /// Adds the matches of one batch.
    fileprivate mutating func add(_ rows: [SQL.SearchBatchRow]) {
        if let batch = rows.first {
            for (state, count) in zip(batch.states, batch.counts) { states[state, default: 0] += Int(count) }
        }
        for row in rows {
            guard let created = row.createdAt, let subsystem = row.subsystem, let key = row.key, let type = row.type,
                let state = row.state, let attempt = row.attempt
            else { continue }
            next = SearchPosition(created, row.hash)?.cursor
            jobs.append(
                Job(
                    identity: JobIdentity(subsystem: subsystem, key: key), type: type, state: state, attempt: attempt,
                    subject: row.subject, createdAt: created.iso8601))
        }
    }

    /// Notes how far the search has come.
    fileprivate mutating func end(with scan: SearchScan) {
        countedTo = scan.position.map { PostgresTimestamp(microsecondsSinceUnixEpoch: $0.time).iso8601 }
        // If there are more matches than fit, the next page must begin right after this page's last job.
        if scan.matches > jobs.count { return }
        next = scan.position?.cursor
        if jobs.count < scan.request.atMost { searchedTo = countedTo }
    }
}

extension SearchPosition {
    fileprivate init?(_ time: PostgresTimestamp?, _ hash: Int64?) {
        guard let time, let hash else { return nil }
        self.init(time: time.microsecondsSinceUnixEpoch, hash: hash)
    }
}
