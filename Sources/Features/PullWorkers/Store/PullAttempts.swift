import FleetModel
import FleetStore
import FleetWorker
import PostgresClient

/// An attempt that a pull worker runs.
package struct PulledAttempt: EndingAttempt, Sendable {
    package let identity: JobIdentity
    /// Without its payload.
    package let job: Job
    package let owner: WorkerEpoch
    /// Its ``Ownership/age`` counts until now.
    package let ownership: Ownership
    /// The name of its worker.
    package let worker: String
    /// The time since the claim.
    package let duration: Duration
    /// Why somebody cancelled the job; nil if nobody did.
    package let cancelReason: String?
    package let isRepeatable: Bool
    /// The worker sends it with the outcome.
    package let enqueuedOn: String?
    /// It must not be repeated, and the database may have lost its completion.
    let mayHaveRun: Bool
    let delivery: BacklogDelivery?
    /// A step that must not be repeated, and has begun without a result.
    let startedStep: String?
    /// Whether the body of such a step has failed in this attempt.
    let hasStartedFailed: Bool
    /// How the attempt must end, because a step has failed in it and has attempts left.
    let stepRetry: Outcome?
    /// Whether the job has steps, and its deadline has passed.
    let isOverdue: Bool
    /// Nil if no step has told this attempt to wait. False if each of these steps has answered since that its wait is over, perhaps
    /// only to a late copy of the request. Also false for `suspend` if the database may have lost the wait.
    let isWaiting: Bool?

    package var hasSteps: Bool { ownership.hasSteps }

    /// Nil if the claim does not own its job.
    fileprivate init?(
        _ row: SQL.PullAttemptsRow, _ claim: ClaimID, of owner: WorkerEpoch, worker: String, enqueuedOn: String? = nil
    ) throws {
        guard row.isOwned, let type = row.type, let attempt = row.attempt, let attemptsMax = row.attemptsMax,
            let isRepeatable = row.repeatable
        else { return nil }
        (identity, self.owner, self.enqueuedOn) = (claim.identity, owner, enqueuedOn)
        job = try Job(
            type: JobType(validating: type), key: claim.identity.key, payload: [], replyTo: row.replyTo,
            correlationID: row.correlationID, subject: row.subject, traceparent: row.traceparent,
            // A backoff that was damaged by hand must not keep the attempt from ending. The default applies instead.
            backoff: row.backoff.flatMap { try? Backoff(parsing: $0) })
        ownership = Ownership(
            token: claim.token, attempt: attempt, attemptsMax: attemptsMax, remaining: nil,
            age: max(.zero, row.age ?? .zero), hasSteps: row.hasSteps, wait: row.waitUs.map { .microseconds($0) },
            undoReason: row.undoReason)
        (self.worker, duration) = (worker, max(.zero, row.ran ?? .zero))
        (self.isRepeatable, mayHaveRun, cancelReason) = (isRepeatable, row.mayHaveRun, row.cancelReason)
        (startedStep, isWaiting) = (row.startedStep, row.isWaiting)
        (hasStartedFailed, stepRetry, isOverdue) = (row.hasStartedFailed, row.stepRetry, row.isOverdue)
        delivery = row.delivery(of: claim)
    }

    /// Decides what to record. A job that succeeded although it was cancelled has succeeded.
    fileprivate func completion(_ outcome: Outcome, retryAgeMax: Duration) -> Completion {
        var (outcome, interruption) = (outcome, cancelReason.map(Interruption.cancelled))
        if mayHaveRun, case .handedBack = outcome {
            let why =
                "it was released after a failover or a restore, and may have been completed before; find out, then resolve or retry it"
            (outcome, interruption) = (.failed(JobFailure(.unsafe, code: "worker-lost", message: why)), nil)
        }
        var failure: JobFailure?
        if case .failed(let given) = outcome { failure = given }
        // After the deadline, the job must wind down. It would not if it were discarded for another reason.
        let isLastFailure =
            failure != nil && (failure?.kind == .permanent || ownership.attempt >= ownership.attemptsMax)
        if isOverdue, interruption == nil, stepRetry != nil || isLastFailure { interruption = .deadline }
        let reason = failure?.message ?? (hasStartedFailed ? "its body has failed" : "its attempt has ended")
        // After a failure or a release, a step beside the wait may have no result. The wait may depend on that step.
        let mustWait = outcome.isSuccess && isWaiting == true
        // No handler can turn the error of a step into something else, such as a success.
        var suspension: Outcome? = stepRetry
        if suspension == nil, mustWait { suspension = .suspended }
        // The unfinished step then makes the job indeterminate.
        if suspension == nil, hasStartedFailed { suspension = .handedBack }
        var random = SystemRandomNumberGenerator()
        let unfinished = startedStep.map { StepError.indeterminate(step: $0, reason: reason) }
        var completion = decide(
            number: ownership.attempt, age: ownership.age, retry: RetryPolicy(), ageMax: retryAgeMax,
            mayHaveOpenStep: unfinished != nil, using: &random
        ) { areStepsFinished in
            outcome.after(
                interruption, timeout: .zero, suspension: suspension,
                unfinished: areStepsFinished ? nil : unfinished, undoReason: ownership.undoReason)
        }
        completion.workerName = worker
        return completion
    }
}

