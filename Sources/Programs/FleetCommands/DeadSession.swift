import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore

/// The TARGET argument of `gaia dead`: a group of jobs, a group of messages, or a key.
enum DeadTarget: CustomStringConvertible {
    case jobs(String)
    case messages(String)
    case key(String)

    init(_ text: String) {
        self =
            DiscardedGroup.name(in: text).map(Self.jobs) ?? DiscardedGroup.name(in: text, after: "m-").map(
                Self.messages)
            ?? .key(text)
    }

    var description: String {
        switch self {
        case .jobs(let name): "d-\(name)"
        case .messages(let name): "m-\(name)"
        case .key(let key): key
        }
    }

    /// The verb and the target under Activity, as the pages write them.
    func verb(_ verb: String) -> String { keys.isEmpty ? "\(verb) group" : verb }
    func name(_ jobs: [JobIdentity]) -> String { keys.isEmpty ? description : jobs.first?.description ?? description }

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

/// The connections of one `gaia dead`. Discarded jobs are in the ledger, dead-lettered messages in the broker's queues.
///
/// Messages that were read stay unacknowledged until the connection closes. The broker then returns those that were not
/// settled to their queue.
struct DeadSession: Sendable {
    /// The number of messages read from the head of each queue.
    static let messagesMax = 1_000
    /// Stops reading a queue after this many bytes, because all messages are in memory at once.
    static let messageBytesMax = 64 << 20

    let settings: FleetConfiguration
    let store: FleetStore
    let broker: AMQPSession

    static func use<Value: Sendable>(
        _ settings: FleetConfiguration, _ body: @escaping @Sendable (DeadSession) async throws -> Value
    ) async throws -> Value {
        let amqp = try settings.amqp("gaia dead")
        return try await settings.withMigratedStore("gaia dead") { store in
            try await AMQPSession.withConnection(amqp) { broker in
                try await body(DeadSession(settings: settings, store: store, broker: broker))
            }
        }
    }

    // MARK: Reading

    private func read() async throws -> DeadLetters {
        let found = try await DeadLetters(broker, store, atMost: Self.messagesMax, bytesMax: Self.messageBytesMax) {
            queue, count in
            if count.isMultiple(of: 100) { Progress.shared.show("reading \(queue): \(count) messages") }
        }
        Progress.shared.clear()
        for gap in found.gaps { Terminal.error("gaia: \(gap)") }
        return found
    }

    func messageGroups() async throws -> [ListFailures.Group] {
        try await read().groups.map { group, members in
            ListFailures.Group(
                group: group, type: members[0].type, cause: members[0].reason, message: members[0].explanation,
                count: members.count)
        }
    }

    func items(_ target: DeadTarget, atMost limit: Int) async throws -> [DeadItemView] {
        let jobs = try await jobs(target, atMost: limit)
        if !jobs.isEmpty { return jobs.map(DeadItemView.init) }
        return try await found(target).prefix(limit).map { DeadItemView($0.message, group: $0.group) }
    }

    func jobs(_ target: DeadTarget, atMost limit: Int, withPayloads: Bool = true) async throws -> [DiscardedJob] {
        for selection in target.selections {
            let jobs = try await store.discardedJobs(selection, atMost: limit, withPayloads: withPayloads)
            if !jobs.isEmpty { return jobs }
        }
        return []
    }

    /// The messages of a target.
    ///
    /// - Throws: ``ProcessFailure`` with status 66 if there are none.
    func found(_ target: DeadTarget) async throws -> [(message: DeadLetter, group: String)] {
        let missing = ProcessFailure(
            .notFound, "there is no discarded job, message or group '\(target)'; to see all: gaia dead list")
        if case .jobs = target { throw missing }
        let found = try await read().messages.filter { target.matches($0.message, in: $0.group) }
        if found.isEmpty { throw missing }
        return found
    }

    // MARK: Dropping

    /// Drops messages, or the jobs with a key.
    func drop(_ target: DeadTarget, isConfirmed: Bool) async throws {
        let jobs = try await jobs(target, atMost: Self.messagesMax, withPayloads: false).map(\.identity)
        let messages = jobs.isEmpty ? try await found(target).map(\.message) : []
        let ofMessages = messages.compactMap(\.identity)
        // If the ledger has a job with the key of a message, others wait for that job.
        let replaced = try await store.states(of: ofMessages)
        let dependents = try await store.countDependents(of: jobs + ofMessages.filter { replaced[$0] == nil })
        let cancelled = dependents == 0 ? nil : Format.jobs(dependents)
        let messageCount = messages.count == 1 ? "1 message" : "\(Terminal.grouped(messages.count)) messages"
        guard isConfirmed else {
            let what = jobs.isEmpty ? "delete \(messageCount)" : "remove \(Format.jobs(jobs.count)) from the list"
            let others = cancelled.map { ", and cancel \($0) downstream" } ?? ""
            return Terminal.print("this would \(what)\(others); to do it, add --yes")
        }
        try await store.recordCommand(target.verb("drop"), on: target.name(jobs + ofMessages)) {
            if jobs.isEmpty {
                try await DeadLetters.drop(messages, broker, store)
                Terminal.print("\(messageCount) deleted")
            } else {
                let count = try await store.dropDiscarded(jobs)
                Terminal.print(
                    "\(Format.jobs(count)) removed from the list; dropped jobs stay in the ledger as discarded")
            }
        }
        if let cancelled { Terminal.print("the dispatcher cancels \(cancelled) downstream") }
    }
}
