import FleetModel
import FleetStore
import PostgresClient

/// An attempt that a pull worker runs.
package struct PulledAttempt: Sendable {
    /// Without its payload.
    package let job: Job
    /// Its ``Ownership/age`` counts until now.
    package let ownership: Ownership
    /// The name of its worker.
    package let worker: String
    /// The time since the claim.
    package let duration: Duration
    /// Why somebody cancelled the job; nil if nobody did.
    package let cancelReason: String?
    let isRepeatable: Bool
    /// It must not be repeated, and the database may have lost its completion.
    let mayHaveRun: Bool
    let delivery: BacklogDelivery?
    /// A step that must not be repeated, and has begun without a result.
    let startedStep: String?
    /// Nil if no step has told this attempt to wait. False if each of these steps has answered since that its wait is over, perhaps
    /// only to a late copy of the request. Also false for `suspend` if the database may have lost the wait.
    let isWaiting: Bool?

    /// From a row of `SQL.pullAttempts`; nil if the claim does not own its job.
    fileprivate init?(_ row: PostgresRow, _ claim: ClaimID, worker: String) throws {
        guard try row.get(0, as: Bool.self) else { return nil }
        func time(_ column: Int) throws -> Duration { .milliseconds(max(0, try row.get(column, as: Int.self))) }
        job = try Job(
            type: JobType(validating: row.get(3)), key: claim.identity.key, payload: [], replyTo: row.get(8),
            correlationID: row.get(9), subject: row.get(10), traceparent: row.get(11),
            // A backoff that was damaged by hand must not keep the attempt from ending. The default applies instead.
            backoff: row.get(6, as: String?.self).flatMap { try? Backoff(parsing: $0) })
        ownership = try Ownership(
            token: claim.token, attempt: row.get(4), attemptsMax: row.get(5), remaining: nil, age: time(12),
            wait: row.get("wait_us", as: Int64?.self).map { .microseconds($0) },
            undoReason: row.get("undo_reason", as: String?.self))
        (self.worker, duration) = try (worker, time(13))
        (isRepeatable, mayHaveRun, cancelReason) = try (row.get(7), row.get(14), row.get(15))
        (startedStep, isWaiting) = try (row.get(16), row.get(17))
        delivery = try row.delivery(of: claim)
    }

    /// Decides as a Swift worker does. A job that succeeded although it was cancelled has succeeded.
    fileprivate func completion(_ outcome: Outcome, by owner: WorkerEpoch, retryAgeMax: Duration) -> Completion {
        var (outcome, interruption) = (outcome, cancelReason.map(Interruption.cancelled))
        if mayHaveRun, case .handedBack = outcome {
            let why =
                "it was released after a failover or a restore, and may have been completed before; find out, then resolve or retry it"
            (outcome, interruption) = (.failed(JobFailure(.unsafe, code: "worker-lost", message: why)), nil)
        }
        let reason = if case .failed(let failure) = outcome { failure.message } else { "its attempt has ended" }
        // After a failure or a release, a step beside the wait may have no result. The wait may depend on that step.
        let mustWait = if case .succeeded = outcome { isWaiting == true } else { false }
        var random = SystemRandomNumberGenerator()
        func decide(unfinished: StepError?) -> Settlement {
            Settlement(
                outcome.after(
                    interruption, timeout: .zero, suspension: mustWait ? .suspended : nil, unfinished: unfinished,
                    undoReason: ownership.undoReason),
                attempt: ownership.attempt, attemptsMax: ownership.attemptsMax, age: ownership.age,
                policy: RetryPolicy().applied(to: job, ageMax: retryAgeMax), using: &random)
        }
        var completion = Completion(
            identity: job.identity, owner: owner, token: ownership.token, attempt: ownership.attempt,
            settlement: decide(unfinished: startedStep.map { .indeterminate(step: $0, reason: reason) }),
            ifStepsFinished: startedStep == nil ? nil : decide(unfinished: nil))
        completion.workerName = worker
        return completion
    }
}