/// How a pull worker's attempt ended.
package struct PulledOutcome: Sendable {
    package let claim: ClaimID
    package let outcome: Outcome
    /// For the plugin of the job's subsystem, if it has one.
    package let note: String?
    /// The server that has stored the jobs that the attempt has enqueued.
    let enqueuedOn: String?

    package init(_ claim: ClaimID, _ outcome: Outcome, note: String? = nil, enqueuedOn: String? = nil) {
        (self.claim, self.outcome, self.note, self.enqueuedOn) = (claim, outcome, note, enqueuedOn)
    }
}

/// The outcomes of one request.
package struct PullReport: Sendable {
    package let caller: PullCaller
    /// Only a request with the same verb counts as a repeat.
    package let verb: PullVerb
    /// Each job once.
    package let outcomes: [PulledOutcome]
    let receivedAt = ContinuousClock.now

    package init(_ verb: PullVerb, _ outcomes: [PulledOutcome], by caller: PullCaller) {
        (self.caller, self.verb, self.outcomes) = (caller, verb, outcomes)
    }
}

/// What the ledger did with a ``PulledOutcome``.
package enum PullReceipt: Sendable {
    case written(PulledAttempt, Completion, finishedAt: PostgresTimestamp?, waiters: [Waiter])
    /// An earlier request wrote it, and gave the job this state. It may not have settled the delivery.
    case repeated(JobState, BacklogDelivery?)
    /// The claim does not own the job. Nothing has changed.
    case stale

    /// Has no messages unless this call has written the outcome.
    func publication(slow: Duration) -> Publication {
        guard case .written(let attempt, let completion, let finishedAt, let waiters) = self else {
            return Publication()
        }
        let ownership = attempt.ownership
        return attempt.publication(
            of: completion.settlement, number: ownership.attempt, took: ownership.age, finishedAt: finishedAt?.iso8601,
            attemptsUsed: ownership.attempt, waiters, worker: attempt.worker, slow: slow)
    }

    /// The job's state after the outcome; nil if the claim is stale.
    package var state: JobState? {
        switch self {
        case .written(_, let completion, _, _): completion.settlement.state
        case .repeated(let state, _): state
        case .stale: nil
        }
    }

    /// Why the output was not stored, if this call has written a success without it.
    var outputError: String? {
        guard case .written(_, let completion, _, _) = self,
            case .succeedWithoutOutput(let reason) = completion.deferred ?? completion.settlement
        else { return nil }
        return reason
    }

    /// What is left to settle.
    ///
    /// - Parameter isPublished: whether the caller has published the result of an outcome that it has written.
    package func delivery(isPublished: Bool, verb: PullVerb) -> PulledDelivery? {
        let (delivery, isPublished): (BacklogDelivery?, Bool) =
            switch self {
            case .written(let attempt, _, _, _): (attempt.delivery, isPublished)
            case .repeated(_, let delivery): (delivery, false)
            case .stale: (nil, false)
            }
        return delivery.map {
            PulledDelivery(
                delivery: $0, isPublished: isPublished || state?.isFinal == false, isReleased: verb == .release)
        }
    }
}

/// The delivery of an attempt that has ended.
package struct PulledDelivery: Sendable {
    let delivery: BacklogDelivery
    let isPublished, isReleased: Bool
}

