import Synchronization

/// The body of a step, while it runs.
final class StepBody: Sendable {
    /// Why a step goes on only in a later attempt.
    struct Parked: Error {
        let ending: AttemptEnding
    }

    let name: String
    /// This step, or the outermost one that it is nested in.
    let outermost: String
    private let nested = Mutex<Parked?>(nil)

    init(_ name: String, in outer: StepBody?) { (self.name, outermost) = (name, outer?.outermost ?? name) }

    /// Set if a nested step has parked. Then this step parks too, whatever its body does.
    var parked: Parked? { nested.withLock(\.self) }

    func park(_ other: Parked) {
        nested.withLock { parked in parked = Parked(ending: max(other.ending, (parked ?? other).ending)) }
    }
}

extension AttemptSteps {
    /// One try of a step.
    private struct StepTry: Sendable {
        let visit: Visit
        let isRepeatable: Bool
        let retry: RetryPolicy?
        /// Set if it writes its intent before its body runs.
        let use: Int?

        var name: String { visit.name }
    }

    /// Carries the body of a step into another task. That is safe, because the caller only waits until this task has ended.
    private final class ShieldedBody: @unchecked Sendable {
        var body: ((String) async throws -> String)?
        let isCallerCancelled = Atomic(false)

        init(_ body: @escaping (String) async throws -> String) { self.body = body }

        func run(_ name: String) async throws -> String { try await body?(name) ?? "null" }
    }

    /// Runs a step unless it has ended.
    ///
    /// - Parameter body: gets the name under which the step is recorded, and returns JSON text.
    /// - Returns: that name, and the recorded JSON text.
    func run(
        _ declaration: StepDeclaration, isRepeatable: Bool, retry: RetryPolicy?,
        isolation: isolated (any Actor)? = #isolation, _ body: (String) async throws -> String
    ) async throws -> (name: String, output: String) {
        if let flaw = retry?.flawAsPolicyOfStep { throw StepError.invalid("the step '\(declaration.name)' \(flaw)") }
        let visit = try await visit(declaration, kind: .step)
        if isWindingDown, case .failed = visit.recordedEnd { await awaitUndosOfOtherTasks(beforeFailure: true) }
        if let end = visit.recordedEnd { return (visit.name, try await deliver(end, visit)) }
        let answer = try await notingAbandonment(of: visit, isRepeatable: isRepeatable) {
            try await awaitTurn(of: visit)
            // The ledger would not record its result, so its body must not run.
            if visit.row?.answer == .withdrawn { return StepAnswer.withdrawn }
            do { return try await runInProgress(visit, isRepeatable: isRepeatable, retry: retry, body) } catch let
                parked
                as StepBody.Parked
            {
                let branch = place.branch
                update { state in
                    guard state.record?.steps(within: visit.name).contains(where: state.attempt.isUnreached) == true
                    else { return }
                    state.attempt.detainedBranches.insert(branch)
                }
                guard let outer = place.body else { throw await park(at: visit.name, parked.ending) }
                outer.park(parked)
                throw JobSuspension()
            }
        }
        return (visit.name, try await deliver(answer, visit))
    }

