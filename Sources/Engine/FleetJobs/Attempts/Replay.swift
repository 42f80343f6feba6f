// What steps and waits have in common: their names, their recorded ends, the check for a deploy, and winding down.

/// What a handler says about a step or a wait.
struct StepDeclaration: Sendable {
    /// Takes the step back. It gets the name under which the step is recorded, and its result as JSON text.
    typealias Undo = @Sendable (_ step: String, _ output: String) async throws -> Void

    let name: String
    var formerly: String?
    var isInserted = false
    var undo: Undo?
}

extension AttemptSteps {
    /// A step, a wait or a group that the handler has reached.
    struct Visit {
        /// The name under which it is recorded. That can be its former name.
        let name: String
        let kind: StepKind
        let row: RecordedStep?
        let isNew: Bool
        /// The options of its writes.
        let options: StepOptions
        let undo: StepDeclaration.Undo?

        /// How it has ended in an earlier attempt.
        var recordedEnd: StepAnswer? {
            switch row?.answer {
            case .succeeded, .unstorable, .failed, .timedOut, .invalid: row?.answer
            default: nil
            }
        }
    }

    /// Whether this code only replays the handler, to find the undos of a job that winds down.
    var isWindingDown: Bool { undoReason != nil && !place.isUndo }

    var cancellation: JobCancellation { JobCancellation(reason: undoReason ?? "") }

    /// Checks that the handler may be here, takes the name, and finds its row.
    func visit(_ declaration: StepDeclaration, kind: StepKind) async throws -> Visit {
        let place = place
        // Without the step's name, because the worker logs this, and a name can contain a person's id.
        try await refuseLostTask(from: "begin a step or a wait")
        try checkPlace(of: declaration, kind: kind, place)
        let record = try await record()
        let name = declaration.formerly.flatMap { !record.knows(declaration.name) && record.knows($0) ? $0 : nil }
        let visit = Visit(
            name: name ?? declaration.name, kind: kind, row: record[name ?? declaration.name],
            isNew: !record.knows(name ?? declaration.name) && !declaration.isInserted,
            options: StepOptions(undo: declaration.undo == nil ? nil : read(\.undo), within: place.body?.name),
            undo: declaration.undo)
        try update { state in
            if isWindingDown, state.missedUndos.isEmpty { throw cancellation }
            guard state.attempt.take(visit.name, for: place.branch) else { throw StepError.repeated(step: visit.name) }
            let isLast = (visit.row?.number ?? Int.max) >= record.lastNumber
            if isLast, kind != .all, kind != .first { state.hasCaughtUp = true }
            if let reason = state.started[visit.name] {
                throw StepError.indeterminate(step: visit.name, reason: reason)
            }
        }
        // Such a step begins anew, and its kind can change.
        guard let row = visit.row, row.answer != .again, row.answer != .skipped else { return visit }
        guard row.kind == kind else {
            throw StepError.invalid(
                "the step '\(visit.name)' was recorded as a \(row.kind), and is a \(kind) now; give it another name")
        }
        if isWindingDown {
            try register(visit, row)
        } else if let undo = visit.options.undo, row.undo != undo {
            try await releasingName(of: visit) {
                _ = try await write(.declare, step: visit.name, options: StepOptions(undo: undo))
            }
        }
        return visit
    }

    /// After an error that says nothing about the step, such as a lost connection, the handler can use its name again.
    func releasingName<Value>(
        of visit: Visit, isolation: isolated (any Actor)? = #isolation, _ work: () async throws -> Value
    ) async throws -> Value {
        do { return try await work() } catch {
            update { state in
                state.attempt.giveBack(visit.name)
                // A suspension only follows the body's own error, which the operator needs.
                if !(error is JobSuspension) { state.started[visit.name]? = JobFailure(error).description }
            }
            throw error
        }
    }

    /// Like ``releasingName(of:isolation:_:)``. The handler can also go on without the step, for example after its own timeout. A
    /// replay would take a step without a row for new, and stop the job. So the step gets a row before the next one begins.
    func notingAbandonment(
        of visit: Visit, isRepeatable: Bool, isolation: isolated (any Actor)? = #isolation,
        _ work: () async throws -> StepAnswer
    ) async throws -> StepAnswer {
        update { $0.abandoned[visit.name] = nil }
        do { return try await releasingName(of: visit, work) } catch {
            guard Task.isCancelled || error is StepError, visit.isNew, isRepeatable, visit.undo == nil,
                undoReason == nil, !isDryRun
            else { throw error }
            update { state in
                // A row would let the step pass the check for a deploy, so it must have passed that check now.
                guard state.isJobRepeatable, state.attempt.hasReachedGuardedSteps else { return }
                state.abandoned[visit.name] = StepOptions(isRepeatable: true, within: visit.options.within)
            }
            throw error
        }
    }

