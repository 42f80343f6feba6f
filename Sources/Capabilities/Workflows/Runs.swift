import FleetModel
import FleetStore
import PostgresClient

/// What the ledger knows about the jobs of one run. Jobs that are still in the broker are not known. See docs/how-to/runs.md.
package struct RunSummary: Sendable, Equatable {
    package enum State: String, Sendable, CaseIterable {
        /// A job has not ended, and needs no operator.
        case running
        /// The run was cancelled, and a job has not ended yet.
        case cancelling
        /// Nothing goes on without an operator, and a job is discarded, indeterminate, blocked or a dead letter.
        case failed
        /// Every job has ended, and the run or one of its jobs was cancelled.
        case cancelled
        case succeeded
        /// The counted jobs have ended, and there are more. Or retention is deleting the run.
        case unknown
    }

    package let name: String
    /// The number of jobs in each state that occurs: a ``JobState``, one of `JobFilter.waits`,
    /// `dead-lettered` (its message is in `gaia.dead`), `skipped` (it runs only on failure, and nothing failed),
    /// or `caught` (it has failed, and its caller has gone on).
    package let counts: [String: Int]
    /// Whether the run has more jobs than were counted. The newest are counted.
    package let isCut: Bool
    /// When its first job was stored. Nil if the ledger has only a request to cancel it. All times are ISO 8601.
    package let startedAt: String?
    let lastEndAt: String?
    package let cancellation: RunCancellation?
    /// Whether retention is deleting its jobs, so that the rest does not tell how it has ended.
    var isOutlived = false

    package var jobs: Int { counts.values.reduce(0, +) }
    package var endedJobs: Int {
        count("succeeded", "skipped", "caught", "discarded", "dead-lettered", "indeterminate", "cancelled")
    }
    /// When its last job ended. Nil while one has not.
    package var finishedAt: String? { isCut || endedJobs < jobs ? nil : lastEndAt }

    package var state: State {
        if endedJobs + count("blocked") < jobs { return cancellation == nil ? .running : .cancelling }
        if isCut || isOutlived { return .unknown }
        if cancellation != nil, endedJobs == jobs { return .cancelled }
        if count("discarded", "dead-lettered", "indeterminate", "blocked") > 0 { return .failed }
        return count("cancelled") > 0 ? .cancelled : .succeeded
    }

    private func count(_ states: String...) -> Int { states.reduce(0) { $0 + counts[$1, default: 0] } }
}

package struct RunCancellation: Sendable, Equatable {
    package let requestedAt: String
    package let reason: String
    package let includesCleanup: Bool
}

package struct RunList: Sendable {
    package enum Order: String, Sendable, CaseIterable { case newest, name }

    package var runs: [RunSummary] = []
    /// The cursor of the next page. Nil at the end. A page can be short, or empty, and still have one.
    package var next: String?

    package static let runsMax = 200
    /// The most jobs that are counted for each run.
    package static let countedMax = 2_000
}

package struct RunJob: Sendable, Equatable {
    package let identity: JobIdentity
    package let type: String
    /// One of the keys of ``RunSummary/counts``.
    package let state: String
    package let isCleanup: Bool
    /// How many steps and errors it has.
    package let steps, errors: Int
    /// When it was stored, was first claimed, and ended: seconds since 1970.
    package let created: Double
    package let started, finished: Double?
    /// The last error, unless the job has succeeded or was run again since. The message is cut to 500 characters.
    package let errorCode, errorMessage: String?
    /// The job that enqueued or called it. It can belong to another run.
    package let parent: JobIdentity?
    /// Whether a step has called it.
    package let isCalled: Bool
    /// Whether the ledger has no row for it, because its message was dead-lettered.
    package var isDeadLetter = false
    /// The jobs that it waits for, or has waited for.
    package var after: [JobIdentity] = []
}