    /// Keeps the attempt open meanwhile.
    private func runInProgress(
        _ visit: Visit, isRepeatable: Bool, retry: RetryPolicy?, isolation: isolated (any Actor)? = #isolation,
        _ body: (String) async throws -> String
    ) async throws -> StepAnswer {
        let (place, task) = (place, Self.currentTask)
        if isDryRun {
            _ = try await write(.start(), step: visit.name)
            throw StepBody.Parked(ending: .wait)
        }
        // Inside another step it is too late to stop.
        if !isRepeatable, place.body == nil, shouldHandBack() {
            throw StepBody.Parked(ending: AttemptEnding(rank: .handBack, outcome: .handedBack))
        }
        try await stopAfterGrace()
        let (use, isOwnTask) = try update { state in
            let isOwnTask = state.attempt[branch: place.branch].task == task
            if place.body == nil {
                if state.attempt.isClosed { throw JobSuspension() }
                state.attempt.beginStep(visit.name, inChildTask: isOwnTask ? nil : task)
            }
            if visit.undo != nil { state.grace.steps += 1 }
            // The body can call gaia.record_step.
            state.hasWritten = true
            return (state.attempt.progress, isOwnTask)
        }
        defer { update { $0.attempt.endStep(visit.name) } }
        let hasIntent = !isRepeatable || visit.undo != nil
        let step = StepTry(visit: visit, isRepeatable: isRepeatable, retry: retry, use: hasIntent ? use : nil)
        let result: Result<StepAnswer, any Error>
        do {
            let isShielded = hasIntent && !isOwnTask
            result = .success(
                isShielded ? try await shield(step, body) : try await run(step, isUnwanted: { false }, body))
        } catch { result = .failure(error) }
        if visit.undo != nil { endProtectedStep() }
        try await stopAfterGrace()
        let answer = try result.get()
        // The step has ended, so no replay can reach the steps in its body any more. gaia.is_guarded has the same rule.
        update { state in
            for nested in state.record?.steps(within: visit.name) ?? [] { state.attempt.reach(nested) }
        }
        return answer
    }

    /// Runs a step in a task of its own. Otherwise the error of another child task would cancel it, and nobody would know whether it
    /// has had its effect.
    private func shield(
        _ step: StepTry, isolation: isolated (any Actor)? = #isolation, _ body: (String) async throws -> String
    ) async throws -> StepAnswer {
        try await withoutActuallyEscaping(body) { (borrowed) async throws -> StepAnswer in
            _ = isolation
            let shielded = ShieldedBody(borrowed)
            // The task can outlive this scope by a moment, and the body must not.
            defer { shielded.body = nil }
            return try await self.runInOwnTask(step, shielded)
        }
    }

    private func runInOwnTask(_ step: StepTry, _ body: ShieldedBody) async throws -> StepAnswer {
        let task = try update { state -> Task<StepAnswer, any Error> in
            if state.attempt.isOver { throw JobSuspension() }
            if state.attempt.isInterrupted { throw CancellationError() }
            let task = Task<StepAnswer, any Error> {
                try await self.run(step, isUnwanted: { body.isCallerCancelled.load(ordering: .relaxed) }, body.run)
            }
            state.shielded.insert(task)
            return task
        }
        defer { update { _ = $0.shielded.remove(task) } }
        return try await withTaskCancellationHandler {
            try await task.value
        } onCancel: {
            body.isCallerCancelled.store(true, ordering: .relaxed)
        }
    }

    /// - Throws: ``StepBody/Parked`` if the step goes on later.
    private func run(
        _ step: StepTry, isUnwanted: () -> Bool, isolation: isolated (any Actor)? = #isolation,
        _ body: (String) async throws -> String
    ) async throws -> StepAnswer {
        if let use = step.use {
            if let end = try await start(step, use: use) { return end }
            if Task.isCancelled || isUnwanted() || mustStopAfterGrace
                || read({ $0.attempt.isOver || $0.attempt.isInterrupted })
            {
                try await forget(step)
                throw CancellationError()
            }
        }
        let own = StepBody(step.name, in: place.body)
        var inner = place
        inner.body = own
        let (began, limitWait) = (ContinuousClock.now, step.isRepeatable ? LimitBound.waitDefault : LimitBound.waitLong)
        let output: String
        var options = step.visit.options
        do {
            output = try await Self.$place.withValue(inner) {
                try await LimitBound.$waitDefault.withValue(limitWait) { try await body(step.name) }
            }
        } catch let error as UnstorableOutput {
            // The body has returned, so the step is done.
            output = "null"
            options.outputError = error.reason
        } catch {
            guard let parked = own.parked else { return try await fail(step, with: error) }
            throw Self.parking(step, after: parked)
        }
        if let parked = own.parked { throw Self.parking(step, after: parked) }
        let answer = try await write(
            .record(output: output, took: .now - began), step: step.name, options: options)
        update { $0.started[step.name] = nil }
        return answer
    }

