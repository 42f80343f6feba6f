import FleetModel
import PostgresClient

/// The end of one attempt. It is written only if the attempt's epoch and token still own the job.
package struct Completion: Sendable {
    package let identity: JobIdentity
    package let owner: WorkerEpoch
    package let token: Int64
    package let attempt: Int
    package private(set) var settlement: Settlement
    /// What to write instead if the ledger has no unfinished at-most-once step. A worker cannot know that: a write that it has given
    /// up on can still be committed.
    package private(set) var ifStepsFinished: Settlement?
    /// The server that has stored the jobs of this attempt, and the facts that decide what to write if the ledger has moved.
    fileprivate var enqueued: (server: String, isRepeatable: Bool, isUndoing: Bool)?
    /// For its error, if the batch has the completions of several workers.
    package var workerName: String?
    /// Whether the worker hands the job back before its handler has begun. Such a job can still expire.
    package var isUnseen = false
    /// The ending that the ledger has taken over: see ``CompletionAnswer/deferred``. The settlement is `suspend` then.
    package private(set) var deferred: Settlement?
    private let hasSteps: Bool

    /// - Parameter hasSteps: pass false only if no attempt of the job has written a step. That saves two statements.
    package init(
        identity: JobIdentity, owner: WorkerEpoch, token: Int64, attempt: Int, settlement: Settlement,
        ifStepsFinished: Settlement? = nil, hasSteps: Bool = true
    ) {
        self.hasSteps = hasSteps
        self.identity = identity
        self.owner = owner
        self.token = token
        self.attempt = attempt
        self.settlement = settlement
        self.ifStepsFinished = ifStepsFinished
    }

    fileprivate mutating func assumeStepsFinished() { settlement = ifStepsFinished.take() ?? settlement }

    fileprivate mutating func markDeferred() { (deferred, settlement) = (settlement, .suspend) }

    /// Whether it ends a job with steps, which may have to wait for its children or run its undos first.
    fileprivate var canBeDeferred: Bool {
        guard hasSteps else { return false }
        switch settlement {
        case .succeed, .succeedWithoutOutput, .discard, .cancel: return true
        case .retry, .snooze, .suspend, .markIndeterminate, .handBack, .awaitLimit: return false
        }
    }

    fileprivate var output: String? { if case .succeed(let output) = settlement { output } else { nil } }

    fileprivate func error(worker: String) -> String? {
        settlement.errorDocument(attempt: attempt, worker: workerName ?? worker)
    }

    /// Makes a success count only if the ledger is still on the server that has stored the attempt's jobs: see `EnqueuedJobs`.
    /// Otherwise the job runs again, or waits for an operator. The same holds for an attempt that has undone a cancelled job.
    ///
    /// - Parameter server: nil if the attempt has enqueued no jobs.
    package mutating func requireJobs(enqueuedOn server: String?, isRepeatable: Bool, isUndoing: Bool) {
        enqueued = server.map { ($0, isRepeatable, isUndoing) }
    }

    /// Whether the ledger can write another settlement than this one.
    package var isConditional: Bool { ifStepsFinished != nil || enqueued != nil || canBeDeferred }

    /// Replaces the settlement if the attempt's jobs were stored on another server.
    fileprivate mutating func assume(server: String) {
        guard let (known, isRepeatable, isUndoing) = enqueued, known != server else { return }
        func replacement(_ settlement: Settlement) -> Settlement {
            switch settlement {
            case .succeed, .succeedWithoutOutput: break
            case .cancel where isUndoing: break
            // Its jobs cannot start before a later attempt has enqueued them again.
            default: return settlement
            }
            let reason =
                "the database has restarted or failed over, and may have lost jobs that this attempt has enqueued"
            guard isRepeatable else {
                let advice = "the attempt has otherwise succeeded; enqueue the missing jobs, then resolve it"
                return .markIndeterminate(JobFailure(.unsafe, code: "workflow.lost", message: "\(reason); \(advice)"))
            }
            let failure = JobFailure(.transient, code: "workflow.lost", message: "\(reason); it runs again")
            return .retry(failure, delay: .zero, spendsAttempt: false)
        }
        (settlement, ifStepsFinished, enqueued) = (replacement(settlement), ifStepsFinished.map(replacement), nil)
    }
}