package struct RunDetails: Sendable {
    package let summary: RunSummary
    /// The oldest first. Of a run with more than ``jobsMax``, the jobs in the middle are left out.
    package let jobs: [RunJob]
    /// False if jobs or dependencies are left out.
    package let isWhole: Bool
    /// The first ``failuresMax`` of the counted jobs that are discarded, indeterminate or dead letters.
    package let failures: [RunJob]

    package static let jobsMax = 12_000
    static let dependenciesMax = 30_000
    static let deadLettersMax = 1_000
    package static let failuresMax = 20
    package static let countedMax = 100_000
}

package struct RunCancelAnswer: Sendable, Equatable {
    /// Whether the ledger has a job of the run. If not, the request is noted, and applies to jobs that arrive.
    package let isKnown: Bool
    /// Jobs that have ended now; running jobs, which their workers cancel; and clean-up jobs that are left to run.
    package let cancelled, requested, spared: Int
    /// False if the leader cancels the rest, because the run is large or some jobs were locked.
    package let isComplete: Bool
}

extension RunJob {
    fileprivate init(_ row: SQL.RunJobsRow) {
        self.init(
            identity: JobIdentity(subsystem: row.subsystem, key: row.key), type: row.type, state: row.state,
            isCleanup: row.isCleanup, steps: row.steps, errors: row.errors, created: row.created, started: row.started,
            finished: row.finished,
            errorCode: row.errorCode, errorMessage: row.errorMessage,
            parent: row.parent.flatMap { JobIdentity($0) }, isCalled: row.isCalled)
    }

    fileprivate init(letter row: SQL.RunDeadLettersRow) {
        self.init(
            identity: JobIdentity(subsystem: row.subsystem, key: row.key), type: row.type ?? row.subsystem,
            state: row.state, isCleanup: false, steps: 0, errors: 0, created: row.at, started: nil, finished: row.at,
            errorCode: row.reason, errorMessage: nil, parent: nil, isCalled: false, isDeadLetter: true)
    }
}

extension FleetStore {
    private static let runJobsPerStep = 1_000

    /// A page of the runs that have jobs in the ledger.
    ///
    /// The search for the newest runs reads jobs in batches, and stops after about `time`. Long runs can need many batches.
    ///
    /// - Throws: ``InvalidCursor``.
    package func runs(
        prefix: String = "", order: RunList.Order = .newest, after cursor: String? = nil, atMost limit: Int = 50,
        within time: Duration = .milliseconds(120)
    ) async throws -> RunList {
        if prefix.utf8.contains(0) { return RunList() }
        let limit = min(max(limit, 1), RunList.runsMax)
        var found: [(name: String, cursor: String)] = []
        var next: String? = cursor ?? ""
        if order == .name {
            let page = SQL.runsByName(prefix: prefix, after: try IndexCursor(cursor ?? "").name, limit: limit + 1)
            found = try await pool.execute(page).map { ($0, "0/\($0)") }
            next = nil
        }
        let end = ContinuousClock.now + time
        while let text = next, found.count <= limit {
            let place = try IndexCursor(text)
            let page = SQL.runsByStart(
                jobsMax: Self.runJobsPerStep, cursorMicroseconds: place.microseconds ?? IndexCursor.microsecondsMax,
                cursorRun: place.name, prefix: prefix)
            next = nil
            for row in try await pool.execute(page) {
                let cursor = "\(row.microseconds)/\(row.run)"
                if row.matches { found.append((row.run, cursor)) }
                if row.hasMore { next = cursor }
            }
            if ContinuousClock.now >= end { break }
        }
        return RunList(
            runs: try await summaries(of: found.prefix(limit).map(\.name), countedMax: RunList.countedMax),
            next: found.count > limit ? found[limit - 1].cursor : next)
    }