    private func writeAbandonedSteps() async throws {
        while let (name, options) = update({ $0.attempt.isClosed ? nil : $0.abandoned.popFirst() }) {
            do { _ = try await write(.start(use: read(\.attempt.progress)), step: name.text, options: options) } catch {
                if !(error is StepError) { update { $0.abandoned[name] = options } }
                throw error
            }
        }
    }

    /// Returns when a step, a wait or a group without a recorded end may begin.
    func awaitTurn(of visit: Visit) async throws {
        if isWindingDown {
            await awaitUndosOfOtherTasks(beforeFailure: false)
            throw cancellation
        }
        try await stopAfterGrace()
        let place = place
        let mustHold = try update { state in
            if place.body == nil, state.attempt.isStopped(place.branch) { throw BranchStopped() }
            return visit.isNew && !state.attempt.hasReachedGuardedSteps
        }
        try Task.checkCancellation()
        if mustHold {
            try await pause(at: visit.name, for: .guardedSteps(outer: place.body.map { ExactText($0.outermost) }))
        }
        try await writeAbandonedSteps()
    }

    /// The JSON text of a step that has ended, or the error for the handler. Both are the same at first and in each replay.
    static func output(of answer: StepAnswer, _ visit: Visit) throws -> String {
        struct Failure: Decodable { var state, code, message: String? }
        let name = visit.name
        switch try accepted(answer, step: name) {
        // 'repeated': the body has called gaia.record_step.
        case .succeeded(let output), .repeated(let output): return output
        case .unstorable(let reason):
            // Nobody reads the result of an undo.
            if StepUndo.step(undoneBy: name) != nil { return "null" }
            throw StepError.unstorable(step: name, reason: reason)
        case .timedOut: throw StepError.timedOut(step: name)
        case .failed(let text):
            let error = try PayloadCoding.decode(Failure.self, from: Array(text.utf8))
            let (code, message) = (error.code ?? "error", error.message ?? "")
            guard visit.kind == .call else { throw StepError.failed(step: name, code: code, message: message) }
            throw StepError.callFailed(
                step: name, state: error.state.flatMap(JobState.init(rawValue:)) ?? .discarded, code: code,
                message: message)
        case .withdrawn:
            throw StepError.invalid(
                "the step '\(name)' was withdrawn when its branch was stopped, and is outside of that branch now; keep the "
                    + "branches of a group in their order, or give the group and its steps other names")
        case .running, .started, .retrying, .again, .skipped, .forgotten, .waiting, .stale, .invalid:
            throw StepError.invalid("the step '\(name)' got the unexpected answer '\(answer)'; run 'gaia doctor'")
        }
    }

    /// Like ``output(of:_:)``, but other tasks reach their guarded steps before an error is thrown.
    ///
    /// For example, two tasks of a group have charged and booked, and the booking has failed. In a replay that failure comes at once,
    /// and would cancel the other task on its way to `charge`. The handler's next new step would then look like the work of a deploy.
    func deliver(_ answer: StepAnswer, _ visit: Visit) async throws -> String {
        do { return try Self.output(of: answer, visit) } catch {
            await awaitGuardedStepsOfOtherTasks(beside: visit)
            throw error
        }
    }

    /// A guarded step with a higher number can also come after the handler's `catch`, and then we wait in vain for ``patience``. So we
    /// do that only this often in an attempt.
    private static let vainWaitsMax = 5

    private func awaitGuardedStepsOfOtherTasks(beside visit: Visit) async {
        let (watch, branch) = (ownWatch, place.branch)
        guard !read(\.attempt.hasReachedGuardedSteps), watch?.hasHadChildren ?? true else { return }
        let vainWaits = read(\.vainWaits)
        let includesLater = (watch == nil || visit.recordedEnd == nil) && vainWaits < Self.vainWaitsMax
        let lastNumber = includesLater ? Int.max : visit.row?.number ?? Int.max
        func isAwaiting(_ state: State) -> Bool {
            guard state.vainWaits == vainWaits, !state.attempt.isClosed, !state.attempt.isStopped(branch) else {
                return false
            }
            // A child task cannot wait, so only steps count.
            return state.attempt.unreachedSteps.contains { name in
                guard let row = state.record?[name.text] else { return false }
                return row.kind == .step && row.number <= lastNumber
            }
        }
        var (progress, since) = (read(\.attempt.progress), ContinuousClock.now)
        while read(isAwaiting) {
            do { try await Task.sleep(for: .milliseconds(20)) } catch { return }
            let now = read(\.attempt.progress)
            if now != progress { (progress, since) = (now, .now) }
            if ContinuousClock.now - since > patience { update { $0.vainWaits = max($0.vainWaits, vainWaits + 1) } }
        }
    }

