import FleetModel
import PostgresClient

/// What the ledger knows about the jobs of one run. Jobs that are still in the broker are not known. See docs/how-to/runs.md.
package struct RunSummary: Sendable, Equatable {
    package enum State: String, Sendable, CaseIterable {
        /// A job has not ended, and needs no operator.
        case running
        /// The run was cancelled, and a job has not ended yet.
        case cancelling
        /// Nothing goes on without an operator, and a job is discarded, indeterminate or blocked.
        case failed
        /// Every job has ended, and the run or one of its jobs was cancelled.
        case cancelled
        case succeeded
        /// The counted jobs have ended, and there are more. Or retention is deleting the run.
        case unknown
    }

    package let name: String
    /// The number of jobs in each state that occurs: a ``JobState``, one of ``JobFilter/waits``,
    /// `skipped` (it runs only on failure, and nothing failed), or `caught` (it has failed, and its caller has gone on).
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
    package var endedJobs: Int { count("succeeded", "skipped", "caught", "discarded", "indeterminate", "cancelled") }
    /// When its last job ended. Nil while one has not.
    package var finishedAt: String? { isCut || endedJobs < jobs ? nil : lastEndAt }

    package var state: State {
        if endedJobs + count("blocked") < jobs { return cancellation == nil ? .running : .cancelling }
        if isCut || isOutlived { return .unknown }
        if cancellation != nil, endedJobs == jobs { return .cancelled }
        if count("discarded", "indeterminate", "blocked") > 0 { return .failed }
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
    /// The jobs that it waits for, or has waited for.
    package var after: [JobIdentity] = []
}

package struct RunDetails: Sendable {
    package let summary: RunSummary
    /// The oldest first. Of a run with more than ``jobsMax``, the jobs in the middle are left out.
    package let jobs: [RunJob]
    /// False if jobs or dependencies are left out.
    package let isWhole: Bool
    /// The first ``failuresMax`` of the counted jobs that are discarded or indeterminate.
    package let failures: [RunJob]

    package static let jobsMax = 12_000
    static let dependenciesMax = 30_000
    package static let failuresMax = 20
    package static let countedMax = 100_000
}

package struct RunCancelAnswer: Decodable, Sendable, Equatable {
    /// Whether the ledger has a job of the run. If not, the request is noted, and applies to jobs that arrive.
    package let isKnown: Bool
    /// Jobs that have ended now; running jobs, which their workers cancel; and clean-up jobs that are left to run.
    package let cancelled, requested, spared: Int
    /// False if the leader cancels the rest, because the run is large or some jobs were locked.
    package let isComplete: Bool
}

package struct RunRetryAnswer: Sendable, Equatable {
    package enum Outcome: String, Sendable {
        /// The request to cancel is lifted, if there was one. ``RunRetryAnswer/retried`` can be 0.
        case retried
        /// The ledger has no job of the run, and no request to cancel it.
        case unknown
        /// Nothing was changed: a job that was asked to stop, or a clean-up job, still runs. Try again when it has ended.
        case busy
    }

    package let outcome: Outcome
    /// Jobs that run again.
    package let retried: Int
    /// Whether a request to cancel the run was lifted.
    package let wasCancelled: Bool
    /// For ``Outcome/busy``: one such job.
    package let busyJob: JobIdentity?
}

/// A cursor that no earlier page has returned.
package struct InvalidCursor: Error, CustomStringConvertible {
    package var description: String { "the cursor is not valid; use the one that the previous page returned" }
}

/// A place in an index: `MICROSECONDS/NAME`, or empty for its start.
struct IndexCursor {
    let microseconds: Int64?
    let name: String

    /// A time after all jobs. PostgreSQL converts times up to it exactly.
    static let microsecondsMax: Int64 = 1 << 53

    init(_ text: String) throws(InvalidCursor) {
        let digits = text.utf8.prefix { $0 != UInt8(ascii: "/") }
        microseconds = Int64(String(decoding: digits, as: UTF8.self))
        name = String(decoding: text.utf8.dropFirst(digits.count + 1), as: UTF8.self)
        guard text.isEmpty || (0...Self.microsecondsMax).contains(microseconds ?? -1), !text.utf8.contains(0) else {
            throw InvalidCursor()
        }
    }
}

extension RunJob {
    /// A run has thousands of rows, so we read the columns of `SQL.runJobs` by their position, and do not search for their names.
    fileprivate init(_ row: PostgresRow) throws {
        let parent = try row.get(6, as: String?.self).flatMap { JobIdentity($0) }
        try self.init(
            identity: row.identity(), type: row.get(2), state: row.get(3), isCleanup: row.get(4),
            steps: row.get(7), errors: row.get(8), created: row.get(9),
            started: row.get(10), finished: row.get(11), errorCode: row.get(12),
            errorMessage: row.get(13),
            parent: parent, isCalled: row.get(5))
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
            let values: [PostgresValue] = [.text(prefix), .text(try IndexCursor(cursor ?? "").name), .limit(limit + 1)]
            for row in try await pool.execute(SQL.runsByName, values) {
                let name: String = try row.get(0)
                found.append((name, "0/\(name)"))
            }
            next = nil
        }
        let end = ContinuousClock.now + time
        while let text = next, found.count <= limit {
            let place = try IndexCursor(text)
            let values: [PostgresValue] = [
                .text(prefix), .int64(place.microseconds ?? IndexCursor.microsecondsMax), .text(place.name),
                .int64(Int64(Self.runJobsPerStep)),
            ]
            next = nil
            for row in try await pool.execute(SQL.runsByStart, values) {
                let name: String = try row.get("run")
                let cursor = "\(try row.get("microseconds", as: Int64.self))/\(name)"
                if try row.get("matches", as: Bool.self) { found.append((name, cursor)) }
                if try row.get("has_more", as: Bool.self) { next = cursor }
            }
            if ContinuousClock.now >= end { break }
        }
        return RunList(
            runs: try await summaries(of: found.prefix(limit).map(\.name), countedMax: RunList.countedMax),
            next: found.count > limit ? found[limit - 1].cursor : next)
    }

    /// Leaves out the runs that the ledger does not know.
    private func summaries(of names: [String], countedMax: Int) async throws -> [RunSummary] {
        var rows: [ExactText: [PostgresRow]] = [:]
        for row in try await pool.execute(SQL.runSummaries, [.textArray(names), .limit(countedMax)]) {
            rows[ExactText(try row.get("run", as: String.self)), default: []].append(row)
        }
        return try names.compactMap { name -> RunSummary? in
            guard let states = rows[ExactText(name)], let first = states.first else { return nil }
            var (counts, ends): ([String: Int], [String]) = ([:], [])
            for row in states {
                guard let state = try row.get("state", as: String?.self) else { continue }
                counts[state] = try row.get("jobs", as: Int.self)
                if let end = try row.get("finished_at", as: PostgresTimestamp?.self) { ends.append(end.iso8601) }
            }
            let cancellation = try first.get("requested_at", as: PostgresTimestamp?.self).map {
                try RunCancellation(
                    requestedAt: $0.iso8601, reason: first.get("reason"), includesCleanup: first.get("includes_cleanup")
                )
            }
            if counts.isEmpty, cancellation == nil { return nil }
            return try RunSummary(
                name: name, counts: counts, isCut: first.get("is_cut"),
                startedAt: first.get("started_at"), lastEndAt: ends.max(), cancellation: cancellation,
                isOutlived: states.allSatisfy { try $0.get("is_outlived", as: Bool?.self) == true })
        }
    }

    /// - Returns: nil if the ledger has no job of the run, and no request to cancel it.
    package func run(named name: String, jobsMax: Int = RunDetails.jobsMax, countedMax: Int = RunDetails.countedMax)
        async throws -> RunDetails?
    {
        guard Job.flaw(inRun: name) == nil, let summary = try await summaries(of: [name], countedMax: countedMax).first
        else { return nil }
        func read(oldest: Int, newest: Int, onlyFailures: Bool = false) async throws -> [RunJob] {
            let values: [PostgresValue] = [
                .text(name), .limit(oldest), .limit(newest), .limit(onlyFailures ? countedMax : newest),
                .bool(onlyFailures),
            ]
            return try await pool.execute(SQL.runJobs, values).map { try RunJob($0) }
        }
        // A huge fan-out must hide neither the jobs before it nor those after it.
        let newest = summary.jobs > jobsMax ? jobsMax / 2 : 0
        var jobs = try await read(oldest: jobsMax - newest, newest: newest)
        let limits: [PostgresValue] = [.limit(jobsMax), .limit(RunDetails.dependenciesMax)]
        let dependencies = try await call("gaia.upstream_jobs", jobs.map(\.identity).values + limits)
        for row in dependencies {
            let position: Int = try row.get(2)
            jobs[position].after.append(try row.identity())
        }
        var failures: [RunJob] = []
        if summary.counts["discarded"] ?? summary.counts["indeterminate"] != nil {
            failures = try await read(oldest: 0, newest: RunDetails.failuresMax, onlyFailures: true)
        }
        let isWhole = newest == 0 && dependencies.count < RunDetails.dependenciesMax
        return RunDetails(summary: summary, jobs: jobs, isWhole: isWhole, failures: failures)
    }

    /// Check the name with `Job.flaw(inRun:)` first.
    package func cancelRun(_ name: String, reason: String, includesCleanup: Bool = false) async throws
        -> RunCancelAnswer
    {
        try await call("gaia.cancel_run", [.text(name), .text(reason), .bool(includesCleanup)])
            .records(RunCancelAnswer.self)[0]
    }

    /// Cancels some stored jobs of one cancelled run.
    ///
    /// - Returns: false if no run was due for that.
    @discardableResult
    package func sweepCancelledRun(term: Int64) async throws -> Bool {
        try await !pool.execute(SQL.sweepRun, [.int64(term)]).isEmpty
    }

    /// A job that must end before the run can be retried.
    package func busyJob(ofRun name: String) async throws -> String? {
        try await call("gaia.busy_job", [.text(name)]).single().get(0, as: String?.self)
    }

    /// - Parameter jobs: those that have ended and run again, as `SUBSYSTEM/KEY`.
    package func retryRun(_ name: String, repeating jobs: [String] = []) async throws -> RunRetryAnswer {
        let row = try await call("gaia.retry_run", [.text(name), .textArray(jobs)]).single()
        let outcome = try RunRetryAnswer.Outcome(stored: row.get("outcome"))
        return try RunRetryAnswer(
            outcome: outcome, retried: row.get("retried"), wasCancelled: row.get("was_cancelled"),
            busyJob: row.get("busy_job", as: String?.self).flatMap { JobIdentity($0) })
    }
}