    /// A nested step goes on later. The outer body may have had its effect before that, so its intent stays.
    private static func parking(_ step: StepTry, after nested: StepBody.Parked) -> StepBody.Parked {
        if step.isRepeatable { return nested }
        let error = StepError.indeterminate(step: step.name, reason: "a step inside it must run again")
        return StepBody.Parked(ending: AttemptEnding(rank: .indeterminate, outcome: .failed(error.failure)))
    }

    /// Writes the intent. Returns the end of the step if it has one already.
    private func start(_ step: StepTry, use: Int) async throws -> StepAnswer? {
        var options = step.visit.options
        options.isRepeatable = step.isRepeatable
        let answer: StepAnswer
        do { answer = try await send(.start(use: use), step: step.name, options: options) } catch {
            // The ledger may have the intent, although its answer has not come.
            try await forget(step)
            throw error
        }
        guard answer == .started || answer == .running else { return try Self.accepted(answer, step: step.name) }
        if !step.isRepeatable { update { $0.started[step.name] = "it was still running when the attempt ended" } }
        return nil
    }

    private func forget(_ step: StepTry) async throws {
        guard let use = step.use else { return }
        _ = try await write(.forget(use: use), step: step.name)
        update { $0.started[step.name] = nil }
    }

    /// Decides what the error of a body means. Returns the end of the step if it has one now.
    private func fail(_ step: StepTry, with error: any Error) async throws -> StepAnswer {
        let hadNoEffect = (error as? JobFailure).map { $0.kind != .unsafe } ?? (error is JobSnooze)
        var isOfLibrary = error is ClaimLost || error is JobSuspension || error is StepError
        // A nested step has failed for good.
        if case StepError.failed = error { isOfLibrary = false }
        if isOfLibrary || Task.isCancelled || read(\.attempt.isInterrupted) {
            if hadNoEffect { try await forget(step) }
            throw error
        }
        var failure = JobFailure(error)
        if let later = AttemptEnding.later(after: error) {
            if hadNoEffect || step.isRepeatable && read(\.isJobRepeatable) {
                try await forget(step)
                throw StepBody.Parked(ending: later)
            }
            // A lock or a limit has thrown, and the effect may have come before that.
            failure = JobFailure(.unsafe, code: failure.code, message: failure.message)
        }
        let options = StepOptions(
            undo: step.visit.options.undo, attemptsMax: step.retry?.attemptsMax, backoff: step.retry?.backoff,
            hadNoEffect: hadNoEffect, within: step.visit.options.within)
        let answer = try await write(.fail(failure), step: step.name, options: options)
        update { $0.started[step.name] = answer == .started ? failure.description : nil }
        let ending: AttemptEnding
        switch answer {
        case .retrying(let failures):
            ending = AttemptEnding(
                rank: .stepRetry,
                outcome: .stepFailed(failure.from(step: step.name), failures: failures, backoff: step.retry?.backoff),
                number: step.visit.row?.number ?? .max)
        case .started:
            let error = StepError.indeterminate(step: step.name, reason: failure.description)
            ending = AttemptEnding(rank: .indeterminate, outcome: .failed(error.failure))
        default: return answer
        }
        throw StepBody.Parked(ending: ending)
    }
}

extension RetryPolicy {
    /// Why a step cannot have this policy, or nil.
    fileprivate var flawAsPolicyOfStep: String? {
        if ageMax != nil { return "cannot have an 'ageMax'; set it in the retry policy of its job" }
        guard (1...Self.attemptsCeiling).contains(attemptsMax) else {
            return "needs an 'attemptsMax' from 1 to \(Self.attemptsCeiling)"
        }
        do { _ = try Backoff(parsing: backoff.description) } catch { return "cannot have its backoff: \(error)" }
        return nil
    }
}
