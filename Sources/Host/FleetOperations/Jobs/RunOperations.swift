import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import WorkflowsCapability

// A run can hold jobs of any type and subject, and whoever can enqueue can add one. So having a job in a run gives no right to it:
// these operations need grants that cover all jobs.

/// Each request can read or change thousands of jobs.
let runRequests = Share("requests for runs", total: 32, perPrincipal: 4)

/// A ``RunSummary`` for commands and clients.
package struct RunView: Codable, Sendable {
    package struct Cancellation: Codable, Sendable {
        package let at, reason: String
        /// Whether clean-up jobs are cancelled too.
        package let all: Bool
    }

    package let name, state: String
    package let jobs, ended: Int
    package let counts: [String: Int]
    /// Whether the run has more jobs than were counted.
    package let isCut: Bool
    package let startedAt, finishedAt: String?
    package let cancellation: Cancellation?

    init(_ run: RunSummary) {
        (name, state, jobs, ended, counts) = (run.name, run.state.rawValue, run.jobs, run.endedJobs, run.counts)
        (isCut, startedAt, finishedAt) = (run.isCut, run.startedAt, run.finishedAt)
        cancellation = run.cancellation.map {
            Cancellation(at: $0.requestedAt, reason: $0.reason, all: $0.includesCleanup)
        }
    }

    /// ``counts`` in the order of a progress bar: the jobs that have ended come first.
    package var parts: [(state: String, count: Int)] {
        let first = [
            "succeeded", "skipped", "caught", "discarded", "dead-lettered", "indeterminate", "cancelled", "running",
            "retrying",
        ]
        return (first + counts.keys.filter { !first.contains($0) }.sorted()).compactMap { state in
            counts[state].map { (state, $0) }
        }
    }

    package var progress: String {
        "\(Format.count(ended)) of \(isCut ? "the newest " : "")\(Format.jobs(jobs)) ended"
    }
}

package struct ListRuns: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let runs: [RunView]
        /// The value of `after` for the next page. Nil at the end.
        package let next: String?
    }

    package static let endpoint = Endpoint(
        .get, "/v1/runs", needs: .grant(.view), .runs, "List the runs, the newest first.",
        members: ["prefix": .text("The start of the name."), "after": .text("The `next` of the previous page.")],
        notes: ["runs": .array(of: .runSummary)],
        statuses: [200: "A page. It can be short or empty, and still have `next`."], share: runRequests)
    let prefix: String?
    package var after: String?

    package init(prefix: String?, after: String? = nil) { (self.prefix, self.after) = (prefix, after) }

    package func run(in context: OperationContext) async throws -> Answer {
        guard ![prefix, after].contains(where: { $0?.utf8.contains(0) == true }) else {
            throw Problem.badRequest("a filter cannot contain a NUL character")
        }
        let list = try await context.paging(after: after) {
            try await context.store.runs(prefix: prefix ?? "", after: after)
        }
        return Answer(runs: list.runs.map(RunView.init), next: list.next)
    }
}

package struct ShowRun: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let run: RunView
        /// The first ``RunDetails/failuresMax``.
        package let failures: [FailedJob]
        package let tree: [JobTree.Line]
        /// For pages, which draw the jobs themselves.
        package var details: RunDetails?

        enum CodingKeys: CodingKey { case run, failures, tree }

        /// The discarded, dead-lettered and indeterminate jobs that are not among ``failures``.
        package var furtherFailures: Int {
            let counts: [Int] = ["discarded", "dead-lettered", "indeterminate"].map { run.counts[$0] ?? 0 }
            return max(0, counts.reduce(0, +) - failures.count)
        }
    }

    package struct FailedJob: Codable, Sendable {
        /// `SUBSYSTEM/KEY`
        package let job: String
        package let type, state: String
        /// The message is nil if the caller cannot read the jobs of the type.
        package let code, message: String?
        package let remedy: String
    }

    package static let endpoint = Endpoint(
        .get, "/v1/runs/{name}", needs: .grant(.view), .runs,
        "Show the progress of a run, its first failures and the tree of its jobs.",
        members: ["name": .runName],
        notes: [
            "run": .runSummary, "failures.message": "Missing for private types that you cannot read.",
            "tree": "Its lines. One without `job` stands for `count` jobs.",
        ], statuses: [200: "What `gaia run show --json` prints."], errors: [404], share: runRequests)
    /// A page must answer within 300 ms. It takes about 35 µs to read and draw a job, and 4 ms to find the remedy for a failure.
    private static let pageMax = (counted: 30_000, jobs: 5_000, failures: 5)
    let name: String
    /// A page has buttons instead of commands, draws no tree, and reads fewer jobs. The endpoint has no such member.
    package var isForPage: Bool?

    package init(_ name: String) { self.name = name }

    package func check(in _: OperationContext) throws { try checkRun(name) }

    package func run(in context: OperationContext) async throws -> Answer {
        let isPage = isForPage == true
        let (counted, jobsMax, failuresMax): (Int, Int, Int) =
            isPage ? Self.pageMax : (RunDetails.countedMax, RunDetails.jobsMax, RunDetails.failuresMax)
        guard let details = try await context.store.run(named: name, jobsMax: jobsMax, countedMax: counted) else {
            throw unknownRun(name)
        }
        var advice = RetryAdvice(store: context.store, namesCommands: !isPage)
        if !details.failures.isEmpty { advice.run = (name, try await context.store.busyJob(ofRun: name)) }
        var failures: [FailedJob] = []
        for job in details.failures.prefix(failuresMax) {
            var remedy = Self.remedy(forLetter: job, namesCommands: !isPage)
            if !job.isDeadLetter { remedy = try await advice.text(for: job.identity) }
            failures.append(
                FailedJob(
                    job: job.identity.description, type: job.type, state: job.state, code: job.errorCode,
                    message: context.access.shown(job.errorMessage, of: job.type), remedy: remedy))
        }
        let tree = isPage ? [] : RunTree(details.jobs, total: details.summary.jobs).lines
        return Answer(run: RunView(details.summary), failures: failures, tree: tree, details: details)
    }

    private static func remedy(forLetter job: RunJob, namesCommands: Bool) -> String {
        guard job.state == "dead-lettered" else { return "Its message was dropped. To run it, send the job again." }
        guard namesCommands else { return "Its message is a dead letter. You can retry or drop it under Failures." }
        return "its message is a dead letter; see why: \(shell: "gaia dead show \(job.identity)")"
    }
}