    /// Leaves out the runs that the ledger does not know.
    private func summaries(of names: [String], countedMax: Int) async throws -> [RunSummary] {
        let all = try await pool.execute(SQL.runSummaries(countedMax: countedMax, runs: names))
        let rows = Dictionary(grouping: all) { ExactText($0.run) }
        return names.compactMap { name -> RunSummary? in
            guard let states = rows[ExactText(name)], let first = states.first else { return nil }
            var counts: [String: Int] = [:]
            for row in states {
                if let state = row.state, let jobs = row.jobs { counts[state] = Int(jobs) }
            }
            let cancellation = first.requestedAt.map {
                RunCancellation(
                    requestedAt: $0.iso8601, reason: first.reason ?? "", includesCleanup: first.includesCleanup == true)
            }
            if counts.isEmpty, cancellation == nil { return nil }
            return RunSummary(
                name: name, counts: counts, isCut: first.isCut, startedAt: first.startedAt?.iso8601,
                lastEndAt: states.compactMap(\.finishedAt).max()?.iso8601, cancellation: cancellation,
                isOutlived: states.allSatisfy { $0.isOutlived == true })
        }
    }

    /// - Returns: nil if the ledger has no job of the run, and no request to cancel it.
    package func run(named name: String, jobsMax: Int = RunDetails.jobsMax, countedMax: Int = RunDetails.countedMax)
        async throws -> RunDetails?
    {
        guard Job.flaw(inRun: name) == nil, let summary = try await summaries(of: [name], countedMax: countedMax).first
        else { return nil }
        func read(oldest: Int, newest: Int, onlyFailures: Bool = false) async throws -> [RunJob] {
            let jobs = SQL.runJobs(
                run: name, oldest: oldest, searched: onlyFailures ? countedMax : newest, onlyFailures: onlyFailures,
                newest: newest)
            return try await pool.execute(jobs).map(RunJob.init)
        }
        // A huge fan-out must hide neither the jobs before it nor those after it.
        let newest = summary.jobs > jobsMax ? jobsMax / 2 : 0
        var jobs = try await read(oldest: jobsMax - newest, newest: newest)
        let dependencies = try await pool.execute(
            SQL.runUpstreams(
                subsystems: jobs.map(\.identity.subsystem), keys: jobs.map(\.identity.key), eachMax: Int64(jobsMax),
                rowsMax: Int64(RunDetails.dependenciesMax)))
        for row in dependencies {
            jobs[Int(row.place)].after.append(JobIdentity(subsystem: row.subsystem, key: row.key))
        }
        var failures: [RunJob] = []
        if summary.counts["discarded"] ?? summary.counts["indeterminate"] != nil {
            failures = try await read(oldest: 0, newest: RunDetails.failuresMax, onlyFailures: true)
        }
        let rows = try await pool.execute(SQL.runDeadLetters(run: name, atMost: RunDetails.deadLettersMax))
        let letters = rows.map { RunJob(letter: $0) }
        if !letters.isEmpty {
            // The dependents of a dead letter can be older or newer than it is.
            jobs = (jobs + letters).sorted { $0.created < $1.created }
            failures = Array((letters.filter { $0.state != "cancelled" } + failures).prefix(RunDetails.failuresMax))
        }
        let isWhole =
            letters.count < RunDetails.deadLettersMax && newest == 0 && dependencies.count < RunDetails.dependenciesMax
        return RunDetails(summary: summary, jobs: jobs, isWhole: isWhole, failures: failures)
    }

    /// Check the name with `Job.flaw(inRun:)` first.
    package func cancelRun(_ name: String, reason: String, includesCleanup: Bool = false) async throws
        -> RunCancelAnswer
    {
        try await pool.execute(SQL.runCancel(run: name, reason: reason, includesCleanup: includesCleanup))
    }

    /// Cancels some stored jobs of one cancelled run.
    ///
    /// - Returns: false if no run was due for that.
    @discardableResult
    package func sweepCancelledRun(term: Int64) async throws -> Bool {
        try await pool.execute(SQL.sweepRun(term: term)) > 0
    }
}
