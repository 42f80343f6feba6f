import FleetJobs

// How a job with steps ends in a `JobRunner`: what cancels it, and what its undos mean for its last state.

extension InMemorySteps {
    /// Whether the script cancels the job, or lets its deadline pass, at this moment of this step.
    mutating func takeInterruption(_ moment: ScriptEntry.Moment, of step: String) -> Bool {
        for (index, entry) in zip(script.indices, script) where ExactText(entry.name) == ExactText(step) {
            switch entry.content {
            case .cancelAtStep(moment): isCancelled = true
            case .deadlineAtStep(moment): isOverdue = true
            default: continue
            }
            script.remove(at: index)
            return true
        }
        return false
    }

    /// The skipped time at which the script cancels the job.
    var cancelTime: Duration? {
        isCancelled ? now : script.compactMap { if case .cancel(let time) = $0.content { time } else { nil } }.min()
    }

    /// Whether a job that has failed for good winds down.
    var undoesAfterFailure: Bool {
        steps.values.contains { $0.undo == .onFailure }
            || script.contains { if case .giveUp = $0.content { true } else { false } }
    }

    func isUndone(_ step: Step) -> Bool { steps[StepUndo.prefix + step.name]?.answer.isDone == true }

    /// The newest step whose undo has not succeeded.
    var outstandingUndo: String? { ordered.last { $0.undo != nil && $0.answer.isDone && !isUndone($0) }?.name }

    /// Why a job that has wound down as far as it can needs an operator. Its step is the one to resolve.
    var obstacle: JobFailure? {
        func failure(_ code: String, _ step: String, _ message: String) -> JobFailure {
            JobFailure(.unsafe, code: code, message: message).from(step: step)
        }
        if let name = outstandingUndo {
            guard case .failed(let error) = steps[StepUndo.prefix + name]?.answer else {
                let first: String =
                    ordered.first(where: { $0.undo != nil && $0.answer.isDone && !isUndone($0) })?.name ?? name
                return failure("undo.missed", first, "the replay has not run the undo of the step '\(first)'")
            }
            return failure("undo.failed", StepUndo.prefix + name, "the undo of the step '\(name)' has failed: \(error)")
        }
        return ordered.first { $0.undo != nil && $0.isUncertain }.map {
            failure(
                "undo.unknown", $0.name, "the step '\($0.name)' has an undo, and nobody knows whether it took effect")
        }
    }
}

/// The end of a job is decided, and only its undos are left.
struct WindDown {
    let endsAs: Settlement
    let reason: String

    static let cancelled = WindDown(.cancel(JobCancellation(reason: "the script has cancelled it").failure))

    static let overdue = WindDown(.discard(Interruption.deadlineFailure))

    init(_ endsAs: Settlement) { (self.endsAs, reason) = (endsAs, endsAs.failure?.message ?? "") }

    /// The last settlement of the job, or nil if the handler must be replayed.
    ///
    /// - Parameter hasReplayed: whether a replay has just ended.
    func end(_ ledger: inout InMemorySteps, hasReplayed: Bool) -> Settlement? {
        if let name = ledger.started, !ledger.resolve() {
            return .markIndeterminate(StepError.indeterminate(step: name, reason: "the job winds down").failure)
        }
        ledger.withdraw(ledger.ordered.map(\.name).filter { StepUndo.step(undoneBy: $0) == nil })
        if !hasReplayed, ledger.outstandingUndo != nil { return nil }
        guard let obstacle = ledger.obstacle else { return endsAs }
        guard let step = obstacle.step, ledger.resolve(step) else { return .markIndeterminate(obstacle) }
        return end(&ledger, hasReplayed: false)
    }
}
