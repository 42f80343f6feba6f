import FleetModel
import FleetOperator
import FleetStore
import StepsCapability

/// What a job with steps waits for.
extension JobExplainer {
    /// Nil if the job waits in no step.
    func stepWait(_ record: JobRecord, _ job: JobDiagnostics) async throws -> Verdict? {
        var awaited = record.summary.steps.filter(\.isAwaited)
        // A group has nothing to add to the waits of its branches.
        if awaited.contains(where: { !$0.isGroup }) { awaited.removeAll(where: \.isGroup) }
        guard let cause = job.stepWait, !awaited.isEmpty else { return nil }
        var sentences: [String] = []
        for step in awaited.prefix(3) { sentences.append(try await sentence(about: step, of: record, job)) }
        if awaited.count > 3, namesCommands {
            sentences.append("To see its other waits: \(shell: "gaia job steps \(record.identity)")")
        }
        if let pause = job.pause { sentences.append("\(Pauses.text(pause.scope)) is paused, so it cannot go on yet.") }
        sentences.append(try await leaderless())
        return (cause, Self.joined(sentences))
    }

    /// For a job whose end is decided, and that waits for its children or runs its undos.
    func windingDown(_ record: JobRecord, _ job: JobDiagnostics) async throws -> Verdict {
        let end = record.endsAs ?? JobState.cancelled.rawValue
        let undoes = job.isUndoing && record.outstandingUndos > 0
        let work = undoes ? "it has undone \(Format.steps(record.outstandingUndos))" : "its children have ended"
        let start = "It winds down, and ends as \(end) when \(work)."
        // The leader withdraws all other waits.
        let waitsForUndo = record.summary.steps.contains { $0.isAwaited && StepUndo.step(undoneBy: $0.name) != nil }
        let now: String
        if job.state == .running, let owner = job.owner, owner.isOwner {
            now =
                owner.isNotStopping || !owner.isConnected
                ? try await running(record.identity, job, on: owner).sentence : "Its undos run on \(owner.name)."
        } else if let child = job.stoppingChild {
            now = Self.joined([
                try await sentence("It waits for \(child.defused), which", about: child), try await leaderless(),
            ])
        } else if job.isWaitingInStep, !waitsForUndo {
            let note = try await leaderless()
            now = note.isEmpty ? "The leader goes on with it now." : note
        } else {
            now = try await waiting(record, job).sentence
        }
        return (end == JobState.cancelled.rawValue ? "cancelling" : "winding-down", Self.joined([start, now]))
    }

    /// What a job that has ended has undone. Empty if there is nothing.
    func undone(_ record: JobRecord) -> String {
        let names = record.summary.steps.filter(\.isUndone).map { "'\($0.name.defused)'" }
        if names.isEmpty { return "" }
        let isWhole = record.summary.stepCount == record.summary.steps.count
        return isWhole ? "It has undone \(Format.list(names))." : "It has undone steps such as \(names[0])."
    }

    /// The subject of a sentence. If a step has failed, its own attempts count, and not those of the job.
    func nextAttempt(_ record: JobRecord, _ job: JobDiagnostics) -> String {
        let name = errors(record).last?["step"]?.string
        guard let step = record.summary.steps.first(where: { $0.state == "retrying" && $0.name == name }) else {
            return "Its next attempt (\(Format.attempt(job.attempt + 1, of: job.attemptsMax)))"
        }
        let attempt = Format.attempt(step.failures + 1, of: step.attemptsMax ?? job.attemptsMax)
        return "The next attempt of its step '\(step.name.defused)' (\(attempt))"
    }

    private func leaderless() async throws -> String {
        try await store.leader()?.leads == true ? "" : "There is no leader to wake it: start gaia dispatcher"
    }

    private func sentence(about step: StepRecord, of record: JobRecord, _ job: JobDiagnostics) async throws -> String {
        if step.isGroup {
            guard let child = job.stoppingChild else { return "It waits in '\(step.name.defused)' for its branches." }
            return try await sentence(
                "It has stopped a branch of '\(step.name.defused)', and waits for \(child.defused), which", about: child
            )
        }
        let until = step.until.map { " until \($0)" } ?? ""
        if let name = step.signal {
            if record.summary.signals.contains(where: { $0.name == name }) {
                return "The signal '\(name.defused)' has arrived, and the leader wakes the job."
            }
            // Without a key, a job gets a signal of one name only once.
            let isFirst =
                record.summary.stepCount == record.summary.steps.count
                && !record.summary.steps.contains { $0.signal == name && $0.state == "succeeded" }
            let send =
                isFirst
                ? "\(shell: "gaia job signal \(record.identity) \(name)")"
                : "\(shell: "gaia job signal \(record.identity) \(name) --key wait-\(step.number)")"
            let advice = "; add --payload if the handler reads one, and send it with: \(send)"
            return "It waits for the signal '\(name.defused)'\(until)\(command(advice, else: "."))"
        }
        guard let child = step.child else {
            return
                "It sleeps in '\(step.name.defused)'\(until)\(command("; to end the sleep: \(shell: "gaia job run-now \(record.identity)")", else: "."))"
        }
        return try await sentence("It waits in '\(step.name.defused)' for \(child.defused), which", about: child)
    }

    /// Completes `start` with the state of a child.
    private func sentence(_ start: String, about child: JobIdentity) async throws -> String {
        guard let called = try await store.diagnostics(of: child) else {
            return "\(start) is not in the ledger; enqueue it again, or cancel this job."
        }
        let state = called.stepWait ?? called.state.rawValue
        let remedy = called.state == .indeterminate ? "to decide about it" : "see"
        return "\(start) is \(state)\(command("; \(remedy): \(shell: "gaia job explain \(child)")", else: "."))"
    }

    func events(of record: JobRecord) -> [JobExplanation.Event] {
        let summary = record.summary
        func excerpt(_ value: StoredValue?) -> String {
            guard let value, value.text != "null" else { return "" }
            return ": " + shown(value.isWhole && value.text.count <= 100 ? value.text : "\(value.text.prefix(100))…")
        }
        // Each event says what happened at its own time. So it is the row of the undo that says "undone".
        func text(_ step: StepRecord) -> String {
            if step.state == "succeeded", let name = StepUndo.step(undoneBy: step.name) {
                let kind: StepKind = summary.steps.first(where: { $0.name == name })?.kind ?? .step
                return "\(kind.rawValue) '\(name)' undone"
            }
            let start = "\(step.kindName) '\(step.name)'"
            if let outcome = step.groupOutcome { return "\(start) \(outcome)" }
            return "\(start) \(step.state)\(step.isSkipped ? ", and skipped later" : "")\(excerpt(step.output))"
        }
        let steps = summary.steps.map { JobExplanation.Event(at: $0.finishedAt ?? $0.startedAt, what: text($0)) }
        let signals = summary.signals.map {
            JobExplanation.Event(at: $0.sentAt, what: "signal '\($0.name)' sent, not read\(excerpt($0.payload))")
        }
        guard summary.stepCount > steps.count, let first = summary.steps.first else { return steps + signals }
        let rest =
            "\(Format.count(summary.stepCount - steps.count)) more steps; to see all: \(shell: "gaia job steps \(record.identity)")"
        return [JobExplanation.Event(at: first.startedAt, what: rest)] + steps + signals
    }
}
