import FleetModel
import FleetStore
import PostgresClient

/// A pull worker's request for jobs.
package struct PullRequest: Sendable {
    package let caller: PullCaller
    /// The client's id of the request. A repeat with the same id gets the same jobs.
    package let id: String
    package let jobsMax: Int
    /// Nil for the first try. While the request waits, further tries pass ``PullAnswer/poll``.
    package var poll: Int64?
    /// After this time the claim returns the jobs that it has found so far.
    package var timeLimit: Duration = .milliseconds(200)

    package init(_ caller: PullCaller, id: String, jobsMax: Int) {
        (self.caller, self.id, self.jobsMax) = (caller, id, jobsMax)
    }
}

/// The result of one try of a ``PullRequest``.
package struct PullAnswer: Sendable {
    /// The number of the request among those of its worker. Only the last one can get jobs.
    package let poll: Int64
    /// The worker's status: `ready`, `busy`, `waiting` or `draining`.
    package let status: String
    /// The claimed jobs, each as JSON.
    package let jobs: [String]
}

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

    fileprivate init(_ row: PostgresRow) throws {
        func time(_ column: String) throws -> Duration { .milliseconds(max(0, try row.get(column, as: Int.self))) }
        job = try Job(
            type: JobType(validating: row.get("type")), key: row.get("key"), payload: [],
            correlationID: row.get("correlation_id"), subject: row.get("subject"), traceparent: row.get("traceparent"),
            // A backoff that was damaged by hand must not keep the attempt from ending. The default applies instead.
            backoff: row.get("backoff", as: String?.self).flatMap { try? Backoff(parsing: $0) })
        ownership = try Ownership(
            token: row.get("token"), attempt: row.get("attempt"), attemptsMax: row.get("attempts_max"), remaining: nil,
            age: time("age_ms"))
        (worker, duration) = try (row.get("worker"), time("ran_ms"))
        (cancelReason, isRepeatable) = try (row.get("cancel_reason"), row.get("repeatable"))
        mayHaveRun = try row.get("may_have_run")
    }

    /// Decides as a Swift worker does. A job that succeeded although it was cancelled has succeeded.
    fileprivate func completion(_ outcome: Outcome, by owner: WorkerEpoch, retryAgeMax: Duration) -> Completion {
        var outcome = outcome
        if mayHaveRun, case .handedBack = outcome {
            let why =
                "it was released after a failover or a restore, and may have been completed before; decide with: gaia job resolve"
            outcome = .failed(JobFailure(.unsafe, code: "worker-lost", message: why))
        } else if let cancelReason, !outcome.isSuccess {
            outcome = .cancelled(JobFailure(.permanent, code: "cancelled", message: cancelReason))
        }
        var random = SystemRandomNumberGenerator()
        let settlement = Settlement(
            outcome, attempt: ownership.attempt, attemptsMax: ownership.attemptsMax, age: ownership.age,
            policy: RetryPolicy().applied(to: job, ageMax: retryAgeMax), using: &random)
        return Completion(
            identity: job.identity, owner: owner, token: ownership.token, attempt: ownership.attempt,
            settlement: settlement)
    }
}

/// How a pull worker's attempt ended.
package struct PulledOutcome: Sendable {
    package let claim: ClaimID
    package let outcome: Outcome
    /// For the next session that gets the task.
    package let note: String?

    package init(_ claim: ClaimID, _ outcome: Outcome, note: String? = nil) {
        (self.claim, self.outcome, self.note) = (claim, outcome, note)
    }
}

/// What the ledger did with a ``PulledOutcome``.
package enum PullReceipt: Sendable {
    case written(PulledAttempt, Settlement)
    /// An earlier request wrote it, and gave the job this state.
    case repeated(JobState)
    /// The claim does not own the job. Nothing has changed.
    case stale

    /// The job's state after the outcome; nil if the claim is stale.
    package var state: JobState? {
        switch self {
        case .written(_, let settlement): settlement.state
        case .repeated(let state): state
        case .stale: nil
        }
    }
}

/// A claim with its time limits, as the leader sees it.
package struct TimedClaim: Sendable {
    package let id: ClaimID
    package let owner: WorkerEpoch
    /// How often its worker has reported progress.
    package let extensions: Int64
    /// How long it lasts without progress.
    package let limit: Duration
    /// The time from the claim to the job's deadline, if it has one.
    package let deadline: Duration?

    package init(id: ClaimID, owner: WorkerEpoch, extensions: Int64, limit: Duration, deadline: Duration?) {
        (self.id, self.owner, self.extensions, self.limit, self.deadline) = (id, owner, extensions, limit, deadline)
    }
}