/// How a pull worker's attempt ended.
package struct PulledOutcome: Sendable {
    package let claim: ClaimID
    package let outcome: Outcome
    /// For the next session that gets the task.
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
    case written(PulledAttempt, Settlement, finishedAt: PostgresTimestamp?, waiters: [Waiter])
    /// An earlier request wrote it, and gave the job this state. It may not have settled the delivery.
    case repeated(JobState, BacklogDelivery?)
    /// The claim does not own the job. Nothing has changed.
    case stale

    /// The job's state after the outcome; nil if the claim is stale.
    package var state: JobState? {
        switch self {
        case .written(_, let settlement, _, _): settlement.state
        case .repeated(let state, _): state
        case .stale: nil
        }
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
    /// - Parameter questions: for each report, what its task asks a person, if anything. An empty one withdraws the open question.
    /// - Returns: for each report, the attempt and its progress as JSON; nil if the claim is stale.
    package func extend(
        _ reports: [(claim: ClaimID, fraction: Double?, note: String?)], questions: [String?] = [],
        by caller: PullCaller
    ) async throws -> [(attempt: PulledAttempt, progress: String)?] {
        let claims = caller.owner.values + reports.map(\.claim).values
        let values: [PostgresValue] = [
            .doubleArray(reports.map(\.fraction)), .textArray(reports.map(\.note)),
            .int32(Int32(JobProgress.noteCharactersMax)), .textArray(questions),
        ]
        let answers = try await refusable([
            (SQL.pullLock, claims), (SQL.pullProgress, claims + values),
            (SQL.pullAttempts, Self.values(reports.map { ($0.claim, caller.owner, .progress) })), caller.check(),
        ])
        var progress: [JobIdentity: String] = [:]
        for row in answers[1] {
            try progress[JobIdentity(subsystem: row.get(0), key: row.get(1))] = row.get(2, as: String.self)
        }
        let name: String = try answers[3].single().get(0)
        return try zip(reports, answers[2]).map { report, row in
            guard let progress = progress[report.claim.identity] else { return nil }
            return try PulledAttempt(row, report.claim, worker: name).map { ($0, progress) }
        }
    }

    /// Writes the outcomes of one request, and schedules their retries. ``settle(pulled:isShared:)`` must follow.
    ///
    /// - Returns: a receipt for each, in the same order.
    package func complete(_ report: PullReport, retryAgeMax: Duration) async throws -> [PullReceipt] {
        if let receipts = try await complete([report], retryAgeMax, isShared: false)[0] { return receipts }
        _ = try await refusable([report.caller.check(epoch: false)])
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
        let claims = reports.flatMap { report in report.outcomes.map { ($0.claim, report.caller.owner, report.verb) } }
        let read = try await pool.pipeline([
            (SQL.pullActors, reports.map(\.caller).values), (SQL.pullAttempts, Self.values(claims)),
        ])
        var rows = Array(read[1])[...]
        var receipts = [[PullReceipt]?](repeating: nil, count: reports.count)
        var owned: [(report: Int, outcome: Int, attempt: PulledAttempt, completion: Completion)] = []
        var seen = Set<JobIdentity>(minimumCapacity: claims.count)
        for (index, actor) in read[0].enumerated() {
            let report = reports[index]
            let own = rows.prefix(report.outcomes.count)
            rows.removeFirst(own.count)
            guard let name = try actor.get(0, as: String?.self),
                report.outcomes.allSatisfy({ seen.insert($0.claim.identity).inserted })
            else { continue }
            let isLive: Bool = try actor.get(1)
            if isLive, let refusal = try Self.refusal(of: report, own) {
                if isShared { continue }
                throw refusal
            }
            receipts[index] = try zip(report.outcomes, own).enumerated().map { number, pair in
                let (outcome, row) = pair
                if isLive, let attempt = try PulledAttempt(row, outcome.claim, worker: name) {
                    var completion = attempt.completion(
                        outcome.outcome, by: report.caller.owner, retryAgeMax: retryAgeMax)
                    completion.requireJobs(
                        enqueuedOn: outcome.enqueuedOn, isRepeatable: attempt.isRepeatable,
                        isUndoing: attempt.ownership.undoReason != nil)
                    owned.append((index, number, attempt, completion))
                }
                guard let name = try row.get(1, as: String?.self) else { return .stale }
                guard let state = JobState(rawValue: name) else { throw UnknownState(name: name) }
                return .repeated(state, try row.delivery(of: outcome.claim))
            }
        }
        let noted = owned.filter { $0.completion.settlement.state != .succeeded || $0.completion.isConditional }.map {
            (reports[$0.report], $0.outcome)
        }
        let values =
            Self.values(noted.map { ($0.outcomes[$1].claim, $0.caller.owner, $0.verb) })
            + [.textArray(noted.map { $0.outcomes[$1].note })]
        let releasing = owned.isEmpty ? [] : [Self.releasingEndedHolds(of: reports.map(\.caller.owner.worker))]
        var store = self
        store.isImpatient = isShared
        var completions = owned.map(\.completion)
        let answers = try await store.complete(
            deciding: &completions, worker: "", then: (noted.isEmpty ? [] : [(SQL.pullReceipts, values)]) + releasing)
        for (one, (completion, answer)) in zip(owned, zip(completions, answers)) {
            guard case .settled(let finishedAt, _, let waiters) = answer else { continue }
            receipts[one.report]?[one.outcome] = .written(
                one.attempt, completion.settlement, finishedAt: finishedAt, waiters: waiters)
        }
        return receipts
    }

    /// - Parameter rows: those of `SQL.pullAttempts` for its outcomes.
    private static func refusal(of report: PullReport, _ rows: ArraySlice<PostgresRow>) throws -> PullRefusal? {
        guard report.verb == .suspend else { return nil }
        for (outcome, row) in zip(report.outcomes, rows) {
            guard let attempt = try PulledAttempt(row, outcome.claim, worker: ""), attempt.isWaiting == nil else {
                continue
            }
            return PullRefusal(
                .invalid,
                "\(outcome.claim.identity) has nothing to wait for, so nothing was written; suspend a job only after a step has "
                    + "answered 'waiting' in this attempt, or else go on with it, or snooze it")
        }
        return nil
    }

    /// Ends deliveries: see `gaia.settle_pulled`.
    ///
    /// - Parameter isShared: whether they are from many requests. Then it waits only a moment for a lock.
    package func settle(pulled deliveries: [PulledDelivery], isShared: Bool = false) async throws {
        let values: [PostgresValue] = [
            .textArray(deliveries.map(\.delivery.identity.subsystem)),
            .textArray(deliveries.map(\.delivery.identity.key)),
            .timestampArray(deliveries.map(\.delivery.takenAt)), .boolArray(deliveries.map(\.isPublished)),
            .boolArray(deliveries.map(\.isReleased)),
        ]
        _ = try await pool.pipeline((isShared ? [(SQL.pullShared, [])] : []) + [(SQL.pullSettle, values)])
    }

    /// Subsystems, keys, tokens, workers, epochs and verbs.
    private static func values(_ claims: [(ClaimID, WorkerEpoch, PullVerb)]) -> [PostgresValue] {
        claims.map(\.0).values + [
            .int64Array(claims.map(\.1.worker)), .integerArray(claims.map(\.1.epoch)),
            .textArray(claims.map(\.2.rawValue)),
        ]
    }

    // MARK: The leader

    /// All claims of live pull workers.
    package func timedClaims(term: Int64) async throws -> [TimedClaim] {
        try await pool.execute(SQL.pullClaims, [.int64(term)]).map { row in
            try TimedClaim(
                id: ClaimID(row), owner: WorkerEpoch(worker: row.get(3), epoch: row.get(4)), reportedAt: row.get(5),
                limit: .milliseconds(row.get(6, as: Int.self)),
                deadline: row.get(7, as: Int?.self).map { .milliseconds($0) })
        }
    }

    /// Ends an attempt that is over its time limit, unless its worker has reported progress since. A job that must not be repeated
    /// becomes indeterminate. If the job has ended, the leader publishes its result and its events.
    package func expire(_ claim: TimedClaim, with failure: JobFailure, term: Int64) async throws -> PullReceipt {
        let identity = claim.id.identity
        let unchanged: [PostgresValue] = [
            .int64(term), .text(identity.subsystem), .text(identity.key), claim.reportedAt.map { .text($0) } ?? .null,
            // The wait for a person does not extend a deadline.
            .bool(failure.kind == .permanent),
        ]
        let receipt: PullReceipt = try await pool.withTransaction { session in
            // One locked job must not hold up the leader.
            try await session.script("set local lock_timeout = '1ms'")
            let answers = try await session.pipeline([
                (SQL.pullLock, claim.owner.values + [claim.id].values), (SQL.pullExpire, unchanged),
                (SQL.pullAttempts, Self.values([(claim.id, claim.owner, .fail)])),
            ])
            guard let name = try answers[1].first?.get(0, as: String.self),
                let attempt = try PulledAttempt(answers[2].single(), claim.id, worker: name)
            else { return .stale }
            let failure =
                attempt.isRepeatable ? failure : JobFailure(.unsafe, code: failure.code, message: failure.message)
            // The number of attempts ends these retries, however old the job is.
            let completion = attempt.completion(
                .failed(failure), by: claim.owner, retryAgeMax: attempt.ownership.age + RetryPolicy.ageDefault)
            _ = try await session.pipeline([Self.completing([completion], worker: name), (Self.patientCommit, [])])
            return .written(attempt, completion.settlement, finishedAt: nil, waiters: [])
        }
        if let delivery = receipt.delivery(isPublished: false, verb: .fail) { try await settle(pulled: [delivery]) }
        return receipt
    }

    /// Deletes the receipts that no repeat needs any more, and the rows of workers that retention has deleted.
    package func tidyReceipts(term: Int64) async throws {
        try await pool.execute(SQL.pullTidy, [.int64(term), .int64(100_000)])
    }
}

extension PostgresRow {
    /// From a row of `SQL.pullAttempts`.
    fileprivate func delivery(of claim: ClaimID) throws -> BacklogDelivery? {
        try get(2, as: PostgresTimestamp?.self).map { BacklogDelivery(claim.identity, takenAt: $0) }
    }
}
