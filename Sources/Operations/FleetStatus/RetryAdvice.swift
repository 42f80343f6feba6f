import FleetModel
import FleetStore

/// Decides what to suggest for a job that has not succeeded. Each command that it names works now, and undoes no decision unasked.
package struct RetryAdvice: Sendable {
    private let store: FleetStore
    private let namesCommands: Bool
    /// Set this to suggest the retry of the whole run. `busyJob` must end before that.
    package var run: (name: String, busyJob: String?)?

    package init(store: FleetStore, namesCommands: Bool) { (self.store, self.namesCommands) = (store, namesCommands) }

    /// Why a retry leaves a job alone, as a clause that follows "because".
    ///
    /// - Parameter other: the job, step or run that the reason is about. Nil if it must not be named.
    package static func cause(_ reason: String, other: String?) -> String {
        let name = other.map { " (\($0))" } ?? ""
        return switch reason {
        case "erased": "it was erased"
        case "details-removed": "retention has removed its payload"
        case "outlived": "retention is deleting its run"
        case "run-cancelled": "its run\(name) is cancelled; retry the run"
        case "upstream": "a job that it needs\(name) was cancelled or dropped"
        case "child": "a job that it has called\(name) cannot run again with it"
        case "step-indeterminate": "a step\(name) has begun and has no result; resolve or repeat that step"
        case "undone":
            "its handler has undone its steps after a cancelled wait\(name); only repeating that wait runs it"
        case "decided": "a person has cancelled it"
        case "dropped": "a person has dropped it, or resolved it as discarded"
        case "indeterminate": "it may have taken effect; resolve it, or retry it by name"
        case "may-have-run": "it is not repeatable, and was stopped while it ran"
        case "caught": "its caller\(name) has gone on without it"
        case "compensated": "another job\(name) has already handled its failure"
        case "not-needed": "it runs only on failure"
        default: "its state is \(reason)"
        }
    }

    /// Empty if there is nothing to say. It ends with a period, unless it ends with a command.
    ///
    /// - Parameter it: what to call the job.
    package func text(for job: JobIdentity, as it: String = "it") async throws -> String {
        guard let stopped = try await store.stoppedJob(job) else { return "" }
        if stopped.isIndeterminate { return try await decision(about: job, as: it, steps: stopped.startedSteps) }
        let retry = "\(shell: "gaia job retry \(job)")"
        guard let reason = stopped.objection else {
            guard let run else { return command("To run \(it) again: \(retry)") }
            if let busy = run.busyJob { return "Fix the cause, and retry the run when \(busy) has ended." }
            return namesCommands
                ? "fix the cause, then: \(shell: "gaia run retry \(run.name)")" : "Fix the cause, and retry the run."
        }
        var next = ""
        switch (reason, stopped.other) {
        case ("decided", _), ("dropped", _):
            let plan = try await store.retryPlan(job)
            if plan.runsJobs, !plan.repeatsEffects { next = "To run \(it) anyway: \(retry)" }
        case ("run-cancelled", let name?):
            if let busy = try await busyJob(ofRun: name) {
                return "Its run is cancelled. You can retry the run when \(busy) has ended."
            }
            return JobExplainer.joined([
                "Its run is cancelled.", command("To retry the run: \(shell: "gaia run retry \(name)")"),
            ])
        case ("upstream", let other?), ("child", let other?): next = "See: \(shell: "gaia job explain \(other)")"
        default: break
        }
        let cause = Self.cause(reason, other: stopped.other)
        return JobExplainer.joined([
            "\(it.prefix(1).uppercased())\(it.dropFirst()) is left alone, because \(cause).", command(next),
        ])
    }

    private func busyJob(ofRun name: String) async throws -> String? {
        if let run { return run.busyJob }
        return try await store.busyJob(ofRun: name)
    }

    private func decision(about job: JobIdentity, as it: String, steps: [String]) async throws -> String {
        let question = "Find out whether \(steps.first.map { "the step '\($0)'" } ?? it) took effect."
        guard namesCommands else { return question }
        let step = steps.first.map { " \(shell: "--step \($0)")" } ?? ""
        let resolve = "\(question) If it did: \(shell: "gaia job resolve \(job)")\(step) --as succeeded"
        guard try await store.retryPlan(job, repeating: steps).runsJobs else { return resolve }
        let repeats = steps.map { " \(shell: "--repeat \($0)")" }.joined()
        let condition = steps.count > 1 ? "none of its \(steps.count) open steps did" : "it did not"
        return "\(resolve); if \(condition): \(shell: "gaia job retry \(job)")\(repeats) --yes"
    }

    private func command(_ text: String) -> String { namesCommands ? text : "" }
}