/// The claims of pull workers. Methods with a caller throw ``PullRefusal``, and can be called again if their answer was lost.
extension FleetStore {
    /// Claims offered jobs, without waiting. `gaia.next_offer` chooses them.
    ///
    /// - Parameter affinityWait: how long a task is reserved for the sessions that prefer its lesson.
    package func claim(_ request: PullRequest, affinityWait: Duration) async throws -> PullAnswer {
        let values: [PostgresValue] = [
            .text(request.id), request.poll.map { .int64($0) } ?? .null, .int32(Int32(clamping: request.jobsMax)),
            .int64(affinityWait.milliseconds), .int64(request.timeLimit.milliseconds),
        ]
        let row = try await refusable([
            (SQL.pullClaim, request.caller.credential.values + request.caller.owner.values + values)
        ])[0].only()
        return try PullAnswer(poll: row.get(0), status: row.get(1), jobs: row.get(2))
    }

    /// Chooses the waiting workers whose claim would probably succeed now: about one for each offer.
    ///
    /// - Parameter waiting: worker ids, the one that has waited longest first.
    package func match(_ waiting: [Int64], affinityWait: Duration, atMost limit: Int) async throws -> [Int64] {
        var chosen: [Int64] = []
        let values: [PostgresValue] = [.int64Array(waiting), .int64(affinityWait.milliseconds), .int64(Int64(limit))]
        for bucket in try await pool.execute(SQL.pullMatch, values) {
            let goal = min(limit, try chosen.count + bucket.get(0, as: Int.self))
            for worker in try bucket.get(1, as: [Int64].self) where chosen.count < goal && !chosen.contains(worker) {
                chosen.append(worker)
            }
        }
        return chosen
    }

    /// Offers the jobs of a request again, because its response was not sent. Call it at most once for each answer.
    package func withdraw(_ request: PullRequest) async throws {
        try await pool.execute(SQL.pullWithdraw, request.caller.owner.values + [.text(request.id)])
    }

    /// Stores progress, which extends the claims.
    ///
    /// - Returns: for each report, the attempt and its progress as JSON; nil if the claim is stale.
    package func extend(
        _ reports: [(claim: ClaimID, fraction: Double?, note: String?)], by caller: PullCaller
    ) async throws -> [(attempt: PulledAttempt, progress: String)?] {
        let claims = Self.values(caller.owner, reports.map(\.claim))
        let values: [PostgresValue] = [
            .doubleArray(reports.map(\.fraction)), .textArray(reports.map(\.note)),
            .int32(Int32(JobProgress.noteCharactersMax)),
        ]
        let answers = try await refusable([
            (SQL.pullLock, claims), (SQL.pullProgress, claims + values), (SQL.pullAttempts, claims), caller.check(),
        ])
        var progress: [JobIdentity: String] = [:]
        for row in answers[1] {
            try progress[JobIdentity(subsystem: row.get(0), key: row.get(1))] = row.get(2, as: String.self)
        }
        let attempts = try Self.attempts(answers[2])
        return reports.map { report in
            guard let attempt = attempts[report.claim.identity], let progress = progress[report.claim.identity] else {
                return nil
            }
            return (attempt, progress)
        }
    }

    /// Ends attempts. The same transaction schedules their retries, or the publication of their results.
    ///
    /// - Parameters:
    ///   - outcomes: each job once.
    ///   - verb: the name of the request. Only a request with the same name counts as a repeat.
    /// - Returns: a receipt for each, in the same order.
    package func settle(
        _ outcomes: [PulledOutcome], verb: String, by caller: PullCaller, retryAgeMax: Duration
    ) async throws -> [PullReceipt] {
        let claims = Self.values(caller.owner, outcomes.map(\.claim))
        let attempts = try Self.attempts(await refusable([caller.check(epoch: false), (SQL.pullAttempts, claims)])[1])
        return try await Self.settle(outcomes, attempts, verb, caller.owner, retryAgeMax) {
            try await pool.pipeline($0)
        }
    }

