import Synchronization

/// The steps of one attempt, and what they mean for its outcome. The worker and the `JobRunner` of GAIAFleetTesting both use it.
///
/// ```
///  open ──a wait is not over──▶ open, with waiters ──no step is in progress for `linger`──▶ closed: all throw JobSuspension
/// ```
///
/// A wait does not throw at once, because its task group would cancel the steps beside it. Nothing begins after it has thrown, because
/// a handler that catches the error would take the wrong branch.
package final class AttemptSteps: Sendable {
    private typealias Finished = [[UInt8]: (kind: StepKind, answer: StepAnswer)]

    private struct State {
        var names: Set<ExactText> = []
        /// The steps that must not be repeated and have begun without a result, each with the reason.
        var started: [ExactText: (name: String, reason: String)] = [:]
        var read: Task<Finished, any Error>?
        var finished: Finished?
        var inProgress = 0
        /// Counts the steps that have begun.
        var begun = 0
        /// The tasks that wait for the end of the attempt, each with the outcome that it needs.
        var waiters: [ExactText: (isHandBack: Bool, release: AsyncStream<Never>.Continuation)] = [:]
        var isClosed = false
        /// Set when the waiters are released.
        var outcome: Outcome?
        /// The task of the handler itself.
        var root: Int?
        /// The steps whose bodies have thrown, until the handler goes on and the ledger records that.
        var thrown: [ExactText: (task: Int, error: CaughtError)] = [:]
        /// What the steps have thrown in this attempt, oldest first. Only the last error of each step is kept.
        var failures: [(step: ExactText, failure: JobFailure)] = []
        /// The steps that have thrown their recorded error in this attempt. The next use of such a name runs its body.
        var rethrown: Set<ExactText> = []
        /// The waits that have failed or timed out. Their errors are in `thrown` too, but their names stay used.
        var failedWaits: Set<ExactText> = []
        /// The tasks that have got the job's cancellation.
        var undoing: Set<Int> = []
        /// The error of the last step of each such task. A task group drops it if another task has thrown first.
        var undoErrors: [Int: any Error] = [:]
        /// The tasks of the steps that must not be repeated, and of all steps and waits of an undo.
        var shielded: Set<Task<StepAnswer, any Error>> = []
        var isInterrupted = false
        var stepEndedAt: ContinuousClock.Instant?
    }

    /// Carries the body of a step into another task. That is safe, because the caller only waits until this task has ended.
    private final class ShieldedBody: @unchecked Sendable {
        var body: (() async throws -> String)?
        let isCallerCancelled = Atomic(false)

        init(_ body: @escaping () async throws -> String) { self.body = body }

        func run() async throws -> String { try await body?() ?? "null" }
    }

    /// Tells the tasks apart that exist at the same time.
    private static var currentTask: Int { withUnsafeCurrentTask { $0?.hashValue ?? 0 } }

    /// The step whose body this task runs.
    @TaskLocal private static var enclosing: (attempt: ObjectIdentifier, name: String)?

    /// How long an attempt stays open for concurrent tasks that are about to begin a step.
    package static let lingerDefault: Duration = .milliseconds(5)

    private let ledger: any StepLedger
    private let hasSteps: Bool
    private let isUndoing: Bool
    private let linger: Duration
    private let shouldHandBack: @Sendable () -> Bool
    private let state = Mutex(State())

    /// - Parameters:
    ///   - hasSteps: whether earlier attempts have written steps. Otherwise nothing is read.
    ///   - isUndoing: whether the job was cancelled, and runs only to undo its steps.
    ///   - shouldHandBack: asked before a step that must not be repeated. True if the worker stops, and the job can run again.
    package init(
        _ ledger: any StepLedger, hasSteps: Bool, isUndoing: Bool = false, linger: Duration = lingerDefault,
        shouldHandBack: @escaping @Sendable () -> Bool = { false }
    ) {
        (self.ledger, self.hasSteps, self.linger, self.shouldHandBack) = (ledger, hasSteps, linger, shouldHandBack)
        self.isUndoing = isUndoing
    }

    // MARK: The end of the attempt

    /// Runs the handler, and then waits for its steps that must not be repeated. Only a cancellation of this task reaches them.
    func runHandler(_ handler: () async throws -> String) async throws -> String {
        let task = Self.currentTask
        let isInMiddleware = state.withLock { exchange(&$0.root, with: task) != nil }
        if isInMiddleware { return try await handler() }
        return try await withTaskCancellationHandler {
            let result: Result<String, any Error>
            do { result = .success(try await handler()) } catch { result = .failure(error) }
            while let step = shieldedStepOrClose() {
                _ = await step.result
                state.withLock { _ = $0.shielded.remove(step) }
            }
            if case .failure(let error) = result, !(error is JobCancellation) { throw error }
            if let error = state.withLock({ $0.undoErrors.values.first }) { throw error }
            return try result.get()
        } onCancel: {
            let steps = self.state.withLock { state -> Set<Task<StepAnswer, any Error>> in
                state.isInterrupted = true
                return state.shielded
            }
            for step in steps { step.cancel() }
        }
    }

    private func shieldedStepOrClose() -> Task<StepAnswer, any Error>? {
        state.withLock { state in
            if state.shielded.isEmpty { state.isClosed = true }
            return state.shielded.first
        }
    }

    /// When this attempt last ended a step or a wait. The attempts and the age of its job have started again then.
    package var stepEndedAt: ContinuousClock.Instant? { state.withLock { $0.stepEndedAt } }

    /// Whether a ``JobSuspension`` was thrown.
    var isSuspended: Bool { state.withLock { $0.outcome != nil } }

    /// The final outcome of the attempt. No step begins after this call.
    ///
    /// - Parameters:
    ///   - outcome: how the handler has ended.
    ///   - timeout: the time limit of the job's type.
    ///   - isFinished: whether to assume that no at-most-once step is unfinished.
    ///   - undoReason: why the job was cancelled, if it runs only to undo its steps.
    package func end(
        _ outcome: Outcome, after interruption: Interruption?, timeout: Duration, isFinished: Bool = false,
        undoReason: String? = nil
    ) -> Outcome {
        let (suspension, started, waiters) = state.withLock { state in
            state.isClosed = true
            return (state.outcome, state.started.min { $0.key < $1.key }?.value, exchange(&state.waiters, with: [:]))
        }
        for waiter in waiters.values { waiter.release.finish() }
        let unfinished = isFinished ? nil : started.map { StepError.indeterminate(step: $0.name, reason: $0.reason) }
        return namingStep(of: outcome).after(
            interruption, timeout: timeout, suspension: suspension, unfinished: unfinished, undoReason: undoReason)
    }

    /// If the handler has ended with an error that a step threw, adds the name of that step. An error is a value and has no identity,
    /// so we take the last step that has thrown an equal one.
    private func namingStep(of outcome: Outcome) -> Outcome {
        guard case .failed(let failure) = outcome, failure.step == nil else { return outcome }
        let step = state.withLock { $0.failures.last { $0.failure == failure }?.step }
        return .failed(failure.from(step: step?.text))
    }

    /// Returns an error when the attempt is closed, or when the task is cancelled. In that case the attempt goes on without this wait.
    private func suspend(at name: String, isHandBack: Bool) async -> any Error {
        let (released, release) = AsyncStream.makeStream(of: Never.self)
        release.onTermination = { _ in self.state.withLock { $0.waiters[ExactText(name)] = nil } }
        let isClosed = state.withLock { state in
            if !state.isClosed { state.waiters[ExactText(name)] = (isHandBack, release) }
            return state.isClosed
        }
        if isClosed { release.finish() }
        closeWhenIdle()
        for await _ in released {}
        return state.withLock(\.isClosed) ? JobSuspension() : CancellationError()
    }

    private func closeWhenIdle() {
        guard let begun = state.withLock({ $0.inProgress == 0 && !$0.waiters.isEmpty ? $0.begun : nil }) else { return }
        Task {
            // This task is never cancelled.
            try? await Task.sleep(for: linger)
            let waiters = state.withLock { state -> [AsyncStream<Never>.Continuation] in
                guard state.begun == begun, !state.waiters.isEmpty else { return [] }
                state.isClosed = true
                state.outcome = state.waiters.values.contains(where: \.isHandBack) ? .handedBack : .suspended
                return exchange(&state.waiters, with: [:]).values.map(\.release)
            }
            for waiter in waiters { waiter.finish() }
        }
    }

    // MARK: Steps and waits

    /// Runs a step unless it is recorded.
    ///
    /// - Parameter body: returns JSON text.
    /// - Returns: the recorded JSON text.
    func run(
        _ name: String, isRepeatable: Bool, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> String
    ) async throws -> String {
        let task = Self.currentTask
        return try await shieldIfUndoing(name) { try await runStep(name, isRepeatable: isRepeatable, for: task, body) }
    }

    private func runStep(
        _ name: String, isRepeatable: Bool, for task: Int, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> String
    ) async throws -> String {
        let answer = try await perform(name, kind: .step, for: task) {
            if isRepeatable { return try await record(name, for: task, body) }
            // Inside another step it is too late to stop.
            if enclosingStep == nil, shouldHandBack() { return .waiting }
            return try await shield(name, onceFor: task, body)
        }
        if answer == .waiting { throw await suspend(at: name, isHandBack: true) }
        return try Self.output(of: answer, step: name)
    }

    /// Returns the JSON text of a sleep, a signal or a call that is over.
    ///
    /// - Parameter register: writes the wait with the function that it gets.
    func wait(
        _ name: String, kind: StepKind,
        _ register: ((StepWrite) async throws -> StepAnswer) async throws -> StepAnswer
    ) async throws -> String {
        if let outer = enclosingStep {
            throw StepError.invalid(
                "the step '\(name)' cannot wait inside the step '\(outer)', which would run again; move it out of that step"
            )
        }
        let task = Self.currentTask
        return try await shieldIfUndoing(name) { try await runWait(name, kind: kind, for: task, register) }
    }

    private func runWait(
        _ name: String, kind: StepKind, for task: Int,
        _ register: ((StepWrite) async throws -> StepAnswer) async throws -> StepAnswer
    ) async throws -> String {
        let answer = try await perform(name, kind: kind, for: task) {
            try await register { try await write($0, step: name) }
        }
        if answer == .waiting { throw await suspend(at: name, isHandBack: false) }
        do { return try Self.output(of: answer, step: name) } catch let error as StepError {
            if !Task.isCancelled, let caught = CaughtError(error) {
                state.withLock { state in
                    state.failedWaits.insert(ExactText(name))
                    state.thrown[ExactText(name)] = (task: task, error: caught)
                }
            }
            throw error
        }
    }

    /// In an undo, a task group cancels the siblings of the first branch that ends. They must still reach their own waits, and undo
    /// their own steps.
    private func shieldIfUndoing(
        _ name: String, isolation: isolated (any Actor)? = #isolation, _ work: () async throws -> String
    ) async throws -> String {
        guard isUndoing else { return try await work() }
        let task = Self.currentTask
        state.withLock { $0.undoErrors[task] = nil }
        do {
            let answer = try await shield(name, onceFor: nil, work)
            return try Self.output(of: answer, step: name)
        } catch {
            state.withLock { state in
                if error is JobCancellation {
                    state.undoing.insert(task)
                } else if state.undoing.contains(task), state.root != task {
                    state.undoErrors[task] = error
                }
            }
            throw error
        }
    }

    private var enclosingStep: String? {
        Self.enclosing.flatMap { $0.attempt == ObjectIdentifier(self) ? $0.name : nil }
    }

    /// Takes the name, and keeps the attempt open while `work` runs. That is skipped if an earlier attempt has finished the step.
    private func perform(
        _ name: String, kind: StepKind, for task: Int, isolation: isolated (any Actor)? = #isolation,
        _ work: () async throws -> StepAnswer
    ) async throws -> StepAnswer {
        try state.withLock { state in
            if state.isClosed { throw JobSuspension() }
            if state.names.contains(ExactText(name)) { throw StepError.repeated(step: name) }
            if let step = state.started[ExactText(name)] {
                throw StepError.indeterminate(step: name, reason: step.reason)
            }
            state.names.insert(ExactText(name))
            state.inProgress += 1
            state.begun += 1
        }
        defer {
            state.withLock { $0.inProgress -= 1 }
            closeWhenIdle()
        }
        do {
            let finished = try await finishedStep(name)
            try await recordCaughtErrors(of: task, isReplay: finished != nil)
            if let step = finished {
                guard step.kind == kind else {
                    throw StepError.invalid(
                        "the step '\(name)' was recorded as a \(step.kind), and is a \(kind) now; give it another name")
                }
                guard kind == .step, case .failed(let text) = step.answer else { return step.answer }
                if state.withLock({ $0.rethrown.insert(ExactText(name)).inserted }) {
                    throw try PayloadCoding.decode(CaughtError.self, from: Array(text.utf8)).error(step: name)
                }
            }
            try Task.checkCancellation()
            return try await work()
        } catch {
            let (step, failure) = (ExactText(name), JobFailure(error))
            state.withLock { state in
                state.names.remove(step)
                state.started[step]?.reason = failure.description
                state.failures.removeAll { $0.step == step }
                state.failures.append((step, failure))
            }
            throw error
        }
    }

    /// This task begins a step, so it has caught the errors of its earlier steps. The handler's own task also counts for the permanent
    /// failures of other tasks. Not for their other errors, because it may not have awaited an `async let` yet.
    ///
    /// - Parameter isReplay: an earlier attempt has finished the step, so it has also recorded the failed waits before it.
    private func recordCaughtErrors(of task: Int, isReplay: Bool) async throws {
        if Task.isCancelled { return }
        var caught: [(name: ExactText, error: CaughtError)] = []
        state.withLock { state in
            for (name, thrown) in state.thrown
            where thrown.task == task || state.root == task && thrown.error.kind == "permanent" {
                let isWait = state.failedWaits.contains(name)
                if isWait, isReplay {
                    state.thrown[name] = nil
                } else if isWait || !state.names.contains(name), state.started[name] == nil {
                    caught.append((name, thrown.error))
                }
            }
        }
        for (name, error) in caught.sorted(by: { $0.name < $1.name }) {
            _ = try await write(.fail(error: try PayloadCoding.encode(error)), step: name.text)
            state.withLock { $0.thrown[name] = nil }
        }
    }

    private func finishedStep(_ name: String) async throws -> (kind: StepKind, answer: StepAnswer)? {
        guard hasSteps else { return nil }
        if let finished = state.withLock(\.finished) { return finished[Array(name.utf8)] }
        let read = state.withLock { state in
            let read = state.read ?? Task { [ledger] in try await ledger.finishedSteps() }
            state.read = read
            return read
        }
        do {
            let finished = try await read.value(afterCancellation: .zero)
            state.withLock { $0.finished = finished }
            return finished[Array(name.utf8)]
        } catch  where !Task.isCancelled {
            state.withLock { if $0.read == read { $0.read = nil } }
            throw error
        }
    }

    /// - Parameter task: the task that gets the error of `body`.
    private func record(
        _ name: String, for task: Int, isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> String
    ) async throws -> StepAnswer {
        let began = ContinuousClock.now
        let output: String
        do {
            output = try await Self.$enclosing.withValue((ObjectIdentifier(self), name)) { try await body() }
        } catch {
            if !Task.isCancelled, let caught = CaughtError(error) {
                state.withLock { $0.thrown[ExactText(name)] = (task: task, error: caught) }
            }
            throw error
        }
        return try await write(.record(output: output, took: .now - began), step: name)
    }

    /// Runs a step that must not be repeated in a task of its own. Otherwise a sibling's error would cancel it, and nobody would
    /// know whether it has had its effect.
    ///
    /// - Parameter caller: the task that has asked for the step. With nil, the body only runs, and nothing is written.
    private func shield(
        _ name: String, onceFor caller: Int?, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> String
    ) async throws -> StepAnswer {
        try await withoutActuallyEscaping(body) { (borrowed) async throws -> StepAnswer in
            _ = isolation
            let shielded = ShieldedBody(borrowed)
            // The task can outlive this scope by a moment, and the body must not.
            defer { shielded.body = nil }
            return try await self.runInOwnTask(name, onceFor: caller, shielded)
        }
    }

    private func runInOwnTask(_ name: String, onceFor caller: Int?, _ body: ShieldedBody) async throws -> StepAnswer {
        let task = try state.withLock { state -> Task<StepAnswer, any Error> in
            if state.isClosed { throw JobSuspension() }
            if state.isInterrupted { throw CancellationError() }
            let task = Task<StepAnswer, any Error> {
                guard let caller else { return StepAnswer.succeeded(output: try await body.run()) }
                return try await self.runOnce(name, for: caller, body)
            }
            state.shielded.insert(task)
            return task
        }
        defer { state.withLock { _ = $0.shielded.remove(task) } }
        return try await withTaskCancellationHandler {
            try await task.value
        } onCancel: {
            body.isCallerCancelled.store(true, ordering: .relaxed)
        }
    }

    private func runOnce(_ name: String, for task: Int, _ body: ShieldedBody) async throws -> StepAnswer {
        let use = state.withLock(\.begun)
        let intent: StepAnswer
        do { intent = try await ledger.write(.start(use: use), step: name) } catch {
            // The ledger may have the intent, although its answer has not come.
            _ = try await write(.forget(use: use), step: name)
            throw error
        }
        guard intent == .started else { return try Self.accepted(intent, step: name) }
        let isUnwanted = Task.isCancelled || body.isCallerCancelled.load(ordering: .relaxed)
        let mayRun = state.withLock { state in
            state.started[ExactText(name)] = (name, "it was still running when the attempt ended")
            return !state.isClosed && !state.isInterrupted && !isUnwanted
        }
        var hadNoEffect = !mayRun
        do {
            guard mayRun else { throw CancellationError() }
            let answer = try await record(name, for: task) {
                do {
                    return try await LimitBound.$waitDefault.withValue(LimitBound.waitLong) { try await body.run() }
                } catch {
                    hadNoEffect = (error as? JobFailure).map { $0.kind != .unsafe } ?? (error is JobSnooze)
                    throw error
                }
            }
            state.withLock { $0.started[ExactText(name)] = nil }
            return answer
        } catch  where hadNoEffect {
            _ = try await write(.forget(use: use), step: name)
            state.withLock { $0.started[ExactText(name)] = nil }
            throw error
        }
    }

    /// Throws if the ledger has refused the write.
    private func write(_ write: StepWrite, step name: String) async throws -> StepAnswer {
        let answer = try await ledger.write(write, step: name)
        if write.ends(with: answer) {
            state.withLock { state in
                state.stepEndedAt = .now
                state.thrown[ExactText(name)] = nil
            }
        }
        return try Self.accepted(answer, step: name)
    }

    private static func accepted(_ answer: StepAnswer, step name: String) throws -> StepAnswer {
        switch answer {
        case .stale: throw ClaimLost("this attempt no longer owns its job, so the step '\(name)' was not recorded")
        case .invalid(let reason): throw StepError.invalid(reason)
        default: return answer
        }
    }

    private static func output(of answer: StepAnswer, step name: String) throws -> String {
        struct ChildError: Decodable { var state, code, message: String? }
        switch answer {
        // 'repeated': the body has called gaia.record_step.
        case .succeeded(let output), .repeated(let output): return output
        case .timedOut: throw StepError.timedOut(step: name)
        case .cancelled(let reason): throw JobCancellation(reason: reason)
        case .failed(let text):
            let error = try PayloadCoding.decode(ChildError.self, from: Array(text.utf8))
            throw StepError.callFailed(
                step: name, state: error.state.flatMap(JobState.init(rawValue:)) ?? .discarded,
                code: error.code ?? "error", message: error.message ?? "")
        case .started, .forgotten, .waiting, .stale, .invalid:
            throw StepError.invalid("the step '\(name)' got the unexpected answer '\(answer)'; run 'gaia doctor'")
        }
    }
}

extension Task where Failure == any Error {
    /// Waits for the value. If the waiting task is cancelled, it waits for at most `grace` longer. This task goes on in any case.
    ///
    /// - Throws: this task's error, or `CancellationError`.
    package func value(afterCancellation grace: Duration) async throws -> Success {
        let (results, result) = AsyncStream.makeStream(of: Result<Success, any Error>.self)
        // A task of its own, because cancellation would end the iteration at once.
        let first = Task<Result<Success, any Error>?, Never> { await results.first { _ in true } }
        Task<Void, Never> { result.yield(await self.result) }
        let outcome = await withTaskCancellationHandler {
            await first.value
        } onCancel: {
            Task<Void, Never> {
                // This task is never cancelled.
                try? await Task<Never, Never>.sleep(for: grace)
                result.finish()
            }
        }
        guard let outcome else { throw _Concurrency.CancellationError() }
        return try outcome.get()
    }
}
