import FleetModel
import FleetOperator
import FleetStore

/// Decides what to suggest for a job that has not succeeded. Each command that it names works now, and undoes no decision unasked.
package struct RetryAdvice: Sendable {
    let store: FleetStore
    let namesCommands: Bool
    /// Set this to suggest the retry of the whole run. `busyJob` must end before that.
    package var run: (name: String, busyJob: String?)?

    package init(store: FleetStore, namesCommands: Bool) { (self.store, self.namesCommands) = (store, namesCommands) }

    /// Why a retry leaves a job alone, as a clause that follows "because".
    ///
    /// - Parameter other: the job, step or run that the reason is about. Nil if it must not be named.
    package static func cause(_ reason: String, other: String?) -> String {
        let name = other.map { " (\($0.defused))" } ?? ""
        return switch reason {
        case "erased": "it was erased"
        case "details-removed": "retention has removed its payload"
        case "outlived": "retention is deleting its run"
        case "run-cancelled": "its run\(name) is cancelled; retry the run"
        case "overlap": "the ticks of its schedule must not overlap, and another one\(name) has not ended"
        case "dead-lettered": "its message is a dead letter; retry or drop that message"
        case "upstream": "a job that it needs\(name) was cancelled or dropped"
        case "child": "a job that it has called\(name) cannot run again with it"
        case "step-indeterminate": "a step\(name) has begun and has no result"
        case "handled":
            "its handler has caught the failure of a step\(name), run other steps, and failed with that error"
        case "decided": "a person has cancelled it"
        case "dropped": "a person has dropped it, or resolved it as discarded"
        case "indeterminate": "it may have taken effect; resolve it, or retry it by name"
        case "may-have-run": "it is not repeatable, and was stopped while it ran"
        case "caught": "its caller\(name) has gone on without it"
        case "compensated": "another job\(name) has already handled its failure"
        case "undecodable-signal": "its step\(name) would read the same signal again, which its handler cannot decode"
        case "not-needed": "it runs only on failure"
        case "withdrawn": "the job that enqueued it was retried with another payload"
        default: "its state is \(reason)"
        }
    }

    /// How to override a reason, as a sentence. It has no command to paste, because that could repeat work.
    package static func remedy(_ reason: String, other: String?) -> String? {
        func option(_ what: String) -> String {
            guard let other else { return "--repeat and the name of that \(what)" }
            return "\(shell: "--repeat \(other)")".defused
        }
        if reason == "overlap" {
            return "Retry it when that tick has ended. If the ticks leave no gap, pause the schedule first."
        }
        let way: String
        switch reason {
        case "decided", "dropped", "may-have-run", "caught": way = "retry it by name"
        case "compensated": way = "retry its run with \(option("job")), and also name the jobs that it has undone"
        case "handled": way = "retry it with \(option("step")), and also name each step that the later steps took back"
        case "step-indeterminate": way = "retry it with \(option("step")), if that step had no effect"
        case "undecodable-signal":
            way = "deploy a handler that can read the signal, or retry it with \(option("step")) to drop the signal"
        default: return nil
        }
        return "To run it all the same, \(way)."
    }

    /// Empty if there is nothing to say. It ends with a period, unless it ends with a command.
    ///
    /// - Parameter it: what to call the job.
    package func text(for job: JobIdentity, as it: String = "it") async throws -> String {
        guard let stopped = try await store.stoppedJob(job) else { return "" }
        let obstacle = StepObstacle(stopped)
        // A decision about a step lets the job go on, so gaia.resolve refuses it for as long as a retry is refused.
        if let other = stopped.overlappingJob, stopped.isIndeterminate, !stopped.isWindingDown,
            obstacle != nil || !stopped.startedSteps.isEmpty
        {
            return JobExplainer.joined([
                "You cannot decide about its step yet, because \(Self.cause("overlap", other: other)).",
                "Look again when that tick has ended. If the ticks leave no gap, pause the schedule first.",
                command("See: \(shell: "gaia job explain \(other)")"),
            ])
        }
        if let obstacle { return try await text(about: obstacle, of: job) }
        if stopped.isIndeterminate { return try await decision(about: job, stopped, as: it) }
        let retry = try await retryText(for: job, stopped, as: it)
        guard stopped.undoesIfGivenUp else { return retry }
        return JobExplainer.joined([
            retry, "Its steps are not undone until you give \(it) up.",
            command("To give it up: \(shell: "gaia job cancel \(job)")"),
        ])
    }

    private func retryText(for job: JobIdentity, _ stopped: StoppedJob, as it: String) async throws -> String {
        if let step = try await stepToResolveAgain(of: job) {
            let record = try await store.job(job.key, subsystem: job.subsystem, for: .trusted).first
            let isUnstorable =
                record.flatMap { RawJSON(unchecked: $0.errors).elements?.last?["code"]?.string } == "step.unstorable"
            let cause =
                isUnstorable
                ? "The step '\(step.defused)' is done, but its result was not stored. A plain retry fails in the same way."
                : "The handler cannot read the result with which the step '\(step.defused)' was resolved."
            guard namesCommands else { return "\(cause) Enter a valid one on the job's page." }
            let resolve = "\(shell: "gaia job resolve \(job) --step \(step) --as succeeded --output JSON")"
            return "\(cause) Give a valid one: \(resolve)"
        }
        if (stopped.objection ?? "undecodable-signal") == "undecodable-signal", let step = stopped.undecodableSignal {
            let cause =
                "The handler cannot read the signal of its step '\(step.defused)', and a plain retry reads that signal again. "
                + "Repeat that step, which drops the signal, and then send a valid one."
            guard namesCommands else { return cause }
            let drop: String? = try await retryCommand(job, repeating: [step]).map { "To drop it: \($0)" }
            let keep: String? = try await retryCommand(job).map { "Only if a deploy has made it readable: \($0)" }
            return JobExplainer.joined([cause, drop ?? "", keep ?? ""])
        }
        let retry = "\(shell: "gaia job retry \(job)")"
        guard let reason = stopped.objection else {
            if stopped.code == "payload.invalid" || stopped.code == "task.invalid" {
                return JobExplainer.joined([
                    "A plain retry fails in the same way, unless a deploy has made the payload valid.",
                    command("To run \(it) with a corrected payload: \(retry) --payload JSON"),
                ])
            }
            guard let run else { return command("To run \(it) again: \(retry)") }
            if let busy = run.busyJob { return "Fix the cause, and retry the run when \(busy.defused) has ended." }
            return namesCommands
                ? "fix the cause, then: \(shell: "gaia run retry \(run.name)")" : "Fix the cause, and retry the run."
        }
        let start = "A retry of its run or of a filter leaves \(it) alone"
        var next = Self.remedy(reason, other: stopped.other) ?? ""
        switch (reason, stopped.other) {
        case ("decided", _), ("dropped", _):
            let plan = try await store.retryPlan(job)
            // The decision can hide a reason that also stops a retry by name.
            if !plan.runsJobs, let line = plan.first(where: { !$0.isStep }), let hidden = line.reason {
                let remedy = Self.remedy(hidden, other: line.other) ?? ""
                return JobExplainer.joined([
                    "A retry leaves \(it) alone, because \(Self.cause(hidden, other: line.other)).", remedy,
                ])
            }
            if !namesCommands {
                next = "To run \(it) anyway, retry it on its own page."
            } else if !plan.repeatsEffects {
                next = "To run \(it) anyway: \(retry)"
            }
            if reason == "decided" { return "\(start), because that was a decision. \(next)" }
        case ("handled", let step?):
            let later = Format.list(inOrder: stopped.laterSteps.map { "'\($0.defused)'" }, atMost: 20)
            let followed =
                stopped.laterSteps.isEmpty ? "" : "After that failure it has run \(later), which a retry keeps."
            return JobExplainer.joined([
                "A retry leaves \(it) alone, because \(Self.cause(reason, other: step)).", followed, next,
            ])
        case ("run-cancelled", let name?):
            if let busy = try await busyJob(ofRun: name) {
                return "Its run is cancelled. You can retry the run when \(busy.defused) has ended."
            }
            return JobExplainer.joined([
                "Its run is cancelled.", command("To retry the run: \(shell: "gaia run retry \(name)")"),
            ])
        case ("upstream", let other?), ("child", let other?):
            next = command("See: \(shell: "gaia job explain \(other)")")
        default: break
        }
        return JobExplainer.joined(["\(start), because \(Self.cause(reason, other: stopped.other)).", next])
    }

    /// The step that a person has resolved with a result that its handler cannot decode, or whose result was not stored. A retry would
    /// fail in the same way. Nil if there is none, or if the job cannot run again.
    package func stepToResolveAgain(of job: JobIdentity) async throws -> String? {
        let listed = try await store.discardedJobs(
            .job(key: job.key, subsystem: job.subsystem), atMost: 1, withPayloads: false)
        guard let code = listed.first?.code, code == "step.undecodable" || code == "step.unstorable",
            let stopped = try await store.stoppedJob(job), stopped.objection == nil,
            let record = try await store.job(job.key, subsystem: job.subsystem, for: .trusted).first
        else { return nil }
        let errors: [RawJSON] = try RawJSON(record.errors).elements ?? []
        guard let step = errors.last?["step"]?.string else { return nil }
        // A signal cannot be given a result.
        if code == "step.unstorable" { return stopped.undecodableSignal == nil ? step : nil }
        return errors.contains { $0["kind"]?.string == "resolved" && $0["step"]?.string == step } ? step : nil
    }

    private func busyJob(ofRun name: String) async throws -> String? {
        if let run { return run.busyJob }
        return try await store.busyJob(ofRun: name)
    }

    private func decision(about job: JobIdentity, _ stopped: StoppedJob, as it: String) async throws -> String {
        let steps = stopped.startedSteps
        let question = "Find out whether \(steps.first.map { "the step '\($0.defused)'" } ?? it) took effect."
        guard namesCommands else { return question }
        let step = steps.first.map { " \(shell: "--step \($0)")" } ?? ""
        let hint = steps.isEmpty ? "" : " If the handler or an undo uses its result, you need that for --output."
        let resolve = "\(question)\(hint) If it did: \(shell: "gaia job resolve \(job)")\(step) --as succeeded"
        // A retry would lift the cancellation.
        if stopped.isCancelRequested, !steps.isEmpty {
            return "\(resolve); if it did not: \(shell: "gaia job resolve \(job)")\(step) --as skipped"
        }
        guard try await store.retryPlan(job, repeating: steps).runsJobs else { return resolve }
        let repeats = steps.map { " \(shell: "--repeat \($0)")" }.joined()
        let condition = steps.count > 1 ? "none of its \(steps.count) open steps did" : "it did not"
        return "\(resolve); if \(condition): \(shell: "gaia job retry \(job)")\(repeats) --yes"
    }

    private func command(_ text: String) -> String { namesCommands ? text : "" }
}
