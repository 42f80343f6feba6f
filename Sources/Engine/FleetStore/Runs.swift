import FleetModel
import PostgresClient

/// What the ledger knows about the jobs of one run. Jobs that are still in the broker are not known. See docs/runs.md.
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
        /// The counted jobs have ended, and there are more.
        case unknown
    }

    package let name: String
    /// The number of jobs in each state that occurs: a ``JobState``, `waiting` or `blocked` (for other jobs), `sleeping` (in a step),
    /// or `skipped` (it runs only on failure, and nothing failed).
    package let counts: [String: Int]
    /// Whether the run has more jobs than were counted. The newest are counted.
    package let isCut: Bool
    /// When its first job was stored. Nil if the ledger has only a request to cancel it. All times are ISO 8601.
    package let startedAt: String?
    let lastEndAt: String?
    package let cancellation: RunCancellation?

    /// The keys of ``counts``, in the order of a job's life.
    package static let jobStates = [
        "waiting", "blocked", "scheduled", "queued", "running", "sleeping", "retrying", "succeeded", "skipped",
        "discarded", "indeterminate", "cancelled",
    ]

    package var jobs: Int { counts.values.reduce(0, +) }
    package var endedJobs: Int { count("succeeded", "skipped", "discarded", "indeterminate", "cancelled") }
    /// When its last job ended. Nil while one has not.
    package var finishedAt: String? { isCut || endedJobs < jobs ? nil : lastEndAt }

    package var state: State {
        if endedJobs + count("blocked") < jobs { return cancellation == nil ? .running : .cancelling }
        if isCut { return .unknown }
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
    /// One of ``RunSummary/jobStates``.
    package let state: String
    package let attempt: Int
    package let isCleanup: Bool
    package let createdAt: String
    package let finishedAt: String?
    /// The last error, unless the job has succeeded or was run again since.
    package let errorCode, errorMessage: String?
    /// The job that enqueued or called it. It can belong to another run.
    package let parent: JobIdentity?
    /// Whether a step has called it.
    package let isCalled: Bool
    /// The first ``afterMax`` jobs that it waits for, or has waited for.
    package let after: [JobIdentity]
    package let hasMoreAfter: Bool

    package static let afterMax = 50
}

package struct RunDetails: Sendable {
    package let summary: RunSummary
    /// A page of its jobs, the oldest first.
    package let jobs: [RunJob]
    /// The cursor of the next page of jobs.
    package let next: String?
    /// The first ``failuresMax`` of the counted jobs that are discarded or indeterminate.
    package let failures: [RunJob]

    package static let jobsMax = 1_000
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
    /// Jobs that run again; jobs that need `gaia job resolve`; and erased or replaced jobs, which stay as they are.
    package let retried, indeterminate, leftOut: Int
    /// Whether a request to cancel the run was lifted.
    package let wasCancelled: Bool
    /// For ``Outcome/busy``: one such job.
    package let busyJob: JobIdentity?
}

/// A cursor that no earlier page has returned.
package struct InvalidRunCursor: Error, CustomStringConvertible {
    package var description: String { "the cursor is not valid; use the one that the previous page returned" }
}

extension FleetStore {
    /// A page of the runs that have jobs in the ledger.
    ///
    /// - Throws: ``InvalidRunCursor``.
    package func runs(
        prefix: String = "", order: RunList.Order = .newest, after cursor: String? = nil, atMost limit: Int = 50
    ) async throws -> RunList {
        RunList()
    }

    /// - Returns: nil if the ledger has no job of the run, and no request to cancel it.
    /// - Throws: ``InvalidRunCursor``.
    package func run(
        named name: String, after cursor: String? = nil, jobsMax: Int = RunDetails.jobsMax,
        countedMax: Int = RunDetails.countedMax
    ) async throws -> RunDetails? {
        nil
    }

    /// Check the name with `Job.flaw(inRun:)` first.
    package func cancelRun(_ name: String, reason: String, includesCleanup: Bool = false) async throws
        -> RunCancelAnswer
    {
        RunCancelAnswer(isKnown: false, cancelled: 0, requested: 0, spared: 0, isComplete: true)
    }

    package func retryRun(_ name: String) async throws -> RunRetryAnswer {
        RunRetryAnswer(outcome: .unknown, retried: 0, indeterminate: 0, leftOut: 0, wasCancelled: false, busyJob: nil)
    }
}
