import FleetBroker
import FleetHost
import FleetModel
import FleetStore

/// A job or a message as it is printed.
struct DeadItemView: Encodable {
    let group, subsystem, key, type, cause, message, at, worker, queue: String?
    let attempt: Int?
    let payload: String

    var text: PrintableText {
        var lines: [PrintableText] = ["\(subsystem.map { "\($0)/" } ?? "")\(key ?? "(no key)")"]
        func add(_ name: String, _ value: String?) {
            if let value, !value.isEmpty { lines.append(Terminal.field(name, value, width: 9)) }
        }
        add("group", group)
        add("type", type)
        add("cause", cause)
        add("message", message)
        add("at", at)
        add("worker", worker)
        add("attempt", attempt.map { "\($0)" })
        add("queue", queue)
        add("payload", payload.count <= 400 ? payload : payload.prefix(400) + "… (--json prints all)")
        return lines.joined(separator: "\n")
    }
}

extension DeadItemView {
    init(_ job: DiscardedJob) {
        self.init(
            group: "d-\(job.fingerprint)", subsystem: job.identity.subsystem, key: job.identity.key, type: job.type,
            cause: "\(job.kind) \(job.code)", message: job.message, at: job.at, worker: job.worker, queue: nil,
            attempt: job.attempt, payload: job.payload)
    }

    init(_ message: DeadLetter, group: String) {
        self.init(
            group: group, subsystem: message.identity?.subsystem, key: message.key, type: message.type,
            cause: message.reason, message: message.explanation, at: nil, worker: message.worker, queue: message.queue,
            attempt: nil, payload: String(decoding: message.delivery.body, as: UTF8.self))
    }
}
