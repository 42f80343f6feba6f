import FleetModel
import FleetOperator
import FleetStore

/// Why a job with steps waits for an operator, and the decisions that fit. `gaia job explain`, the alarms and the job's page all ask
/// this type, so they offer the same.
package enum StepObstacle: Sendable, Equatable {
    /// The undo of this step has failed for good.
    case undoFailed(String)
    /// The replay has not found the undo of this step, which is the earliest such step. We do not know why.
    case undoMissed(String)
    /// This at-most-once undo has begun, and has no result. The name is that of the step that it takes back.
    case undoUnfinished(String)
    /// The job winds down, and this step may have taken effect.
    case inDoubt(String)
    /// The job winds down, and a failover may have lost the record of a step with an undo.
    case stepsLost
    /// The job has stopped in another way while it wound down, for example after a failover.
    case interrupted
    /// The handler came to a new step, and had not reached this one.
    case skipped(String)
    /// The handler cannot decode the result or the signal that this step has recorded.
    case undecodable(String)

    /// Nil if the job was only interrupted, and does not wind down.
    ///
    /// - Parameters:
    ///   - code: that of the indeterminate job's last error, as is `step`.
    ///   - startedSteps: its at-most-once steps without a result. The ledger takes no other decision before those.
    package init?(code: String?, step: String?, startedSteps: [String], isWindingDown: Bool) {
        if let started = startedSteps.first {
            guard isWindingDown else { return nil }
            if let undone = StepUndo.step(undoneBy: started) {
                self = .undoUnfinished(undone)
            } else {
                self = .inDoubt(started)
            }
            return
        }
        guard isWindingDown else {
            guard code == "step.skipped" || code == "step.undecodable", let step else { return nil }
            self = code == "step.skipped" ? .skipped(step) : .undecodable(step)
            return
        }
        let name: String? = step.map { StepUndo.step(undoneBy: $0) ?? $0 }
        switch (code ?? "", name) {
        case ("undo.failed", let name?): self = .undoFailed(name)
        case ("undo.missed", let name?): self = .undoMissed(name)
        case ("undo.unknown", let name?): self = .inDoubt(name)
        case ("undo.lost", _): self = .stepsLost
        default: self = .interrupted
        }
    }

    /// Nil also if the job is not indeterminate.
    package init?(_ job: StoppedJob) {
        guard job.isIndeterminate else { return nil }
        self.init(code: job.code, step: job.step, startedSteps: job.startedSteps, isWindingDown: job.isWindingDown)
    }

    /// A clause, without a period.
    package var text: String {
        switch self {
        case .undoFailed(let step): "the undo of its step '\(step)' has failed"
        case .undoMissed(let step): "the replay of its handler has not found the undo of its step '\(step)'"
        case .undoUnfinished(let step): "the undo of its step '\(step)' has begun, and has no result"
        case .inDoubt(let step): "its step '\(step)' may have taken effect"
        case .stepsLost: "a failover or a restore may have lost the record of a step that needs an undo"
        case .interrupted: "an attempt to undo its steps may have taken effect"
        case .skipped(let step): "its handler has skipped the recorded step '\(step)'"
        case .undecodable(let step): "its handler cannot decode what the step '\(step)' has recorded"
        }
    }

    /// The buttons of a page.
    ///
    /// - Parameter job: the fields that name the job.
    package func choices(for job: [String: String]) -> [Decision.Choice] {
        func resolve(_ title: String, _ step: String, _ decision: String, input: Decision.Input? = nil)
            -> Decision.Choice
        {
            Decision.Choice(title, "resolve", job.merging(["step": step, "decision": decision]) { $1 }, input: input)
        }
        let giveUp = Decision.Choice(
            "Stop undoing", "resolve", job.merging(["decision": "discarded", "undoing": "true"]) { $1 })
        switch self {
        case .undoFailed(let step), .undoMissed(let step):
            var choices: [Decision.Choice] = [
                Decision.Choice("Try the undo again", "retry", job),
                resolve("Undone by hand", StepUndo.prefix + step, "succeeded"),
                resolve("Needs no undo", step, "skipped"), giveUp,
            ]
            if self == .undoMissed(step) {
                choices.insert(resolve("Correct its result", step, "succeeded", input: Decision.Input.result), at: 1)
            }
            return choices
        case .undoUnfinished(let step):
            let undo = StepUndo.prefix + step
            return [
                resolve("The undo took effect", undo, "succeeded"),
                Decision.Choice("Try the undo again", "retry", job.merging(["repeat": undo]) { $1 }), giveUp,
            ]
        case .inDoubt(let step):
            return [
                resolve("It took effect", step, "succeeded", input: Decision.Input.result),
                resolve("It had no effect", step, "skipped"), giveUp,
            ]
        case .stepsLost: return [Decision.Choice("Nothing is left to undo", "retry", job), giveUp]
        case .interrupted: return [Decision.Choice("Go on undoing", "retry", job), giveUp]
        case .undecodable(let step):
            return [
                Decision.Choice("Retry with the present code", "retry", job),
                resolve("Correct its result", step, "succeeded", input: Decision.Input.result),
                Decision.Choice("Repeat the step, or drop its signal", "retry", job.merging(["repeat": step]) { $1 }),
                Decision.Choice("Discard", "resolve", job.merging(["decision": "discarded"]) { $1 }),
            ]
        case .skipped(let step):
            return [
                Decision.Choice("Retry with the present code", "retry", job),
                resolve("Go on without the step", step, "skipped"),
                Decision.Choice("Discard", "resolve", job.merging(["decision": "discarded"]) { $1 }),
            ]
        }
    }
}