/// The result of a completion.
package enum CompletionAnswer: Sendable, Equatable {
    /// Written. `waiters` are repeats that also get the result; only a final state has any.
    case settled(finishedAt: PostgresTimestamp?, attempt: Int, waiters: [Waiter])
    /// The job must wait for its children or run its undos before it ends. The leader ends it later, and publishes its result.
    case deferred
    /// The token no longer owns the job, so the outcome is ignored.
    case fenced
}

/// A job whose completion was written.
struct CompletedJob: JobRow, Sendable {
    let subsystem, key: String
    let attempt: Int
    let finishedAt: PostgresTimestamp?
}

/// A repeat that was parked.
package struct Waiter: Sendable, Hashable {
    package let identity: JobIdentity
    /// Nil if there is no reply queue, and only the scheduled recheck must be deleted.
    package let replyTo: String?
    package let correlationID: String

    package init(identity: JobIdentity, replyTo: String?, correlationID: String) {
        self.identity = identity
        self.replyTo = replyTo
        self.correlationID = correlationID
    }

    init(subsystem: String, key: String, replyTo: String?, correlationID: String) {
        self.init(identity: JobIdentity(subsystem: subsystem, key: key), replyTo: replyTo, correlationID: correlationID)
    }

    package static func == (left: Waiter, right: Waiter) -> Bool {
        left.identity == right.identity && left.replyTo.map(ExactText.init) == right.replyTo.map(ExactText.init)
            && ExactText(left.correlationID) == ExactText(right.correlationID)
    }

    package func hash(into hasher: inout Hasher) {
        hasher.combine(identity)
        hasher.combine(ExactText(correlationID))
    }
}

extension FleetStore {
    /// Like ``complete(_:worker:then:)``, for attempts with steps or children. Afterwards each completion has the settlement that was written.
    /// If the ledger has deferred an ending, the answer is the one for `suspend`, because the worker has the same to do.
    package func complete(
        deciding completions: inout [Completion], worker: String,
        then statements: PostgresQuery<Void> = .skipped(())
    ) async throws -> [CompletionAnswer] {
        func write(_ indices: some Collection<Int>) async throws -> [CompletionAnswer] {
            while true {
                let servers = indices.compactMap { completions[$0].enqueued?.server }
                do {
                    return try await complete(
                        indices.map { completions[$0] }, worker: worker,
                        then: servers.isEmpty ? statements : statements.before(Self.requiring(servers: servers)))
                } catch  where DatabaseFault.isOtherServer(error) {
                    let current = try await server()
                    for index in indices { completions[index].assume(server: current) }
                }
            }
        }
        if !completions.contains(where: \.isConditional) {
            return try await complete(completions, worker: worker, then: statements)
        }
        var answers = try await write(completions.indices)
        let open = completions.indices.filter { completions[$0].ifStepsFinished != nil && answers[$0] == .fenced }
        for index in open { completions[index].assumeStepsFinished() }
        let second = try await write(open)
        for (index, answer) in zip(open, second) { answers[index] = answer }
        for index in answers.indices where answers[index] == .deferred {
            completions[index].markDeferred()
            answers[index] = .settled(finishedAt: nil, attempt: completions[index].attempt, waiters: [])
        }
        return answers
    }

    /// Completes a batch in one round trip. A second one reads the completions back that matched no row, if there are any.
    ///
    /// - Parameter statements: they run in the same transaction.
    /// - Returns: an answer for each, in the same order.
    /// - Throws: `PostgresError`. After `.outcomeUnknown` make the same call again: completions that the lost commit wrote are
    ///   found by their tokens.
    package func complete(
        _ completions: [Completion], worker: String, then statements: PostgresQuery<Void> = .skipped(())
    ) async throws -> [CompletionAnswer] {
        if completions.isEmpty { return [] }
        var positions = [JobIdentity: Int](minimumCapacity: completions.count)
        for (index, completion) in completions.enumerated() { positions[completion.identity] = index }
        precondition(positions.count == completions.count, "the batch contains a job twice")
        let write = Self.succeeding(completions) ?? Self.writing(completions, worker: worker)
        let waits = Self.suspending(completions).before(Self.awaitingLimits(completions))
            .before(Self.forgettingStarts(completions))
        let deferring = Self.deferring(completions, worker: worker)
        let (deferred, completed, waiters) = try await lockingJobs(
            deferring.and(write, Self.waiters(keys: completions.keys)).before(statements).before(waits))

        var answers = [CompletionAnswer](repeating: .fenced, count: completions.count)
        var written = 0
        func note(_ identity: JobIdentity, attempt: Int, finishedAt: PostgresTimestamp?) {
            guard let position = positions[identity] else { return }
            let isFinal = completions[position].settlement.state.isFinal
            answers[position] = .settled(
                finishedAt: finishedAt, attempt: attempt, waiters: isFinal ? waiters[identity] ?? [] : [])
            written += 1
        }
        for job in completed { note(job.identity, attempt: job.attempt, finishedAt: job.finishedAt) }
        for identity in deferred {
            guard let position = positions[identity] else { continue }
            answers[position] = .deferred
            written += 1
        }
        if written < completions.count {
            let open = zip(completions, answers).filter { $1 == .fenced }.map(\.0)
            let query = SQL.readBack(
                subsystems: open.subsystems, keys: open.keys, tokens: open.tokens, workers: open.workers,
                epochs: open.epochs)
            for row in try await pool.execute(query) {
                // If the state is the one that we want to write, an earlier call wrote it and its answer was lost.
                guard let position = positions[row.identity],
                    completions[position].settlement.state.rawValue == row.state
                else { continue }
                note(row.identity, attempt: row.attempt, finishedAt: row.finishedAt)
            }
        }
        return answers
    }

