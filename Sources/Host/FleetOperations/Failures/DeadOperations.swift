import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import Logging
import StepsCapability
import WorkflowsCapability

// Discarded jobs are in the ledger, dead-lettered messages in the broker's queues. For groups of jobs, see ``ListFailures`` and the
// bulk actions.

/// The TARGET argument of `gaia dead`: a group of jobs, a group of messages, or a key.
package enum DeadTarget: CustomStringConvertible {
    case jobs(String)
    case messages(String)
    case key(String)

    package init(_ text: String) {
        self =
            DiscardedGroup.name(in: text).map(Self.jobs) ?? DiscardedGroup.name(in: text, after: "m-").map(
                Self.messages)
            ?? .key(text)
    }

    package var description: String {
        switch self {
        case .jobs(let name): "d-\(name)"
        case .messages(let name): "m-\(name)"
        case .key(let key): key
        }
    }

    /// Its line under Activity, as the pages write it. The broker cannot take part in a transaction.
    fileprivate func change(_ verb: String) -> Change {
        Change(keys.isEmpty ? "\(verb) messages" : verb, on: description) { ($0.scope, $0.isAtomic) = (nil, false) }
    }

    /// The text as `SUBSYSTEM/KEY`, if it has that form, and then as a key.
    private var keys: [(key: String, subsystem: String?)] {
        guard case .key(let text) = self else { return [] }
        return (JobIdentity(text).map { [($0.key, $0.subsystem)] } ?? []) + [(text, nil)]
    }

    /// The discarded jobs that it can mean, the most likely first.
    var selections: [DiscardedSelection] {
        if case .jobs(let name) = self { return [.group(name)] }
        return keys.map { .job(key: $0.key, subsystem: $0.subsystem) }
    }

    func matches(_ message: DeadLetter, in group: String) -> Bool {
        if case .messages = self { return group == description }
        return keys.contains { key, subsystem in
            message.key.map { ExactText($0) } == ExactText(key)
                && (subsystem == nil || subsystem == message.identity?.subsystem)
        }
    }
}

/// A job or a message as it is printed.
package struct DeadItem: Codable, Sendable {
    let group, subsystem, key, type, cause, message, at, worker, queue: String?
    let attempt: Int?
    let payload: String

    package var identity: JobIdentity? {
        subsystem.flatMap { name in key.map { JobIdentity(subsystem: name, key: $0) } }
    }

    package var text: PrintableText {
        let title: PrintableText = "\(subsystem.map { "\($0)/" } ?? "")\(key ?? "(no key)")"
        let shown: String = payload.count <= 400 ? payload : payload.prefix(400) + "… (--json prints all)"
        let fields: [(String, String?)] = [
            ("group", group), ("type", type), ("cause", cause), ("message", message), ("at", at), ("worker", worker),
            ("attempt", attempt.map { "\($0)" }), ("queue", queue), ("payload", shown),
        ]
        let lines = fields.filter { $1?.isEmpty == false }.map { Terminal.field($0, $1 ?? "", width: 9) }
        return ([title] + lines).joined(separator: "\n")
    }
}

extension DeadItem {
    fileprivate init(_ job: DiscardedJob, _ access: JobAccess) {
        let level = access.level(of: job.type)
        self.init(
            group: "d-\(job.fingerprint)", subsystem: job.identity.subsystem, key: job.identity.key, type: job.type,
            cause: "\(job.kind) \(job.code)", message: level.shown(job.message) ?? "(hidden)", at: job.at,
            worker: job.worker, queue: nil, attempt: job.attempt, payload: Self.shown(job.payload, level))
    }

    fileprivate init(_ message: DeadLetter, group: String, _ access: JobAccess) {
        let level = access.level(of: message)
        self.init(
            group: group, subsystem: message.identity?.subsystem, key: level < .masked ? nil : message.key,
            type: message.type, cause: message.reason, message: level.shown(message.explanation) ?? "(hidden)",
            at: nil, worker: message.worker, queue: message.queue, attempt: nil,
            payload: Self.shown(String(decoding: message.delivery.body, as: UTF8.self), level))
    }

    private static func shown(_ payload: String, _ level: JobAccess.Level) -> String {
        level == .whole ? payload : level == .masked ? ViewerMask.shapes.json(payload) : "(hidden)"
    }
}

package struct ListDeadLetters: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let groups: [ListFailures.Group]
        package let gaps: [String]
    }

    package static let endpoint = Endpoint(
        .get, "/v1/dead-letters", needs: .grant(.view), .admin,
        "List the dead-lettered messages by cause. It reads the first 1,000 of each queue.", notes: ["gaps": .gaps])

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        try await context.withMessages { found, _ in
            let groups = found.groups.map { group, members in
                ListFailures.Group(
                    group: group, type: members[0].type, cause: members[0].reason,
                    message: context.access.level(of: members[0]).shown(members[0].explanation),
                    count: members.count)
            }
            return Answer(groups: groups, gaps: found.gaps)
        }
    }
}

