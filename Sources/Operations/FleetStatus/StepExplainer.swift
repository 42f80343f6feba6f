import FleetModel
import FleetStore

/// What a job with steps waits for.
extension JobExplainer {
    /// Nil if the job waits in no step.
    func stepWait(_ record: JobRecord, _ job: JobDiagnostics) async throws -> Verdict? {
        let awaited = record.summary.steps.filter(\.isAwaited)
        guard let cause = job.stepWait, !awaited.isEmpty else { return nil }
        var sentences: [String] = []
        for step in awaited.prefix(3) { sentences.append(try await sentence(about: step, of: record)) }
        if awaited.count > 3, namesCommands {
            sentences.append("To see its other waits: \(shell: "gaia job steps \(record.identity)")")
        }
        if let pause = job.pause { sentences.append("\(Pauses.text(pause.scope)) is paused, so it cannot go on yet.") }
        if try await store.leader()?.leads != true {
            sentences.append("There is no leader to wake it: start gaia dispatcher")
        }
        return (cause, Self.joined(sentences))
    }

    private func sentence(about step: StepRecord, of record: JobRecord) async throws -> String {
        let until = step.until.map { " until \($0)" } ?? ""
        if let name = step.signal {
            if record.summary.signals.contains(where: { $0.name == name }) {
                return "The signal '\(name)' has arrived, and the leader wakes the job."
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
            return "It waits for the signal '\(name)'\(until)\(command(advice, else: "."))"
        }
        guard let child = step.child else {
            return
                "It sleeps in '\(step.name)'\(until)\(command("; to end the sleep: \(shell: "gaia job run-now \(record.identity)")", else: "."))"
        }
        let start = "It waits in '\(step.name)' for \(child), which"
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
        let steps = summary.steps.map { step in
            JobExplanation.Event(
                at: step.finishedAt ?? step.startedAt,
                what: "\(step.kind.rawValue) '\(step.name)' \(step.state)\(excerpt(step.output))")
        }
        let signals = summary.signals.map {
            JobExplanation.Event(at: $0.sentAt, what: "signal '\($0.name)' sent, not read\(excerpt($0.payload))")
        }
        guard summary.stepCount > steps.count, let first = summary.steps.first else { return steps + signals }
        let rest =
            "\(Format.count(summary.stepCount - steps.count)) more steps; to see all: \(shell: "gaia job steps \(record.identity)")"
        return [JobExplanation.Event(at: first.startedAt, what: rest)] + steps + signals
    }
}