package struct CancelRun: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let name: String
        /// False if the ledger has no job of the run yet.
        package let known: Bool
        /// Jobs that have ended now; running jobs that were told to stop; and clean-up jobs that are left to run.
        package let cancelled, requested, spared: Int
        /// False if the leader cancels further jobs.
        package let complete: Bool

        package var text: String {
            guard known else {
                return "The ledger has no job of this run. Jobs that arrive are cancelled, until you retry the run."
            }
            var parts = ["Cancelled \(Format.jobs(cancelled))."]
            if requested > 0 { parts.append("Told the workers of \(Format.jobs(requested)) to stop.") }
            if !complete { parts.append("The dispatcher cancels the rest.") }
            if spared > 0 { parts.append("Left \(Format.jobs(spared)) to clean up.") }
            return (parts + ["Jobs that arrive later are cancelled too."]).joined(separator: " ")
        }
    }

    private static let everyJob = Grant("cancel", "*")
    package static let endpoint = Endpoint(
        .post, "/v1/runs/{name}/cancel", needs: .grant(everyJob), .runs,
        "Cancel the jobs of a run. It also reaches jobs that are still in a queue or are added later. A user's JWT cannot do this.",
        members: [
            "name": .runName,
            "reason": .reason, "all": "Whether to cancel clean-up jobs too.",
        ],
        notes: [
            "known": "False if the ledger has no job of the run yet.", "cancelled": "Jobs that have ended now.",
            "requested": "Running jobs that were told to stop.", "spared": "Clean-up jobs that are left to run.",
            "complete": "False if the dispatcher cancels further jobs.",
        ], share: runRequests)
    let name: String
    let reason: String?
    let all: Bool?

    /// - Parameter all: whether to cancel clean-up jobs too.
    package init(_ name: String, reason: String, all: Bool) { (self.name, self.reason, self.all) = (name, reason, all) }

    package var change: Change { Change("cancel run", on: name) { ($0.targetKind, $0.isCancellation) = (.run, true) } }

    package func check(in context: OperationContext) throws {
        try context.require(Self.everyJob)
        if context.user != nil {
            throw Problem(
                .forbidden, code: "not_for_users",
                "a run can have the jobs of several users; cancel your jobs one by one")
        }
        try checkRun(name)
        try checkReason(reason)
        if let caller = context.caller { try context.unfinished?.requireRoom(for: caller, toCancel: true) }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let answer = try await context.store.cancelRun(
            name, reason: reason ?? "cancelled over HTTP", includesCleanup: all ?? false)
        if !answer.isKnown, let caller = context.caller { context.unfinished?.add(cancelledRun: name, for: caller) }
        return Answer(
            name: name, known: answer.isKnown, cancelled: answer.cancelled, requested: answer.requested,
            spared: answer.spared, complete: answer.isComplete)
    }

    package func outcome(of answer: Answer) -> String? { answer.text }
}

func checkRun(_ name: String) throws {
    if let flaw = Job.flaw(inRun: name) { throw Problem.badRequest(flaw) }
}

func unknownRun(_ name: String) -> Problem {
    Problem(
        .notFound,
        "the ledger has no run '\(name)'; its jobs may still be in a queue, or retention has deleted them: gaia run list"
    )
}

extension JSONSchema {
    static let runName = JSONSchema.string(
        "The name of the run, percent-encoded: write a `/` as `%2F`.", length: 1...200)
    static let runSummary = JSONSchema.of(
        RunView.self,
        [
            "state": .choice(["running", "cancelling", "failed", "cancelled", "succeeded", "unknown"]),
            "counts": "Jobs by state.", "is_cut": "Whether the run has more jobs than were counted.",
        ]
    ).named("RunSummary")
}