package struct ShowDead: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let items: [DeadItem]
        package let jobs, messages, downstream: Int
        package let gaps: [String]
    }

    package static let endpoint = Endpoint(
        .get, "/v1/dead", needs: .grant(.view), .admin, "Show the discarded jobs or the messages of a group or a key.",
        members: ["target": .deadTarget, "limit": .integer("The most items.", in: 1...DeadTarget.itemsMax)],
        notes: [
            "jobs": "Counts stop at 1,000.", "downstream": "The jobs that a drop would cancel.", "gaps": .gaps,
        ], errors: [404, 409, 422], share: share)
    private static let share = Share("requests for discarded jobs", total: 4, perPrincipal: 2)
    let target: String
    let limit: Int

    package init(_ target: String, limit: Int) { (self.target, self.limit) = (target, limit) }

    package func check(in _: OperationContext) throws {
        if (1...DeadTarget.itemsMax).contains(limit) { return }
        throw Problem(.unprocessableContent, "--limit must be from 1 to \(DeadTarget.itemsMax)")
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let (target, store) = (DeadTarget(target), context.store)
        let jobs = try await target.findJobs(store, atMost: DeadTarget.itemsMax).map(\.identity)
        if !jobs.isEmpty {
            let shown = try await target.findJobs(store, atMost: limit, withPayloads: true)
            let isCut = shown.count < min(limit, jobs.count)
            return Answer(
                items: shown.map { DeadItem($0, context.access) }, jobs: jobs.count, messages: 0,
                downstream: try await store.countDependents(of: jobs),
                gaps: isCut ? ["only the first \(Format.jobs(shown.count)) fit into one answer"] : [])
        }
        if case .jobs = target { throw target.absence([]) }
        return try await context.withMessages { found, _ in
            let messages = try target.findMessages(in: found, atMost: .max)
            let identities = messages.compactMap(\.message.identity)
            // If the ledger has a job with the key of a message, others wait for that job.
            let replaced = try await store.states(of: identities)
            return Answer(
                items: messages.prefix(limit).map { DeadItem($0.message, group: $0.group, context.access) }, jobs: 0,
                messages: messages.count,
                downstream: try await store.countDependents(of: identities.filter { replaced[$0] == nil }),
                gaps: found.gaps)
        }
    }
}

package struct RetryMessages: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let messages, left: Int
        package let jobs: [String]
    }

    package static let endpoint = Endpoint(
        .post, "/v1/dead/retry", needs: .grant(.operate), .admin, "Publish dead-lettered messages again, unchanged.",
        members: ["target": .deadTarget, "limit": .integer("The most messages.", in: 1...Int.max)],
        notes: ["left": "How many other messages were dead-lettered.", "jobs": "As SUBSYSTEM/KEY."], errors: [404, 409])
    let target: String
    let limit: Int

    package init(_ target: String, limit: Int) { (self.target, self.limit) = (target, limit) }

    package var change: Change { DeadTarget(target).change("retry") }

    package func check(in _: OperationContext) throws { try checkLimit(limit) }

    package func run(in context: OperationContext) async throws -> Answer {
        let publisher = AMQPPublisher(
            configuration: try context.amqp(), publishTimeout: .seconds(20),
            logger: context.settings.logger.quiet(below: .error))
        return try await context.withMessages { found, broker in
            let messages = try DeadTarget(target).findMessages(in: found, atMost: limit).map(\.message)
            let jobs = messages.compactMap(\.identity)
            try context.settings.features.require(subsystems: jobs.map(\.subsystem))
            // The broker does not count the messages that this session has read.
            var left = found.messages.count - messages.count
            for queue in DeadLetters.queues { left += try await broker.look(at: queue).status?.messages ?? 0 }
            try await context.beginTaking()
            let reasons = try await publisher.runDuring {
                try await DeadLetters.retry(messages, publisher, broker, context.store)
            }
            if let reason = reasons.first {
                throw Problem(
                    .conflict,
                    "\(reasons.count) of \(messages.count) messages could not be published and stay in their queue: \(reason)"
                )
            }
            return Answer(messages: messages.count, left: left, jobs: jobs.map(\.description))
        }
    }

    package func outcome(of answer: Answer) -> String? { "Published \(Format.messages(answer.messages)) again." }
}

package struct DropDead: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let jobs, messages: Int
        /// How many of the jobs undo their steps now. Nil if none does.
        package var undoing: Int?
    }

    package static let endpoint = Endpoint(
        .post, "/v1/dead/drop", needs: .grant(.operate), .admin,
        "Delete messages, or drop the discarded jobs with a key. `undoing` counts the jobs that first undo their steps. For a group of jobs, use a bulk action.",
        members: ["target": .deadTarget, "limit": .integer("The most jobs or messages.", in: 1...Int.max)],
        errors: [404])
    let target: String
    let limit: Int

    package init(_ target: String, limit: Int) { (self.target, self.limit) = (target, limit) }

    package var change: Change { DeadTarget(target).change("drop") }

    package func check(in _: OperationContext) throws {
        try checkLimit(limit)
        guard case .jobs = DeadTarget(target) else { return }
        throw Problem(.unprocessableContent, "drop a group of jobs with a bulk action")
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let target = DeadTarget(target)
        let jobs = try await target.findJobs(context.store, atMost: min(limit, DeadTarget.itemsMax)).map(\.identity)
        if !jobs.isEmpty {
            try await context.beginTaking()
            let undoing = try await context.store.countWithUndos(jobs)
            let dropped = try await context.store.dropDiscarded(jobs)
            return Answer(jobs: dropped, messages: 0, undoing: undoing > 0 ? undoing : nil)
        }
        return try await context.withMessages { found, broker in
            let messages = try target.findMessages(in: found, atMost: limit).map(\.message)
            try await context.beginTaking()
            try await DeadLetters.drop(messages, broker, context.store)
            return Answer(jobs: 0, messages: messages.count)
        }
    }

    package func outcome(of answer: Answer) -> String? {
        answer.messages > 0
            ? "Deleted \(Format.messages(answer.messages))." : "Removed \(Format.jobs(answer.jobs)) from the failures."
    }
}