    private static func settle(
        _ outcomes: [PulledOutcome], _ attempts: [JobIdentity: PulledAttempt], _ verb: String, _ owner: WorkerEpoch,
        _ retryAgeMax: Duration, run: ([(PostgresStatement, [PostgresValue])]) async throws -> [PostgresRows]
    ) async throws -> [PullReceipt] {
        let completions = outcomes.map {
            attempts[$0.claim.identity]?.completion($0.outcome, by: owner, retryAgeMax: retryAgeMax)
        }
        let owned = completions.compactMap(\.self)
        let written = completeArguments(
            owned, .textArray(owned.map(\.identity.subsystem)), .textArray(owned.map(\.identity.key)),
            attempts.first?.value.worker ?? "")
        let ended = values(owner, outcomes.map(\.claim)) + [.text(verb), .textArray(outcomes.map(\.note))]
        let rows = try await run([(Self.completeStatement, written), (SQL.pullSettle, ended)])[1]
        return try zip(completions, rows).map { completion, row in
            guard let name = try row.get(0, as: String?.self) else { return .stale }
            if try row.get(1), let completion, let attempt = attempts[completion.identity] {
                return .written(attempt, completion.settlement)
            }
            guard let state = JobState(rawValue: name) else { throw UnknownState(name: name) }
            return .repeated(state)
        }
    }

    private static func values(_ owner: WorkerEpoch, _ claims: [ClaimID]) -> [PostgresValue] {
        owner.values + claims.values
    }

    private static func attempts(_ rows: PostgresRows) throws -> [JobIdentity: PulledAttempt] {
        Dictionary(try rows.map { try PulledAttempt($0) }.map { ($0.job.identity, $0) }) { first, _ in first }
    }

    // MARK: The leader

    /// Offers the jobs of dead pull workers again.
    ///
    /// - Returns: how many.
    package func rescueClaims(term: Int64) async throws -> Int {
        try await pool.execute(SQL.pullRescue, [.int64(term)]).first?.get(0, as: Int.self) ?? 0
    }

    /// All claims of pull workers.
    package func timedClaims(term: Int64) async throws -> [TimedClaim] {
        try await pool.execute(SQL.pullClaims, [.int64(term)]).map { row in
            try TimedClaim(
                id: ClaimID(row),
                owner: WorkerEpoch(worker: row.get(3), epoch: row.get(4)), extensions: row.get(5),
                limit: .milliseconds(row.get(6, as: Int.self)),
                deadline: row.get(7, as: Int?.self).map { .milliseconds($0) })
        }
    }

    /// Ends an attempt that is over its time limit, unless its worker has reported progress since. A job that must not be repeated
    /// becomes indeterminate.
    package func expire(_ claim: TimedClaim, with failure: JobFailure, term: Int64) async throws -> PullReceipt {
        try await pool.withTransaction { session in
            let (values, identity) = (Self.values(claim.owner, [claim.id]), claim.id.identity)
            let unchanged: [PostgresValue] = [
                .int64(term), .text(identity.subsystem), .text(identity.key), .int64(claim.id.token),
                // Progress does not extend a deadline.
                failure.kind == .permanent ? .null : .int64(claim.extensions),
            ]
            // One locked job must not hold up the leader.
            try await session.script("set local lock_timeout = '1ms'")
            let answers = try await session.pipeline([
                (SQL.pullLock, values), (SQL.pullExpire, unchanged), (SQL.pullAttempts, values),
            ])
            let attempts = try Self.attempts(answers[2])
            guard !answers[1].isEmpty, let attempt = attempts[identity] else { return .stale }
            let failure =
                attempt.isRepeatable ? failure : JobFailure(.unsafe, code: failure.code, message: failure.message)
            let outcome = PulledOutcome(claim.id, .failed(failure))
            // The number of attempts ends these retries, however old the job is.
            let ageMax = attempt.ownership.age + RetryPolicy.ageDefault
            return try await Self.settle([outcome], attempts, "expire", claim.owner, ageMax) {
                try await session.pipeline($0)
            }[0]
        }
    }

    /// Deletes rows that pull workers no longer need.
    package func tidyClaims(term: Int64) async throws {
        try await pool.execute(SQL.pullTidy, [.int64(term), .int64(100_000)])
    }
}

extension Outcome {
    fileprivate var isSuccess: Bool { if case .succeeded = self { true } else { false } }
}
