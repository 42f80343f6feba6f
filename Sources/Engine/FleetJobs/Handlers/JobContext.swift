import Logging

/// The job that a handler runs, and what the fleet offers the handler: steps, a log, progress reports, locks and limits.
public struct JobContext: Sendable {
    /// The context of the current handler, also in its child tasks. Nil outside of handlers. Log lines use it to name their job.
    @TaskLocal public static var current: JobContext?

    /// The type of the job.
    public let type: JobType
    /// The idempotency key that the producer chose.
    public let key: String
    /// The number of this attempt, starting at 1.
    public let attempt: Int
    /// The fencing token, which rises with every claim of this job. Pass it to systems that can reject writes with an older
    /// token.
    public let token: Int64
    /// The user or group that the job is for, if the producer named one.
    public let subject: String?
    /// The name of the job's run, if it has one. The jobs that it enqueues or calls inherit it.
    public let run: String?
    /// The job's ``JobOptions/headers``. Whoever may send the job can choose them, like its payload.
    public let headers: [String: String]
    /// The job's parameters as JSON. A handler gets them decoded, so this is for middleware.
    public var payload: RawJSON { RawJSON(unchecked: payloadText) }
    private let payloadText: String
    /// The W3C trace context to pass on to services that the handler calls. If the worker sends traces, it names the worker's
    /// span; otherwise it is the producer's.
    public let traceparent: String?
    /// Used by ``withLock(_:within:isolation:_:)``.
    let locks: any JobLocks
    /// Rate and concurrency limits that the whole fleet shares.
    public var limits: any JobLimits { steps.map { AttemptLimits(limits: fleetLimits, steps: $0) } ?? fleetLimits }
    private let fleetLimits: any JobLimits
    /// Used by ``enqueue(_:after:before:always:onFailure:)`` and ``upstream(_:)``.
    let workflows: (any JobWorkflows)?
    /// Used by steps, sleeps, signals and calls.
    let steps: AttemptSteps?
    /// The middleware of the job's definition. It also runs around the jobs that the handler enqueues.
    var middleware: [any JobMiddleware] = []
    /// Used by ``logger``, and for the output of programs.
    package let withLog: AttemptLog.Access
    /// For names that turn up only while the job runs. Those in the payload were checked when the job was sent.
    package let senderCheck: SenderCheck
    /// Asks the ledger. It throws as ``confirmClaim()`` does.
    package let origin: @Sendable () async throws -> JobOrigin
    /// Who sent the job, as its message says. It tells the jobs of different senders apart, and gives no rights.
    package let sender: String?

    /// Returns why the sender of a job cannot use the name that a grant of this kind would cover. Nil if it can.
    package typealias SenderCheck = @Sendable (JobIdentity, _ kind: String, _ name: String) async throws -> String?

    private let report: @Sendable (JobProgress) -> Void
    private let confirm: @Sendable () async throws -> Void
    private let revisions: RawJSON?

    /// Pass this to services that accept an idempotency key. It is the same in all attempts. It is ``key``, until an operator changes
    /// the payload of a job that was refused or has never run. For a name that must never change, use ``key``.
    public var idempotencyKey: String { key + revisionSuffix("") }

    /// As `gaia.revision_suffix`. The empty name stands for the payload, and `/` for all other steps.
    func revisionSuffix(_ name: String) -> String {
        guard let revision = revisions?[name] ?? (name.isEmpty ? nil : revisions?["/"]) else { return "" }
        return "~\(revision.text)"
    }

    /// Reports progress. You can call this as often as you like: about once a second, the latest report is stored in the ledger
    /// and published as an event. The last one is stored when the attempt ends, also in a wait. It can be lost if the worker dies.
    ///
    /// While a handler replays its recorded steps, its reports are left out, because they would move the progress backwards.
    ///
    /// - Parameters:
    ///   - fraction: from 0 to 1; other values are clamped.
    ///   - note: a text for people, cut to 200 characters.
    public func progress(_ fraction: Double, _ note: String? = nil) {
        if steps?.isReplaying != true { report(JobProgress(fraction, note)) }
    }