/// A claim with its time limits, as the leader sees it.
package struct TimedClaim: Sendable {
    package let id: ClaimID
    package let owner: WorkerEpoch
    /// Changes when its worker reports progress or a step. It is only compared, and never read as a time.
    package let reportedAt: String?
    /// How long it lasts without progress.
    package let limit: Duration
    /// The time from the claim to the job's deadline, if it has one.
    package let deadline: Duration?

    package init(id: ClaimID, owner: WorkerEpoch, reportedAt: String?, limit: Duration, deadline: Duration?) {
        (self.id, self.owner, self.reportedAt, self.limit, self.deadline) = (id, owner, reportedAt, limit, deadline)
    }
}

/// The attempts of pull workers. Methods with a caller throw ``PullRefusal``, and can be called again if their answer was lost.
extension FleetStore {
    /// Stores progress, which extends the claims.
    ///
    /// - Parameters:
    ///   - additions: for each report, what a plugin has read from it.
    ///   - suspects: the claims whose jobs may have crashed a process of the worker.
    /// - Returns: for each report, the attempt and its progress as JSON; nil if the claim is stale.
    package func extend(
        _ reports: [(claim: ClaimID, fraction: Double?, note: String?)], additions: [ReportAddition?] = [],
        suspects: Set<ClaimID> = [], by caller: PullCaller
    ) async throws -> [(attempt: PulledAttempt, progress: String)?] {
        let (claims, owner) = (reports.map(\.claim), caller.owner)
        let write = SQL.pullProgress(
            noteLengthMax: JobProgress.noteCharactersMax, subsystems: claims.subsystems, keys: claims.keys,
            tokens: claims.tokens, fractions: reports.map(\.fraction), notes: reports.map(\.note),
            members: additions.map { $0?.members }, refusals: additions.map { $0?.refusal },
            suspects: claims.map(suspects.contains), worker: owner.worker, epoch: owner.epoch)
        let (written, rows, worker) = try await refusable(
            write.after(Self.locking(claims, of: owner))
                .and(Self.attempts(claims.map { ($0, owner, .progress) }), caller.check()))
        var progress: [JobIdentity: String] = [:]
        for row in written { progress[JobIdentity(subsystem: row.subsystem, key: row.key)] = row.progress }
        return try zip(claims, rows).map { claim, row in
            guard let progress = progress[claim.identity] else { return nil }
            return try PulledAttempt(row, claim, of: owner, worker: worker.name).map { ($0, progress) }
        }
    }

    /// Writes the outcomes of one request, and schedules their retries. ``settle(pulled:isShared:)`` must follow.
    ///
    /// - Returns: a receipt for each, in the same order.
    package func complete(_ report: PullReport, retryAgeMax: Duration) async throws -> [PullReceipt] {
        if let receipts = try await complete([report], retryAgeMax, isShared: false)[0] { return receipts }
        _ = try await refusable(report.caller.check(epoch: false))
        return report.outcomes.map { _ in .stale }
    }

    /// The same for many requests in one transaction.
    ///
    /// - Returns: the receipts of each; nil if it must be sent alone.
    package func complete(together reports: [PullReport], retryAgeMax: Duration) async throws -> [[PullReceipt]?] {
        try await complete(reports, retryAgeMax, isShared: true)
    }

