import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import StepsCapability

extension JobRecord {
    /// Its state, or what it does in that state.
    var shownState: String {
        guard let endsAs, state != JobState.indeterminate.rawValue else { return wait ?? state }
        return endsAs == JobState.cancelled.rawValue ? "cancelling" : "winding-down"
    }
}

/// The timeline and the signals on the page of a job.
extension DashboardPages {
    private static let stepsPerPage = 25
    private static let signalFormsMax = 10

    /// The job, its attempts and its steps. Without the field `steps`, it has the steps of the record. Otherwise it has those after
    /// that number.
    func timeline(of record: JobRecord) async throws -> HTML {
        var steps = record.summary.steps
        var next: Int? = record.summary.stepCount > steps.count ? 0 : nil
        if let after = Int(self["steps"]) {
            (steps, next) = try await store.steps(of: record, for: access, after: after, atMost: Self.stepsPerPage)
        }
        let shown = Dictionary(steps.map { ($0.number, $0) }) { first, _ in first }
        let spans = try await store.spans(of: [record.identity], stepsMax: .max)[0].filter { span in
            span.step.map { shown[$0] != nil } ?? true
        }
        let parts = spans.compactMap { (span: TimeSpan) -> TimelineTable.Row? in
            guard let name = span.name else { return nil }
            guard let step = span.step.flatMap({ shown[$0] }) else {
                let state: HTML = span.kind == .failed ? .badge(span.state, .bad) : .state(span.state)
                return TimelineTable.Row(name: "\(name, max: 200)", state: state, lanes: [[span]], depth: 1)
            }
            let notes = StepRecord.notes(on: RawJSON(unchecked: step.document)).map { "· \($0) " }.joined()
            let details: HTML =
                "\(step.kindName) \(target(of: step)) \(notes, max: 300)\(end(of: step))\(result(of: step))"
            // An `all` has a row only if a branch has stopped it.
            let shownState: String = step.kind == .all && step.state == "succeeded" ? "stopped" : step.shownState
            return TimelineTable.Row(
                name: "\(name, max: 200) <small>\(details)</small>", state: .state(shownState), lanes: [[span]],
                depth: 1)
        }
        // Steps must not paint over a failed attempt.
        let failed = spans.filter { $0.kind == .failed && $0.step == nil }
        let lane = spans.filter { (span: TimeSpan) -> Bool in
            span.kind != .running || !failed.contains { $0.start <= span.start && span.start < $0.end }
        }
        let whole = TimelineTable.Row(name: "Whole job", state: .state(record.shownState), lanes: [lane])
        let link: HTML? = next.map { after in
            let target = address("/job", ["id": self["id"], "steps": String(after)])
            return """
                \(steps.count) of \(record.summary.stepCount) steps <a href='\(target)'>\(after == 0 ? "All from the first" : "Next steps")</a>
                """
        }
        return .section("Timeline", aside: link ?? "", TimelineTable([whole] + parts).html(title: "Attempt or step"))
    }

    private func end(of step: StepRecord) -> HTML {
        guard step.state == "waiting", let until = step.until else { return "" }
        return "\(step.signal == nil ? "ends" : "times out") \(HTML.time(until))"
    }

    private func target(of step: StepRecord) -> HTML {
        if let child = step.child { return .link(to: child) }
        return step.signal == step.name ? "" : "\(step.signal ?? "", max: 200)"
    }

    private func result(of step: StepRecord) -> HTML {
        guard let output = step.output else { return step.isOutputHidden ? .concealed : "" }
        if let outcome = step.groupOutcome { return "\(outcome)" }
        if output.text == "null" { return "" }
        let whole = address("/job.json", ["id": self["id"], "step": step.name])
        return
            "<code>\(output.text, max: 120)</code>\(if: output.bytes > 80, " <a href='\(whole)'>\(output.bytes) bytes</a>")"
    }

    func unreadSignals(of record: JobRecord) -> HTML {
        let summary = record.summary
        if summary.signals.isEmpty { return "" }
        let table = HTML.table(["Key", "Name", "#Sent", "Payload"], summary.signals, bytesMax: 8_000) { signal in
            [
                "\(signal.key, max: 200)", "\(signal.name, max: 200)", .time(signal.sentAt),
                record.level < .masked ? .concealed : "<code>\(signal.payload?.text ?? "", max: 120)</code>",
            ]
        }
        return .section("Unread signals", aside: "\(summary.signals.count) of \(summary.signalCount)", table)
    }

    /// The field of a form that names the steps to repeat. Nothing if the job has no steps.
    func repeatField(of record: JobRecord, isRequired: Bool) -> HTML {
        if record.summary.stepCount == 0 { return "" }
        return """
            <label>Steps to repeat, separated by /<input name='repeat' list='step-names'\(if: isRequired, " required")></label>\
            \(if: isRequired, "<datalist id='step-names'>\(HTML.options(record.summary.steps.suffix(20).map(\.name)))</datalist>")
            """
    }

    /// A form for each signal that the job waits for. Its key names the wait, so a second click cannot reach a later one.
    func signalForms(_ record: JobRecord) async throws -> HTML {
        guard isOperator, record.state == JobState.scheduled.rawValue else { return "" }
        let forms = try await store.awaitedSignals(of: record.identity, atMost: Self.signalFormsMax).map { signal in
            button(
                "Send signal", "signal", ["id": self["id"], "name": signal.name, "key": "page-\(signal.wait)"],
                isPrimary: true,
                inputs: "<label><span>Payload of '\(signal.name, max: 400)', as JSON</span><input name='json'></label>")
        }
        if forms.isEmpty { return "" }
        return .section("Signals", "\(for: forms, { "<div class='filters'>\($0)</div>" })")
    }

    func signal() throws -> Action {
        let payload = try self["json"].isEmpty ? nil : Self.json(self["json"], "The payload")
        return Action(
            SignalJob(SignalMessage(self["name"], to: try identity(), payload: payload, key: self["key"])),
            in: operations,
            question: "Send the signal '\(self["name"].prefix(200))'? You cannot take it back.")
    }
}