    /// Writes to the job's log, which its page and `gaia job logs` show. Pass it to the libraries that the handler calls.
    ///
    /// ```swift
    /// context.logger.warning("a row has no date", metadata: ["row": "17"])
    /// ```
    ///
    /// That line is stored as `a row has no date row=17`. Logging never waits: new lines are stored about once a second, and before the
    /// outcome. They do not go to the worker's own log. The logger's level is `debug`; for another level, change a copy of it.
    ///
    /// An attempt keeps its first 200 and its last 300 lines, and 2,000 bytes of each. Everyone who can read the job's payload can
    /// read them.
    public var logger: Logger { Logger(label: type.name) { _ in JobLogHandler(withLog: withLog) } }

    /// Checks in the ledger that this attempt still owns the job. Call it right before an effect that cannot be fenced by
    /// ``token``, such as renaming a finished file.
    ///
    /// - Throws: ``ClaimLost`` if another worker owns the job, or if the ledger does not answer.
    public func confirmClaim() async throws { try await confirm() }

    /// Creates a context. Users test their handlers with a `JobRunner`, which does this.
    ///
    /// - Parameters:
    ///   - revisions: `gaia.job_revision.revisions`.
    ///   - locks: the source of locks. The default works without a fleet.
    ///   - limits: the source of limits. The default works without a fleet and limits nothing.
    ///   - workflows: enqueues jobs and reads upstream results. Without it, both throw.
    ///   - steps: records steps. Without it, they throw.
    ///   - senderCheck: the default is for a job that runs without a fleet, and so has no sender.
    ///   - confirm: called by ``confirmClaim()``.
    ///   - report: called by ``progress(_:_:)``.
    ///   - withLog: called by ``logger``.
    package init(
        type: JobType, key: String, attempt: Int, token: Int64, subject: String?, traceparent: String?,
        run: String? = nil, headers: [String: String] = [:], payload: String = "{}", revisions: RawJSON? = nil,
        locks: any JobLocks = InMemoryLocks(), limits: any JobLimits = InMemoryLimits(),
        workflows: (any JobWorkflows)? = nil, steps: AttemptSteps? = nil,
        senderCheck: @escaping SenderCheck = { _, _, _ in nil }, sender: String? = nil,
        origin: @escaping @Sendable () async throws -> JobOrigin = { JobOrigin(storedAt: 0, lost: []) },
        confirm: @escaping @Sendable () async throws -> Void = {},
        report: @escaping @Sendable (JobProgress) -> Void = { _ in },
        withLog: @escaping AttemptLog.Access = { _ in }
    ) {
        self.withLog = withLog
        self.senderCheck = senderCheck
        self.origin = origin
        self.sender = sender
        self.fleetLimits = limits
        self.workflows = workflows
        self.steps = steps
        self.confirm = confirm
        self.report = report
        self.type = type
        self.key = key
        self.attempt = attempt
        self.token = token
        self.subject = subject
        self.run = run
        self.headers = headers
        self.payloadText = payload
        self.revisions = revisions
        self.traceparent = traceparent
        self.locks = locks
    }
}

/// When the ledger stored a job. Its key can have named another job before. Times are in nanoseconds since 1970.
package struct JobOrigin: Sendable {
    package let storedAt: UInt64
    /// The recent times from which a failover or a restore has lost commits.
    package let lost: [ClosedRange<UInt64>]

    package init(storedAt: UInt64, lost: [ClosedRange<UInt64>]) { (self.storedAt, self.lost) = (storedAt, lost) }
}

/// This attempt may no longer own the job: another worker does, or the ledger did not answer.
public struct ClaimLost: Error, Sendable, Equatable, CustomStringConvertible {
    /// What went wrong, for people.
    public let description: String
    package init(_ description: String) { self.description = description }

    /// The failure to record if a handler throws this error. The job is retried after a second and uses no attempt.
    public var failure: JobFailure {
        JobFailure(.throttled(retryAfter: .seconds(1)), code: "claim.lost", message: description)
    }
}