    /// See ``JobContext/removed(_:)``.
    func remove(_ name: String) async throws {
        try await refuseLostTask(from: "remove a step")
        if undoReason != nil { return }
        let record = try await record()
        guard record[name]?.isGuarded == true else { return }
        if read(\.attempt.isClosed) { throw JobSuspension() }
        if record.hasOutstandingUndo(name) {
            throw refuse(
                "the step '\(name)' has an undo that this job may still need, so it cannot be declared as removed; keep the "
                    + "step until such jobs have ended, or resolve it as skipped")
        }
        _ = try await write(.skip, step: name)
        update { $0.attempt.reach(name) }
    }

    // MARK: Winding down

    /// Runs the handler itself. If the job winds down, that only finds its undos, and they run afterwards, the newest first.
    func runHandler(hasMiddleware: Bool, context: JobContext, _ handler: () async throws -> String) async throws
        -> String
    {
        guard undoReason != nil else { return try await watchingChildren(hasMiddleware: hasMiddleware, handler) }
        let record = try await record()
        let outstanding = Set(record.steps { name, _ in record.hasOutstandingUndo(name) }.keys)
        update { ($0.missedUndos, $0.undos) = (outstanding, []) }
        do {
            if !outstanding.isEmpty { _ = try await watchingChildren(hasMiddleware: hasMiddleware, handler) }
        } catch {
            // The next attempt may get further.
            if Self.mayPass(error), !read(\.missedUndos.isEmpty) { throw error }
            if !error.hasCause(where: { $0 is JobCancellation }), !read(\.missedUndos.isEmpty) {
                context.logger.warning("the replay has failed before it found all undos: \(error.explanation)")
            }
        }
        var place = place
        place.isUndo = true
        do {
            for undo in read(\.undos).sorted(by: { $0.number > $1.number }) {
                try await Self.$place.withValue(place) { try await undo.run() }
            }
        } catch StepError.failed, StepError.callFailed {
            // The ledger has the failure, and raises the alarm. Earlier steps may depend on this one, so their undos do not run.
        }
        throw cancellation
    }

    /// In a task group or beside an `async let`, an error would end the other tasks before they have reached their recorded
    /// steps. So it waits until all undos are found, or nothing has happened for ``patience``.
    func awaitUndosOfOtherTasks(beforeFailure: Bool) async {
        let branch = place.branch
        guard ownWatch?.hasHadChildren ?? true, !read({ $0.attempt.isStopped(branch) }) else { return }
        var (progress, since) = (read(\.attempt.progress), ContinuousClock.now)
        while read({
            !$0.missedUndos.isEmpty && !(beforeFailure ? $0.hasAwaitedUndos.failure : $0.hasAwaitedUndos.cancellation)
        }) {
            do { try await Task.sleep(for: .milliseconds(20)) } catch { return }
            let now = read(\.attempt.progress)
            if now != progress { (progress, since) = (now, .now) }
            guard ContinuousClock.now - since > patience else { continue }
            update {
                if beforeFailure { $0.hasAwaitedUndos.failure = true } else { $0.hasAwaitedUndos.cancellation = true }
            }
        }
    }

    /// The outstanding undos that the replay has not reached.
    package var missedUndos: [String] { read(\.missedUndos).sorted().map(\.text) }

    /// Whether another attempt may not get this error.
    static func mayPass(_ error: any Error) -> Bool {
        // A handler can wrap these two in an error of its own, which would count as transient.
        if error.hasCause(where: { $0 is BranchStopped || $0 is JobCancellation }) { return false }
        return ![.permanent, .unsafe].contains(JobFailure(error).kind)
    }

    /// Throws after the last outstanding undo, so that no further code of the handler runs.
    private func register(_ visit: Visit, _ row: RecordedStep) throws {
        guard let undo = visit.undo, case .succeeded(let output) = row.answer else { return }
        let name = visit.name
        try update { state in
            guard state.missedUndos.remove(ExactText(name)) != nil else { return }
            state.undos.append((row.number, { try await undo(name, output) }))
            if state.missedUndos.isEmpty { throw cancellation }
        }
    }

    /// Whether `enqueue` does anything here. It does not in the replay of a job that winds down, or in a stopped branch.
    func allowsEnqueue() async throws -> Bool {
        try await refuseLostTask(from: "enqueue a job")
        let place = place
        if place.body != nil { return true }
        if isWindingDown { return false }
        return try update { state in
            if state.attempt.isClosed, state.attempt.ending != nil { throw JobSuspension() }
            return !state.attempt.isStopped(place.branch)
        }
    }
}