    /// Frees jobs that do not run, but that this epoch may have claimed by a call whose answer was lost.
    package func disown(_ identities: [JobIdentity], by owner: WorkerEpoch) async throws {
        try await disown(claims(of: identities, by: owner))
    }

    /// Asks the leader to publish the results of these jobs. Unfinished jobs are skipped.
    package func publishResults(of identities: [JobIdentity]) async throws {
        try await pool.execute(SQL.publishResults(subsystems: identities.subsystems, keys: identities.keys))
    }

    /// The claims that an epoch has on these jobs.
    package func claims(of identities: [JobIdentity], by owner: WorkerEpoch) async throws -> [ClaimID] {
        try await pool.execute(
            SQL.owned(
                subsystems: identities.subsystems, keys: identities.keys, worker: owner.worker, epoch: owner.epoch))
    }

    /// The write names tokens, because it can reach the database late, after this epoch has claimed and started the jobs again.
    package func disown(_ claims: [ClaimID]) async throws {
        if claims.isEmpty { return }
        try await pool.execute(SQL.disown(subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens))
    }

    /// Deletes waiters that got their result.
    package func answered(_ waiters: [Waiter]) async throws {
        if waiters.isEmpty { return }
        try await pool.execute(
            SQL.answered(
                subsystems: waiters.map(\.identity.subsystem), keys: waiters.map(\.identity.key),
                replyTos: waiters.map(\.replyTo), correlationIDs: waiters.map(\.correlationID)))
    }

    /// The waiters of jobs that have ended.
    package func waiters(of identities: [JobIdentity]) async throws -> [Waiter] {
        if identities.isEmpty { return [] }
        var waiters = try await pool.execute(Self.waiters(keys: identities.keys))
        return identities.flatMap { waiters.removeValue(forKey: $0) ?? [] }
    }

    /// The waiters of the jobs with these keys. A recheck is listed only if its job has no waiter, because it is deleted with the waiters.
    package static func waiters(keys: [String]) -> PostgresQuery<[JobIdentity: [Waiter]]> {
        SQL.waiters(keys: keys).map { (waiters: [Waiter]) in
            Dictionary(grouping: waiters, by: \.identity).mapValues {
                $0.count == 1 ? $0 : $0.filter { $0.replyTo != nil }
            }
        }
    }

    /// The short statement for a batch of successes. Nil if any attempt has ended in another way.
    private static func succeeding(_ completions: [Completion]) -> PostgresQuery<[CompletedJob]>? {
        var outputs: [String?] = []
        for completion in completions {
            guard case .succeed(let output) = completion.settlement, completion.ifStepsFinished == nil else {
                return nil
            }
            outputs.append(output)
        }
        return SQL.succeed(
            subsystems: completions.subsystems, keys: completions.keys, tokens: completions.tokens, outputs: outputs,
            workers: completions.workers, epochs: completions.epochs)
    }

    /// The statements that offer the endings of jobs with steps to the ledger, if the batch has any. They return the jobs that it has
    /// taken over. They must precede the completion in its transaction, which then skips those jobs, because they no longer run.
    private static func deferring(_ completions: [Completion], worker: String) -> PostgresQuery<[JobIdentity]> {
        let ending = completions.filter(\.canBeDeferred)
        if ending.isEmpty { return .skipped([]) }
        let query: PostgresQuery<[JobIdentity]> = SQL.deferEndings(
            subsystems: ending.subsystems, keys: ending.keys, tokens: ending.tokens, workers: ending.workers,
            epochs: ending.epochs, states: ending.map { $0.settlement.state.rawValue },
            errors: ending.map { $0.error(worker: worker) }, outputs: ending.map { $0.output })
        if ending.count == completions.count { return query }
        return query.after(
            SQL.lockClaims(subsystems: completions.subsystems, keys: completions.keys, tokens: completions.tokens))
    }