private func checkLimit(_ limit: Int) throws {
    guard limit > 0 else { throw Problem(.unprocessableContent, "'limit' must be at least 1") }
}

extension DeadTarget {
    /// The most jobs to read, and the most messages from the head of each queue.
    package static let itemsMax = 1_000

    fileprivate func findJobs(_ store: FleetStore, atMost limit: Int, withPayloads: Bool = false) async throws
        -> [DiscardedJob]
    {
        for selection in selections {
            let jobs = try await store.discardedJobs(selection, atMost: limit, withPayloads: withPayloads)
            if !jobs.isEmpty { return jobs }
        }
        return []
    }

    fileprivate func findMessages(in found: DeadLetters, atMost limit: Int) throws -> [(
        message: DeadLetter, group: String
    )] {
        let messages = found.messages.filter { matches($0.message, in: $0.group) }
        if messages.isEmpty { throw absence(found.gaps) }
        return Array(messages.prefix(limit))
    }

    fileprivate func absence(_ gaps: [String]) -> Problem {
        let notes = gaps.map { " (\($0))" }.joined()
        return Problem(
            .notFound,
            "there is no discarded job, message or group '\(description.prefix(300))'\(notes); to see all: gaia dead list"
        )
    }
}

extension OperationContext {
    private static let readers = Share("readers of dead letters", total: 8, perPrincipal: 2)

    /// A repeat of a request begins again if the first copy is slow or has died. It would then take other messages, beyond the
    /// request's limit. So each copy calls this before it changes anything, and only the first one passes.
    fileprivate func beginTaking() async throws {
        guard requestID != nil else { return }
        var part = request(content: "").part(1, content: "")
        part.actor = nil
        let own = Int64.random(in: 0...Int64.max)
        let change = Change("take", on: "dead letters") { $0.scope = nil }
        let first: Int64 = try await store.once(change, for: part, outcome: { _ in ("Done.", false) }) { _ in own }
        guard first != own else { return }
        throw Problem(
            .conflict,
            "an earlier copy of this request has begun, and may have done all or part of it; "
                + "to see what is left: gaia dead list")
    }

    /// Reads the first messages of each queue. When `body` ends, the broker returns those that it has not settled to their queue.
    ///
    /// - Parameter bytesMax: stops reading a queue after this many bytes, because all messages are in memory at once.
    package func withMessages<Value: Sendable>(
        atMost limit: Int = DeadTarget.itemsMax, bytesMax: Int = 64 << 20,
        _ body: @escaping (DeadLetters, AMQPSession) async throws -> Value
    ) async throws -> Value {
        try await inTurnWithOtherReaders { session, renew in
            let found = try await DeadLetters(session, store, atMost: limit, bytesMax: bytesMax)
            try await renew()
            return try await body(found, session)
        }
    }

    /// Opens a session for reading messages that stay in their queue. `body` must call `renew` if it takes long.
    func inTurnWithOtherReaders<Value: Sendable>(
        _ body: @escaping (AMQPSession, _ renew: () async throws -> Void) async throws -> Value
    ) async throws -> Value {
        let broker = try amqp()
        let portion = try caller.map { try Self.readers.take(for: $0) }
        defer { portion?.giveBack() }
        // An operator must be able to wait for all readers that have come first.
        let patience: Duration = has(.operate) ? .seconds(30) : .seconds(5)
        do {
            return try await DeadLetterTurn.take(store, patience: patience, isOptional: caller == nil) { renew in
                try await AMQPSession.withConnection(broker) { try await body($0, renew) }
            }
        } catch let busy as DeadLetterTurn.Busy {
            throw Problem.unavailable(busy.description)
        } catch {
            throw Problem(refusal: error) ?? error
        }
    }
}

extension JobAccess {
    /// A message without a valid type, such as an enqueue request, can contain jobs of any type.
    package func level(of message: DeadLetter) -> Level { level(of: message.identity == nil ? "*" : message.type) }
}

extension JSONSchema {
    fileprivate static let deadTarget = JSONSchema.text("A group such as `m-1a2b3c4d5e6f`, a key, or SUBSYSTEM/KEY.")
    fileprivate static let gaps: JSONSchema = "Why messages are missing."
}