extension RetryAdvice {
    /// What an operator can do about the obstacle. It ends with a period, unless it ends with a command.
    func text(about obstacle: StepObstacle, of job: JobIdentity) async throws -> String {
        func resolve(_ step: String, as decision: String) -> String {
            "\(shell: "gaia job resolve \(job) --step \(step) --as \(decision)")"
        }
        let first: String
        var options: [String?]
        switch obstacle {
        case .undoFailed(let step), .undoMissed(let step):
            first =
                obstacle == .undoFailed(step)
                ? "Fix the cause and retry the job, or undo the step by hand."
                : "Either a recorded result does not decode, or a deploy has renamed or removed this step or one before it. "
                    + "If the replay has failed, the log has its error. Give a valid result, or deploy code that declares "
                    + "the undo and retry the job, or undo the step by hand."
            let correction: String? =
                obstacle == .undoFailed(step)
                ? nil : "To correct the result: \(resolve(step, as: "succeeded")) --output JSON"
            options = [
                correction,
                try await wayToUndoAgain(job),
                "If you have undone it by hand: \(resolve(StepUndo.prefix + step, as: "succeeded"))",
                "If it needs no undo: \(resolve(step, as: "skipped"))",
            ]
        case .undoUnfinished(let step):
            let undo = StepUndo.prefix + step
            first = "Find out whether the undo took effect."
            options = [
                "If it did: \(resolve(undo, as: "succeeded"))",
                try await retryCommand(job, repeating: [undo]).map { "If it did not: \($0)" },
            ]
        case .inDoubt(let step):
            first =
                "Find out whether the step '\(step.defused)' took effect. An undo needs the result of its step, so find that too."
            options = [
                "Give the result with --output, or null if the step returns nothing.",
                "If it took effect: \(resolve(step, as: "succeeded")) --output JSON",
                "If it did not: \(resolve(step, as: "skipped"))",
            ]
        case .stepsLost:
            first = "Find out whether the job has done more than its steps show, and undo that by hand."
            options = [try await retryCommand(job).map { "To let it end afterwards: \($0)" }]
        case .interrupted:
            first = "Find out which undos took effect, and resolve those. Then retry the job."
            options = [try await retryCommand(job).map { "To run the remaining undos: \($0)" }]
        case .undecodable(let step):
            first =
                "If a deploy has changed the type, deploy the old code, or code that accepts the recorded value. "
                + "In Swift, make a new member optional, or use DecodableWithDefaults."
            options = [try await retryCommand(job).map { "Then: \($0)" }]
            if try await store.stoppedJob(job)?.undecodableSignal == nil {
                options.append("If the result itself is wrong: \(resolve(step, as: "succeeded")) --output JSON")
            } else if let drop = try await retryCommand(job, repeating: [step]) {
                options.append("If the signal itself is wrong, drop it and send another: \(drop)")
            }
        case .skipped(let step):
            first =
                "Do not skip the step if it was only renamed: it would run again under its new name. "
                + "Declare in the handler what the deploy has changed, or deploy the old code again."
            options = [
                try await retryCommand(job).map { "Then: \($0)" },
                "Only if the step is gone for good and has no new name: \(resolve(step, as: "skipped"))",
            ]
        }
        if !namesCommands { options = [] }
        return JobExplainer.joined([first] + options.compactMap { $0 })
    }

    /// An undo can be a call whose child a person has cancelled. The job can be retried only after that child, so we name it.
    private func wayToUndoAgain(_ job: JobIdentity) async throws -> String? {
        if let command = try await retryCommand(job) { return "To try again: \(command)" }
        let plan = try await store.retryPlan(job)
        guard let child = plan.first(where: { $0.reason == "child" })?.other else { return nil }
        return "To try again, first run the job that it has called: see \(shell: "gaia job explain \(child)")"
    }

    /// Nil if that retry would be refused.
    func retryCommand(_ job: JobIdentity, repeating steps: [String] = []) async throws -> String? {
        let plan = try await store.retryPlan(job, repeating: steps)
        guard plan.runsJobs else { return nil }
        let repeats = steps.map { " \(shell: "--repeat \($0)")" }.joined()
        return "\(shell: "gaia job retry \(job)")\(repeats)\(plan.repeatsEffects || !steps.isEmpty ? " --yes" : "")"
    }
}