    private func complete(_ reports: [PullReport], _ retryAgeMax: Duration, isShared: Bool) async throws
        -> [[PullReceipt]?]
    {
        let claims = reports.flatMap { report in
            report.outcomes.map { (claim: $0.claim, owner: report.caller.owner, verb: report.verb) }
        }
        let callers = reports.map(\.caller)
        let (actors, attempts) = try await pool.execute(
            SQL.pullActors(
                principals: callers.map(\.credential.hash), scopes: callers.map(\.credential.scopeLines),
                workers: callers.map(\.owner.worker), epochs: callers.map(\.owner.epoch)
            ).and(Self.attempts(claims)))
        var rows = attempts[...]
        var receipts = [[PullReceipt]?](repeating: nil, count: reports.count)
        var owned: [(report: Int, outcome: Int, attempt: PulledAttempt, completion: Completion)] = []
        var seen = Set<JobIdentity>(minimumCapacity: claims.count)
        for (index, actor) in actors.enumerated() {
            let report = reports[index]
            let own = rows.prefix(report.outcomes.count)
            rows.removeFirst(own.count)
            guard let name = actor.name,
                report.outcomes.allSatisfy({ seen.insert($0.claim.identity).inserted })
            else { continue }
            if actor.isLive, let refusal = Self.refusal(of: report, own) {
                if isShared { continue }
                throw refusal
            }
            receipts[index] = try zip(report.outcomes, own).enumerated().map { number, pair in
                let (outcome, row) = pair
                if actor.isLive,
                    let attempt = try PulledAttempt(
                        row, outcome.claim, of: report.caller.owner, worker: name, enqueuedOn: outcome.enqueuedOn)
                {
                    owned.append(
                        (index, number, attempt, attempt.completion(outcome.outcome, retryAgeMax: retryAgeMax)))
                }
                guard let name = row.endedAs else { return .stale }
                guard let state = JobState(rawValue: name) else { throw UnknownState(name: name) }
                return .repeated(state, row.delivery(of: outcome.claim))
            }
        }
        let noted = owned.filter { $0.completion.settlement.state != .succeeded || $0.completion.isConditional }
        let receipting = Self.writingReceipts(
            noted.map { (reports[$0.report], reports[$0.report].outcomes[$0.outcome]) })
        let releasing = SQL.holdsOfWorkersEnd(workers: callers.map(\.owner.worker))
        var store = self
        store.isImpatient = isShared
        var completions = owned.map(\.completion)
        let answers = try await store.complete(
            deciding: &completions, worker: "", then: receipting.and(releasing).map { _ in })
        for (one, (completion, answer)) in zip(owned, zip(completions, answers)) {
            guard case .settled(let finishedAt, _, let waiters) = answer else { continue }
            receipts[one.report]?[one.outcome] = .written(
                one.attempt, completion, finishedAt: finishedAt, waiters: waiters)
        }
        return receipts
    }

    /// - Parameter rows: one for each of its outcomes.
    private static func refusal(of report: PullReport, _ rows: ArraySlice<SQL.PullAttemptsRow>) -> PullRefusal? {
        guard report.verb == .suspend || report.verb == .complete else { return nil }
        // If a step has failed, the attempt ends with that error, and not in a wait.
        for (outcome, row) in zip(report.outcomes, rows)
        where row.isOwned && row.retryingStep == nil && !row.hasStartedFailed {
            let (job, isSuspend) = (outcome.claim.identity, report.verb == .suspend)
            if isSuspend, row.isWaiting == nil {
                return PullRefusal(
                    .invalid,
                    "\(job) has nothing to wait for, so nothing was written; suspend a job only after a step has answered "
                        + "'waiting' or 'retrying' in this attempt, or else go on with it, or snooze it")
            }
            if let name = row.heldName, isSuspend || row.isWaiting == true {
                return PullRefusal(
                    .invalid,
                    "\(job) cannot wait while it has the lock or permit '\(name)', because another job would get that during "
                        + "the wait; nothing was written: take it inside a step, or use a group of jobs")
            }
        }
        return nil
    }

    /// Ends deliveries: see `gaia.settle_pulled`.
    ///
    /// - Parameter isShared: whether they are from many requests. Then it waits only a moment for a lock.
    package func settle(pulled deliveries: [PulledDelivery], isShared: Bool = false) async throws {
        try await pool.execute(Self.settling(deliveries, isShared: isShared))
    }

    static func settling(_ deliveries: [PulledDelivery], isShared: Bool) -> PostgresQuery<Int> {
        let jobs = deliveries.map(\.delivery.identity)
        let settling = SQL.pullSettle(
            subsystems: jobs.subsystems, keys: jobs.keys, takenAts: deliveries.map(\.delivery.takenAt),
            arePublished: deliveries.map(\.isPublished), areReleased: deliveries.map(\.isReleased))
        return isShared ? settling.after(SQL.pullShared()) : settling
    }

    private static func locking(_ claims: [ClaimID], of owner: WorkerEpoch) -> PostgresQuery<Int> {
        SQL.pullLock(
            subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens, worker: owner.worker,
            epoch: owner.epoch)
    }