    /// The statement that makes jobs wait in their steps, if any of them does. It must follow the completion, in its transaction.
    private static func suspending(_ completions: [Completion]) -> PostgresQuery<Void> {
        let suspended = completions.filter { $0.settlement == .suspend }
        if suspended.isEmpty { return .skipped(()) }
        return SQL.suspend(subsystems: suspended.subsystems, keys: suspended.keys, tokens: suspended.tokens).map { _ in
        }
    }

    /// The statement for the jobs that no handler has seen, if there are any. It must follow the completion, in its transaction.
    private static func forgettingStarts(_ completions: [Completion]) -> PostgresQuery<Void> {
        let unseen = completions.filter(\.isUnseen)
        if unseen.isEmpty { return .skipped(()) }
        return SQL.forgetStarts(subsystems: unseen.subsystems, keys: unseen.keys, tokens: unseen.tokens).map { _ in }
    }

    /// The statement that makes jobs wait for their limits, if any of them does. It must follow the completion, in its transaction.
    package static func awaitingLimits(_ completions: [Completion]) -> PostgresQuery<Void> {
        let waits = completions.compactMap { completion -> (job: JobIdentity, wait: LimitWait)? in
            if case .awaitLimit(let wait) = completion.settlement { (completion.identity, wait) } else { nil }
        }
        if waits.isEmpty { return .skipped(()) }
        return SQL.awaitLimits(
            subsystems: waits.map(\.job.subsystem), keys: waits.map(\.job.key), limits: waits.map(\.wait.name),
            units: waits.map { Int64($0.wait.units) }, pauses: waits.map(\.wait.pause)
        ).map { _ in }
    }

    /// The statements that claim and complete plain jobs, for a benchmark that runs them from C.
    package static var claimAndCompleteSQL: (claim: String, complete: String) {
        let claim = claimingNew([], by: WorkerEpoch(worker: 0, epoch: 0))
        let complete = SQL.succeed(subsystems: [], keys: [], tokens: [], outputs: [], workers: [], epochs: [])
        return (claim.sql, complete.sql)
    }

    /// The statements that write a settlement, for a transaction that has locked the job and checked its claim. They return the
    /// completion as it was written.
    package static func completing(_ completion: Completion, worker: String) -> PostgresQuery<Completion> {
        deferring([completion], worker: worker).before(writing([completion], worker: worker)).map {
            (deferred: [JobIdentity]) -> Completion in
            var written = completion
            if !deferred.isEmpty { written.markDeferred() }
            return written
        }
    }

    private static func writing(_ completions: [Completion], worker: String) -> PostgresQuery<[CompletedJob]> {
        var delays: [Duration?] = []
        var spends: [Bool] = []
        for completion in completions {
            var (delay, spent) = (Duration?.none, true)
            switch completion.settlement {
            case .succeed, .succeedWithoutOutput, .discard, .markIndeterminate, .cancel: break
            case .retry(_, let pause, let spendsAttempt): (delay, spent) = (pause, spendsAttempt)
            case .snooze(let pause): (delay, spent) = (pause, false)
            case .suspend, .handBack, .awaitLimit: spent = false
            }
            delays.append(delay)
            spends.append(spent)
        }
        return SQL.complete(
            subsystems: completions.subsystems, keys: completions.keys, tokens: completions.tokens,
            states: completions.map { $0.settlement.state.rawValue }, outputs: completions.map { $0.output },
            errors: completions.map { $0.error(worker: worker) }, delays: delays,
            spendsAttempt: spends, workers: completions.workers, epochs: completions.epochs,
            needsStartedStep: completions.map { $0.ifStepsFinished != nil })
    }
}

extension [Completion] {
    fileprivate var subsystems: [String] { map { $0.identity.subsystem } }
    fileprivate var keys: [String] { map { $0.identity.key } }
    fileprivate var tokens: [Int64] { map { $0.token } }
    fileprivate var workers: [Int64] { map { $0.owner.worker } }
    fileprivate var epochs: [Int] { map { $0.owner.epoch } }
}
