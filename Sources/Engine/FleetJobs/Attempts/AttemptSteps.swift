import Synchronization

/// The steps of one attempt, and what they mean for its outcome. The worker and the `JobRunner` of GAIAFleetTesting both use it.
///
/// ```
///  open ──a wait is not over, or a step must run again later──▶ its branch is parked
///       ──each branch has ended or is parked, and no step is in progress──▶ closed: all throw JobSuspension
/// ```
///
/// A parked branch does not throw at once, so its `catch` blocks cannot run steps. The outcome of a closed attempt does not depend on
/// what the handler does next. ``AttemptState`` decides when that is, and the other files of this folder have one subject each.
package final class AttemptSteps: Sendable {
    struct State {
        var attempt = AttemptState()
        /// How the undos of this job are recorded. Nil if it is not repeatable.
        var undo: StepUndo?
        var isJobRepeatable: Bool { undo != nil }
        /// The steps that must not be repeated and have begun without a result, each with the reason.
        var started: [ExactText: String] = [:]
        /// The repeatable steps that the handler has left without a row, each with the options of its `start`.
        var abandoned: [ExactText: StepOptions] = [:]
        var read: Task<Record, any Error>?
        var record: Record?
        /// The tasks of steps that only an interruption of the attempt can cancel.
        var shielded: Set<Task<StepAnswer, any Error>> = []
        /// While the job winds down: the outstanding undos that the replay has not reached, and those that it has.
        var missedUndos: Set<ExactText> = []
        var undos: [(number: Int, run: @Sendable () async throws -> Void)] = []
        var isTiming = false
        var grace = StepGrace()
        /// While the job winds down: child tasks have had their time to reach the missed undos, before a cancellation and before
        /// a recorded failure. The handler can catch the latter and go on, so each has its own time.
        var hasAwaitedUndos = (cancellation: false, failure: false)
        /// How often a failure has waited in vain for other tasks to reach their guarded steps.
        var vainWaits = 0
        /// The handler has reached its last recorded step, or a new one.
        var hasCaughtUp = false
        /// The handler has ended in a wait, and something else still has its context.
        var isAwaitingTasks = false
        var hasWritten = false
        var stepEndedAt: ContinuousClock.Instant?
    }

    /// What earlier attempts have written.
    struct Record: Sendable {
        let rows: [[UInt8]: RecordedStep]
        /// A step with a nested step has begun before, even if it has no row.
        private let nested: [ExactText: [String]]
        /// The number of the last step or wait that a replay is expected to reach.
        let lastNumber: Int

        init(_ rows: [[UInt8]: RecordedStep]) {
            self.rows = rows
            lastNumber = rows.values.reduce(0) { last, row in
                let isGone = row.isSkipped || row.answer == .skipped || row.answer == .withdrawn
                let isGroup = row.kind == .all || row.kind == .first
                return isGone || isGroup || row.within != nil ? last : max(last, row.number)
            }
            nested = rows.reduce(into: [:]) { nested, row in
                guard let outer = row.value.within else { return }
                nested[ExactText(outer), default: []].append(String(decoding: row.key, as: UTF8.self))
            }
        }

        subscript(name: String) -> RecordedStep? { rows[Array(name.utf8)] }

        func knows(_ name: String) -> Bool { self[name] != nil || nested[ExactText(name)] != nil }

        /// The steps that have run in the body of this one, at any depth.
        func steps(within name: String) -> [String] {
            var (found, open, seen) = ([String](), [name], Set([ExactText(name)]))
            while let outer = open.popLast() {
                let inner = nested[ExactText(outer), default: []].filter { seen.insert(ExactText($0)).inserted }
                found += inner
                open += inner
            }
            return found
        }

        func steps(where isWanted: (String, RecordedStep) -> Bool) -> [ExactText: Int] {
            rows.reduce(into: [:]) { steps, row in
                let name = String(decoding: row.key, as: UTF8.self)
                if isWanted(name, row.value) { steps[name] = row.value.number }
            }
        }

        func hasOutstandingUndo(_ name: String) -> Bool {
            guard let row = self[name], row.undo != nil, !row.isSkipped, row.answer.isDone else {
                return false
            }
            return self[StepUndo.prefix + name]?.answer.isDone != true
        }
    }

    /// Where the code of a task is. Child tasks inherit it.
    struct Place: Sendable {
        let attempt: ObjectIdentifier
        var branch = AttemptState.root
        /// The innermost step whose body it is in.
        var body: StepBody?
        /// Whether it is an undo, and not the handler.
        var isUndo = false
    }

    @TaskLocal static var place: Place?

    var place: Place {
        let own = ObjectIdentifier(self)
        return Self.place.flatMap { $0.attempt == own ? $0 : nil } ?? Place(attempt: own)
    }

    /// Tells the tasks apart that exist at the same time.
    static var currentTask: Int { withUnsafeCurrentTask { $0?.hashValue ?? 0 } }

    /// How long a new step waits for a child task, which we cannot see, to reach a guarded step.
    package static let patienceDefault: Duration = .seconds(2)

    let undoReason: String?
    let isDryRun: Bool
    let shouldHandBack: @Sendable () -> Bool
    let onLostTask: @Sendable (String) -> Void
    private let ledger: any StepLedger
    private let hasSteps: Bool
    let patience: Duration
    let taskWatch: ChildTaskWatch?
    private let state = Mutex(State())

    /// - Parameters:
    ///   - hasSteps: whether earlier attempts have written steps. Otherwise nothing is read.
    ///   - undoReason: why the job winds down, if it runs only to undo its steps.
    ///   - isDryRun: no body runs. Its step only sends `start`, and is then treated as a wait.
    ///   - taskWatch: the executor on which the handler's task was started. Without one, the handler runs on shared threads.
    ///   - shouldHandBack: asked before a step that must not be repeated. True if the worker stops, and the job can run again.
    ///   - onLostTask: gets the error of a task that uses the context after the attempt. Nobody awaits that task, so log it.
    package init(
        _ ledger: any StepLedger, hasSteps: Bool, undoReason: String? = nil, isDryRun: Bool = false,
        patience: Duration = patienceDefault, taskWatch: ChildTaskWatch? = nil,
        shouldHandBack: @escaping @Sendable () -> Bool = { false },
        onLostTask: @escaping @Sendable (String) -> Void = { _ in }
    ) {
        (self.ledger, self.hasSteps, self.undoReason) = (ledger, hasSteps, undoReason)
        (self.isDryRun, self.patience, self.shouldHandBack) = (isDryRun, patience, shouldHandBack)
        (self.taskWatch, self.onLostTask) = (taskWatch, onLostTask)
    }

    // MARK: The state

    /// Changes the state, ends the attempt if nothing can go on any more, and resumes the tasks that are free now.
    func update<Value>(_ change: (inout State) throws -> Value) rethrows -> Value {
        var resumed: [(continuation: CheckedContinuation<Void, any Error>, error: (any Error)?)] = []
        var timedProgress: Int?
        defer {
            for (continuation, error) in resumed {
                continuation.resume(with: error.map { .failure($0) } ?? .success(()))
            }
            if let timedProgress { stopAsSkipped(unlessPast: timedProgress) }
        }
        return try state.withLock { state in
            defer {
                if state.attempt.isIdle, !state.attempt.isHolding { state.attempt.close() }
                if state.attempt.isIdle, !exchange(&state.isTiming, with: true) {
                    timedProgress = state.attempt.progress
                }
                resumed = exchange(&state.attempt.resumed, with: [])
            }
            return try change(&state)
        }
    }

    func read<Value: Sendable>(_ part: (State) -> Value) -> Value { state.withLock { part($0) } }

    private func stopAsSkipped(unlessPast progress: Int) {
        Task {
            // This task is never cancelled.
            try? await Task.sleep(for: patience)
            update { state in
                state.isTiming = false
                if state.attempt.isIdle, state.attempt.progress == progress { state.attempt.closeAsSkipped() }
            }
        }
    }

    /// Returns when the reason is gone. Throws if the attempt is closed or interrupted first, or the branch is stopped.
    ///
    /// A cancellation of the task alone does not end it. Otherwise a task group could hide that a step must run again.
    func pause(at name: String, for reason: AttemptState.Waiter.Reason) async throws {
        let branch = place.branch
        try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
            update { $0.attempt.add(.init(name: name, branch: branch, reason: reason, continuation: continuation)) }
        }
    }

    /// Lets this branch go on in a later attempt. Returns the error that it must throw.
    func park(at name: String, _ ending: AttemptEnding) async -> any Error {
        // A child task may be just about to begin a step, which then keeps the attempt open.
        if ending.rank == .wait { await ownWatch?.settle() }
        var thrown: any Error = JobSuspension()
        do { try await pause(at: name, for: .parked(ending)) } catch { thrown = error }
        await prepareToThrow()
        return thrown
    }

    /// Ends the attempt at once, whatever the handler does with the returned error.
    func refuse(_ reason: String) -> StepError {
        let error = StepError.invalid(reason)
        update { $0.attempt.close(as: AttemptEnding(rank: .refusal, outcome: .failed(error.failure))) }
        return error
    }

    // MARK: The handler

    /// Runs the handler with its middleware, and then waits for its shielded steps.
    ///
    /// - Parameter undo: how the undos of this job are recorded. Nil if it is not repeatable.
    func runAttempt(undo: StepUndo?, _ work: () async throws -> String) async throws -> String {
        let outer = state.withLock { state in
            state.undo = undo
            defer { state.attempt.change(branch: AttemptState.root) { $0.task = Self.currentTask } }
            return state.attempt[branch: AttemptState.root].task
        }
        if let outer {
            // Middleware has called this, perhaps from another task.
            defer { update { $0.attempt.change(branch: AttemptState.root) { $0.task = outer } } }
            return try await work()
        }
        return try await withTaskCancellationHandler {
            let result: Result<String, any Error>
            do { result = .success(try await work()) } catch { result = .failure(error) }
            while let step = shieldedStepOrFinish() {
                _ = await step.result
                update { _ = $0.shielded.remove(step) }
            }
            return try result.get()
        } onCancel: {
            let steps = self.update { state in
                state.attempt.interrupt()
                return state.shielded
            }
            for step in steps { step.cancel() }
        }
    }

    private func shieldedStepOrFinish() -> Task<StepAnswer, any Error>? {
        update { state in
            if state.shielded.isEmpty { state.attempt.finish() }
            return state.shielded.first
        }
    }

    /// When this attempt last ended a step or a wait. The attempts and the age of its job have started again then.
    package var stepEndedAt: ContinuousClock.Instant? { read(\.stepEndedAt) }

    /// Whether the ledger may have a step of this attempt.
    package var hasWritten: Bool { read(\.hasWritten) }

    /// Whether an earlier attempt has been here and gone further: the code is outside of steps, and recorded ones lie ahead.
    var isReplaying: Bool {
        guard hasSteps, place.body == nil else { return false }
        return isWindingDown || !read(\.hasCaughtUp)
    }

    /// Whether the attempt has ended so that the job can continue later.
    var isSuspended: Bool { read { $0.attempt.ending.map { $0.rank != .refusal } ?? false } }

    /// The final outcome of the attempt. No step begins after this call.
    ///
    /// - Parameters:
    ///   - outcome: how the handler has ended.
    ///   - timeout: the time limit of the job's type.
    ///   - isFinished: whether to assume that no at-most-once step is unfinished.
    package func end(
        _ outcome: Outcome, after interruption: Interruption?, timeout: Duration, isFinished: Bool = false
    ) -> Outcome {
        let (ending, started) = update { state in
            state.attempt.finish()
            return (state.attempt.ending, state.started.min { $0.key < $1.key })
        }
        let unfinished = isFinished ? nil : started.map { StepError.indeterminate(step: $0.key.text, reason: $0.value) }
        return outcome.after(
            interruption, timeout: timeout, suspension: ending?.outcome, unfinished: unfinished, undoReason: undoReason)
    }

    // MARK: The ledger

    /// Reads the steps of earlier attempts, once.
    func record() async throws -> Record {
        guard hasSteps else { return Record([:]) }
        if let record = read(\.record) { return record }
        let read = update { state in
            let read = state.read ?? Task { [ledger] in Record(try await ledger.recordedSteps()) }
            state.read = read
            return read
        }
        do {
            let record = try await read.value(afterCancellation: .zero)
            update { state in
                guard exchange(&state.record, with: record) == nil, undoReason == nil else { return }
                state.attempt.expect(guarded: record.steps { $1.isGuarded })
            }
            return record
        } catch {
            // The recorded failure of a sibling may have cancelled this task. It must still reach its own recorded steps.
            if let record = self.read(\.record) { return record }
            if !Task.isCancelled { update { if $0.read == read { $0.read = nil } } }
            throw error
        }
    }

    /// Throws if the ledger has refused the write.
    func write(_ write: StepWrite, step name: String, options: StepOptions = StepOptions()) async throws -> StepAnswer {
        try Self.accepted(try await send(write, step: name, options: options), step: name)
    }

    func send(_ write: StepWrite, step name: String, options: StepOptions) async throws -> StepAnswer {
        update { $0.hasWritten = true }
        let answer = try await ledger.write(write, step: name, options: options)
        if write.ends(with: answer) { update { $0.stepEndedAt = .now } }
        return answer
    }

    static func accepted(_ answer: StepAnswer, step name: String) throws -> StepAnswer {
        switch answer {
        case .stale: throw ClaimLost("this attempt no longer owns its job, so the step '\(name)' was not recorded")
        case .invalid(let reason): throw StepError.invalid(reason)
        default: return answer
        }
    }
}