    private static func attempts(_ asked: [(claim: ClaimID, owner: WorkerEpoch, verb: PullVerb)]) -> PostgresQuery<
        [SQL.PullAttemptsRow]
    > {
        let claims = asked.map(\.claim)
        return SQL.pullAttempts(
            subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens, workers: asked.map(\.owner.worker),
            epochs: asked.map(\.owner.epoch), verbs: asked.map(\.verb.rawValue))
    }

    private static func writingReceipts(_ ended: [(report: PullReport, outcome: PulledOutcome)]) -> PostgresQuery<Int> {
        if ended.isEmpty { return .skipped(0) }
        let (claims, owners) = (ended.map(\.outcome.claim), ended.map(\.report.caller.owner))
        return SQL.pullReceipts(
            subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens, workers: owners.map(\.worker),
            epochs: owners.map(\.epoch), verbs: ended.map(\.report.verb.rawValue), notes: ended.map(\.outcome.note))
    }

    // MARK: The leader

    /// All claims of live pull workers.
    package func timedClaims(term: Int64) async throws -> [TimedClaim] {
        try await pool.execute(SQL.pullClaims(term: term)).map { row in
            TimedClaim(
                id: ClaimID(subsystem: row.subsystem, key: row.key, token: row.token),
                owner: WorkerEpoch(worker: row.worker, epoch: row.epoch), reportedAt: row.lastReport, limit: row.limit,
                deadline: row.deadline)
        }
    }

    /// Ends an attempt that is over its time limit, unless its worker has reported progress since. A job that must not be repeated
    /// becomes indeterminate. If the job has ended, the leader publishes its result and its events.
    package func expire(_ claim: TimedClaim, with failure: JobFailure, term: Int64) async throws -> PullReceipt {
        let identity = claim.id.identity
        // The wait for a person does not extend a deadline.
        let unchanged = SQL.pullExpire(
            subsystem: identity.subsystem, key: identity.key, lastReport: claim.reportedAt,
            isPastDeadline: failure.kind == .permanent, term: term)
        let receipt: PullReceipt = try await pool.withTransaction { transaction in
            try await transaction.script(SQL.pullHurry)
            let (name, rows) = try await transaction.execute(
                unchanged.after(Self.locking([claim.id], of: claim.owner))
                    .and(Self.attempts([(claim.id, claim.owner, .fail)])))
            guard let name, let row = rows.first,
                let attempt = try PulledAttempt(row, claim.id, of: claim.owner, worker: name)
            else { return .stale }
            let failure =
                attempt.isRepeatable ? failure : JobFailure(.unsafe, code: failure.code, message: failure.message)
            // The number of attempts ends these retries, however old the job is.
            let completion = attempt.completion(
                .failed(failure), retryAgeMax: attempt.ownership.age + RetryPolicy.ageDefault)
            let written = try await transaction.execute(
                Self.completing(completion, worker: name).before(SQL.pullPatientCommit()))
            return .written(attempt, written, finishedAt: nil, waiters: [])
        }
        if let delivery = receipt.delivery(isPublished: false, verb: .fail) { try await settle(pulled: [delivery]) }
        return receipt
    }

    /// Deletes the receipts that no repeat needs any more, and the rows of workers that retention has deleted.
    package func tidyReceipts(term: Int64) async throws {
        try await pool.execute(SQL.pullTidy(term: term, limit: 100_000))
    }
}

extension SQL.PullAttemptsRow {
    fileprivate var stepRetry: Outcome? {
        guard let name = retryingStep else { return nil }
        // As for the job's own backoff, the default applies if it was damaged by hand.
        let backoff: Backoff? = retryingBackoff.flatMap { try? Backoff(parsing: $0) }
        // After an erasure the error can lack members.
        let error = RawJSON(unchecked: retryingError ?? "{}")
        let (code, message) = (error["code"]?.string ?? "error", error["message"]?.string ?? "")
        return .stepFailed(
            JobFailure(.transient, code: code, message: message).from(step: name), failures: retryingFailures ?? 1,
            backoff: backoff)
    }

    fileprivate func delivery(of claim: ClaimID) -> BacklogDelivery? {
        takenAt.map { BacklogDelivery(claim.identity, takenAt: $0) }
    }
}
