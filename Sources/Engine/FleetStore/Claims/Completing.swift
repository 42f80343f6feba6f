import FleetModel
import PostgresClient

/// A job whose completion was written.
struct CompletedJob: JobRow, Sendable {
    let subsystem, key: String
    let attempt: Int
    let finishedAt: PostgresTimestamp?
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

    /// Completes a batch, usually in one round trip. A batch of plain successes takes the short way, and all that this leaves takes the
    /// general one.
    ///
    /// - Parameter statements: they run in the same transaction, and again if there is a second one.
    /// - Returns: an answer for each, in the same order.
    /// - Throws: `PostgresError`. After `.outcomeUnknown` make the same call again: completions that the lost commit wrote are
    ///   found by their tokens.
    package func complete(
        _ completions: [Completion], worker: String, then statements: PostgresQuery<Void> = .skipped(())
    ) async throws -> [CompletionAnswer] {
        guard let owner = completions.first?.owner else { return [] }
        let places = completions.compactMap { $0.owner == owner ? $0.placeOfPlainSuccess : nil }
        guard places.count == completions.count else {
            return try await completeInGeneral(completions, worker: worker, then: statements)
        }
        let query = SQL.succeed(
            subsystems: completions.subsystems, keys: completions.keys, tokens: completions.tokens, places: places,
            outputs: completions.map { $0.output }, worker: owner.worker, epoch: owner.epoch)
        var answers = [CompletionAnswer](repeating: .fenced, count: completions.count)
        let stored = try await lockingJobs(query.before(statements))
        for position in stored.positions {
            answers[position] = .settled(
                finishedAt: stored.finishedAt, attempt: completions[position].attempt, waiters: [])
        }
        let open = answers.indices.filter { answers[$0] == .fenced }
        if open.isEmpty { return answers }
        let rest = try await completeInGeneral(open.map { completions[$0] }, worker: worker, then: statements)
        for (position, answer) in zip(open, rest) { answers[position] = answer }
        return answers
    }

    /// Takes one round trip. A second one reads the completions back that matched no row, if there are any.
    private func completeInGeneral(_ completions: [Completion], worker: String, then statements: PostgresQuery<Void>)
        async throws -> [CompletionAnswer]
    {
        let positions = completions.positions
        let write = Self.writing(completions, worker: worker)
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

    /// The statements that offer the endings of jobs with steps to the ledger, if the batch has any. They return the jobs that it has
    /// taken over. They must precede the completion in its transaction, which then skips those jobs, because they no longer run.
    /// They also lock the batch if the completion must read its steps.
    private static func deferring(_ completions: [Completion], worker: String) -> PostgresQuery<[JobIdentity]> {
        let ending = completions.filter(\.canBeDeferred)
        func locking(before query: PostgresQuery<[JobIdentity]>) -> PostgresQuery<[JobIdentity]> {
            query.after(
                SQL.lockClaims(subsystems: completions.subsystems, keys: completions.keys, tokens: completions.tokens))
        }
        if ending.isEmpty {
            return completions.contains { $0.ifStepsFinished != nil } ? locking(before: .skipped([])) : .skipped([])
        }
        let query: PostgresQuery<[JobIdentity]> = SQL.deferEndings(
            subsystems: ending.subsystems, keys: ending.keys, tokens: ending.tokens, workers: ending.workers,
            epochs: ending.epochs, states: ending.map { $0.settlement.state.rawValue },
            errors: ending.map { $0.error(worker: worker) }, outputs: ending.map { $0.output })
        return ending.count == completions.count ? query : locking(before: query)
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
        let complete = SQL.succeed(subsystems: [], keys: [], tokens: [], places: [], outputs: [], worker: 0, epoch: 0)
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

    fileprivate var positions: [JobIdentity: Int] {
        var positions = [JobIdentity: Int](minimumCapacity: count)
        for (index, completion) in enumerated() { positions[completion.identity] = index }
        precondition(positions.count == count, "the batch contains a job twice")
        return positions
    }
}
