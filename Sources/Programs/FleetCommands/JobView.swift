import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import StepsCapability

/// A job's record as plain text. `--json` prints the record itself.
package struct JobView {
    private let members: [String: RawJSON]

    package init(_ record: JobRecord) {
        self.init(RawJSON(unchecked: String(decoding: record.document, as: UTF8.self)))
    }

    init(_ record: RawJSON) { members = Dictionary((record.members ?? []).map { ($0.name, $0.value) }) { $1 } }

    private subscript(name: String) -> String { members[name]?.plain ?? "" }

    var identity: JobIdentity { JobIdentity(subsystem: self["subsystem"], key: self["key"]) }

    package var text: PrintableText {
        let doing: String? = members["ends_as"].map { "winds down to end as \($0.plain)" } ?? members["wait"]?.plain
        let wait = doing.map { ", \($0); see: \(shell: "gaia job explain \(identity)")" } ?? ""
        let attempt =
            self["max_attempts"] == "0"
            ? "\(self["attempt"]) of the type's default"
            : Format.attempt(Int(self["attempt"]) ?? 0, of: Int(self["max_attempts"]) ?? 0)
        let state: PrintableText = "  state      \(self["state"])\(wait)"
        var lines: [PrintableText] = [
            "\(identity)", "  type       \(self["type"])", state.withCommandsApart(),
            "  attempt    \(attempt), token \(self["token"])",
        ]
        func add(_ name: String, _ value: String?) {
            if let value { lines.append(Terminal.field(name, value, width: 11)) }
        }
        if let count = Int(self["outstanding_undos"]) { add("not undone", Format.steps(count)) }
        add("worker", members["worker"]?.plain)
        add("release", members["release"]?.plain)
        if let progress = members["progress"] {
            // A pull worker's report without a fraction is stored as 0.
            let fraction = progress["fraction"].flatMap { Double($0.text) } ?? 0
            let parts = [fraction > 0 ? Format.percent(fraction) : nil, progress["note"]?.plain].compactMap(\.self)
            add("progress", parts.isEmpty ? nil : parts.joined(separator: " "))
        }
        if self["crashes"] != "0" {
            add("crashes", "\(self["crashes"]) \(self["crashes"] == "1" ? "worker" : "workers") died while running it")
        }
        add("run", members["run"]?.plain)
        add("backoff", members["backoff"]?.plain)
        if Int(self["priority"]) ?? 0 != 0 { add("priority", self["priority"]) }
        add("group", members["group"].map { "\($0.plain) (on failure: \(self["group_failure"]))" })
        if let quiet = Int(self["debounce_ms"]), let longest = Int(self["debounce_max_ms"]) {
            add("debounce", "\(Backoff.text(.milliseconds(quiet))), at most \(Backoff.text(.milliseconds(longest)))")
        }
        add("replaced", members["replaced_by"].map { "by \(identity.subsystem)/\($0.plain)" })
        for (title, name) in [
            ("subject", "subject"), ("producer", "producer"), ("reply to", "reply_to"), ("created", "created_at"),
            ("not before", "not_before"), ("expires", "expires_at"), ("deadline", "deadline_at"),
            ("queued", "queued_at"),
            ("started", "started_at"), ("claimed", "claimed_at"),
            ("finished", "finished_at"),
        ] {
            add(title, members[name]?.plain)
        }
        let absence =
            members["details_removed"] == nil
            ? "hidden; it needs the grant read:\(self["type"])" : "removed by retention, with the output, steps and log"
        add("payload", members["payload"].map { Self.excerpt($0.text) } ?? absence)
        add("headers", members["headers"].map { Self.excerpt($0.text) })
        add("output", members["output"].map { Self.excerpt($0.text) })
        add("output", members["output_error"].map { "not stored: \($0.plain)" })
        lines += list("steps", count: "step_count", rest: "; see: \(shell: "gaia job steps \(identity)")") {
            Self.line(ofStep: $0, resultMax: 100)
        }
        lines += list("signals", count: "signal_count", rest: "") { signal in
            let (name, key) = (signal["name"]?.plain ?? "", signal["key"]?.plain ?? "")
            let payload = Self.value("payload", of: signal, max: 100)
            return "\(signal["sent_at"]?.plain ?? "")  '\(name)' with the key '\(key)', not read\(payload)"
        }
        if let errors = members["errors"]?.elements, !errors.isEmpty {
            lines.append("  errors")
            for error in errors {
                func field(_ name: String) -> String { error[name]?.plain ?? "" }
                let (kind, code, worker) = (field("kind"), field("code"), field("worker"))
                // Entries for an operator's action have no worker.
                let release = error["release"].map { " (release \($0.plain))" } ?? ""
                let place = worker.isEmpty ? "" : "attempt \(field("attempt")) on \(worker)\(release): "
                lines.append(
                    "    \(field("at"))  \(place)\(kind == code ? kind : "\(kind) \(code)"): \(field("message"))")
            }
        }
        return lines.joined(separator: "\n")
    }

    private func list(_ name: String, count: String, rest: String, line: (RawJSON) -> PrintableText) -> [PrintableText]
    {
        guard let elements = members[name]?.elements else { return [] }
        let part = String(elements.count) == self[count] ? "" : " (\(elements.count) of \(self[count]))\(rest)"
        let title: PrintableText = "  \(name)\(part)"
        return [title.withCommandsApart()] + elements.map { element -> PrintableText in "    \(line(element))" }
    }

    /// - Parameter resultMax: the most characters of its result.
    package static func line(ofStep step: RawJSON, resultMax: Int) -> PrintableText {
        func field(_ name: String) -> String { step[name]?.plain ?? "" }
        let target = (step["child"] ?? step["signal"]).map { $0.plain == field("name") ? "" : " (\($0.plain))" } ?? ""
        let until = ["withdrawn", "skipped"].contains(field("state")) ? nil : step["until"]
        let end = step["finished_at"].map { " at \($0.plain)" } ?? until.map { " until \($0.plain)" } ?? ""
        let outcome: String? = StepRecord.outcome(ofGroup: step)
        let isEmptyUndo = StepUndo.step(undoneBy: field("name")) != nil && step["output"]?.text == "null"
        let result: String = outcome != nil || isEmptyUndo ? "" : value("output", of: step, max: resultMax)
        let notes = StepRecord.notes(on: step).map { ", \($0)" }.joined()
        // The time is that of the step's own end, and not that of its undo.
        let shown = StepRecord.shownState(
            field("state"), isUndone: step["undone"] != nil, isSkipped: step["skipped"] != nil)
        var word: String = field("state")
        if let outcome { word = word == "succeeded" ? outcome : "\(word), \(outcome)" }
        let state = "\(word)\(end)\(shown == field("state") ? "" : ", then \(shown)")"
        return "\(field("started_at"))  \(field("kind")) '\(field("name"))'\(target) \(state)\(notes)\(result)"
    }

    /// A member that can be cut short, after a colon.
    private static func value(_ name: String, of object: RawJSON, max: Int) -> String {
        guard let text = object[name]?.text ?? object["\(name)_start"]?.string else { return "" }
        if object[name] != nil, text.count <= max { return ": \(text)" }
        return ": \(text.prefix(max))… (\(object["\(name)_bytes"]?.text ?? String(text.utf8.count)) bytes)"
    }

    /// The first 400 characters; `--json` prints the whole text.
    private static func excerpt(_ text: String) -> String {
        text.count <= 400 ? text : text.prefix(400) + "… (\(text.utf8.count) bytes, --json prints all)"
    }
}

extension [RawJSON] {
    /// One JSON array. Numbers keep all their digits.
    var jsonList: PrintableText { PrintableText(json: "[" + map(\.indented).joined(separator: ",\n") + "]") }
}
