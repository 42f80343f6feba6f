import FleetHost
import FleetModel
import FleetStatus
import FleetStore

/// A job as plain text. `--json` prints `JobRecord.document` instead.
package struct JobView {
    let subsystem, key, type, state: String
    let attempt, attemptsMax: Int
    let token: Int64
    let worker, subject, producer, replyTo, correlationID: String?
    let createdAt: String
    let notBefore, deadlineAt, claimedAt, finishedAt: String?
    let payload: String
    let output: String?
    let errors: RawJSON
    let progress: RawJSON?
    let crashes: Int
    let backoff: String?
    let urgent: Bool

    package init(_ record: JobRecord) throws {
        (subsystem, key) = (record.identity.subsystem, record.identity.key)
        type = record.type
        state = record.state + (record.wait.map { ", \($0) (see: gaia job explain \(record.identity))" } ?? "")
        (attempt, attemptsMax, token) = (record.attempt, record.attemptsMax, record.token)
        (worker, subject, producer) = (record.worker, record.subject, record.producer)
        (replyTo, correlationID) = (record.replyTo, record.correlationID)
        (createdAt, notBefore, deadlineAt) = (record.createdAt, record.notBefore, record.deadlineAt)
        (claimedAt, finishedAt) = (record.claimedAt, record.finishedAt)
        payload = record.payload
        output = record.output
        errors = try RawJSON(record.errors)
        progress = try record.progress.map { try RawJSON($0) }
        (crashes, backoff, urgent) = (record.crashes, record.backoff, record.isUrgent)
    }

    package var text: PrintableText {
        var lines: [PrintableText] = ["\(subsystem)/\(key)", "  type       \(type)", "  state      \(state)"]
        lines.append(
            "  attempt    \(attempt) of \(attemptsMax == 0 ? "the type's default" : "\(attemptsMax)"), token \(token)"
        )
        func add(_ name: String, _ value: String?) {
            if let value { lines.append(Terminal.field(name, value, width: 11)) }
        }
        add("worker", worker)
        if let progress {
            let fraction = progress["fraction"].flatMap { Double($0.text) } ?? 0
            add("progress", "\(Int(fraction * 100)) % \(progress["note"]?.plain ?? "")")
        }
        if crashes > 0 { add("crashes", "\(crashes) workers died while they ran it") }
        add("backoff", backoff)
        if urgent { add("priority", "urgent") }
        add("subject", subject)
        add("producer", producer)
        add("reply to", replyTo)
        add("created", createdAt)
        add("not before", notBefore)
        add("deadline", deadlineAt)
        add("claimed", claimedAt)
        add("finished", finishedAt)
        add("payload", Self.excerpt(payload))
        add("output", output.map(Self.excerpt))
        if let errors = errors.elements, !errors.isEmpty {
            lines.append("  errors")
            for error in errors {
                func field(_ name: String) -> String { error[name]?.plain ?? "" }
                let (kind, code, worker) = (field("kind"), field("code"), field("worker"))
                // Entries for an operator's action have no worker.
                let place = worker.isEmpty ? "" : "attempt \(field("attempt")) on \(worker): "
                lines.append(
                    "    \(field("at"))  \(place)\(kind == code ? kind : "\(kind) \(code)"): \(field("message"))")
            }
        }
        return lines.joined(separator: "\n")
    }

    /// The first 400 characters; `--json` prints the whole text.
    private static func excerpt(_ text: String) -> String {
        text.count <= 400 ? text : text.prefix(400) + "… (\(text.utf8.count) bytes, --json prints all)"
    }
}
