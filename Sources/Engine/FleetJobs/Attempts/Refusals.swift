// The forms of a handler that would lose a branch, a lock or an undo.

extension AttemptSteps {
    private static let rightForm = "run concurrent waits as branches of 'context.all' or 'context.first'"

    /// Throws unless a step, a wait or a group can begin here.
    func checkPlace(of declaration: StepDeclaration, kind: StepKind, _ place: Place) throws {
        let name = declaration.name
        // Without the step's name, because the worker logs this, and a name can contain a person's id.
        try refuseLostTask(from: "begin a step or a wait")
        for name in [name, declaration.formerly].compactMap(\.self) {
            if let flaw = StepLimit.flaw(inName: name) { throw StepError.invalid(flaw) }
            if StepUndo.step(undoneBy: name) != nil, !place.isUndo {
                throw StepError.invalid(
                    "'\(name)' cannot name a step, because '\(StepUndo.prefix)' is for undos; rename it")
            }
        }
        if declaration.undo != nil, !read(\.isJobRepeatable) {
            throw StepError.invalid(
                "the step '\(name)' cannot have an undo, because its job is not repeatable and would have to start again; "
                    + "make the job repeatable, and mark single steps instead")
        }
        if let outer = place.body { return try checkNested(declaration, kind: kind, in: outer, isUndo: place.isUndo) }
        if undoReason == nil, let flaw = update({ flaw(in: name, kind: kind, branch: place.branch, &$0.attempt) }) {
            throw refuse(flaw)
        }
        if read(\.attempt.isClosed) { throw JobSuspension() }
    }

    private func checkNested(_ declaration: StepDeclaration, kind: StepKind, in outer: StepBody, isUndo: Bool) throws {
        let name = declaration.name
        if isUndo {
            // As a failure of the undo, this text reaches the operator.
            throw JobFailure(
                .permanent, code: "step.invalid",
                message: "the step '\(name)' cannot run inside '\(outer.name)'; for an undo with steps, use Undo.call")
        }
        if kind != .step {
            throw StepError.invalid(
                "the step '\(name)' cannot wait inside the step '\(outer.name)', which would run again; move it out of that step"
            )
        }
        if declaration.undo != nil {
            throw StepError.invalid(
                "the step '\(name)' cannot have an undo inside the step '\(outer.name)', whose body a replay does not run; "
                    + "give the undo to that step, or move this one out of it")
        }
        if outer.parked != nil || read(\.attempt.isOver) { throw JobSuspension() }
    }

    private func flaw(in name: String, kind: StepKind, branch id: Int, _ state: inout AttemptState) -> String? {
        let (branch, task) = (state[branch: id], Self.currentTask)
        let isWait = [.sleep, .signal, .call].contains(kind)
        if branch.task != task, kind != .step, !state.isOver {
            return
                "the step '\(name)' cannot wait in a child task, such as an 'async let' or a task group, because the "
                + "tasks beside it would be lost; \(Self.rightForm)"
        }
        if state.isClosed {
            // A dry run treats each step as a wait.
            guard !isDryRun, branch.task != task, state.isDropped(task: task, isCancelled: Task.isCancelled) else {
                return nil
            }
            return "the step '\(name)' would be lost, because it is in a child task beside a wait; \(Self.rightForm)"
        }
        if branch.mustWait, !isWait, let owner = branch.owner {
            return
                "the step '\(name)' comes before the wait of its branch in '\(state.groups[owner.group].name)'; each "
                + "branch of 'first' must begin with a sleep, a signal or a call"
        }
        guard isWait, let held = state.ancestry(of: id).flatMap(\.held).first else { return nil }
        return
            "the step '\(name)' cannot wait while the job holds \(held), because a wait ends the attempt and releases it; "
            + "take it inside a step, or use a group of jobs"
    }

    /// Notes that this branch holds a lock or a permit, or no longer does. One that a step or a child task holds is never around a wait.
    func note(_ held: String, isHeld: Bool) {
        let place = place
        update { state in
            guard place.body == nil, !isHeld || state.attempt[branch: place.branch].task == Self.currentTask else {
                return
            }
            state.attempt.change(branch: place.branch) { branch in
                if isHeld {
                    branch.held.append(held)
                } else if let index = branch.held.lastIndex(of: held) {
                    branch.held.remove(at: index)
                }
            }
        }
    }
}

/// The limits of an attempt. Its steps learn which permits it holds.
struct AttemptLimits: JobLimits, RefundingLimits {
    let limits: any JobLimits
    let steps: AttemptSteps

    func spend(_ units: Int, of name: String, within limit: Duration) async throws {
        try await limits.spend(units, of: name, within: limit)
    }

    func spend(_ units: Int, of name: String) async throws { try await limits.spend(units, of: name) }

    func enter(_ name: String, within limit: Duration) async throws -> LimitPermit {
        let permit = try await limits.enter(name, within: limit)
        steps.note(Self.text(permit), isHeld: true)
        return permit
    }

    func leave(_ permit: LimitPermit) {
        steps.note(Self.text(permit), isHeld: false)
        limits.leave(permit)
    }

    func close(_ name: String, for pause: Duration) { limits.close(name, for: pause) }

    func refund(_ units: Int, of name: String) { (limits as? any RefundingLimits)?.refund(units, of: name) }

    private static func text(_ permit: LimitPermit) -> String { "the permit \(permit.number) of '\(permit.name)'" }
}
