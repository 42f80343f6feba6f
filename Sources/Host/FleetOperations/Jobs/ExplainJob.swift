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

/// Searches the ledger, the queues and the dead-lettered messages for a job, and says what it waits for.
package struct ExplainJob: FleetOperation {
    package struct Answer: Codable, Sendable {
        package var explanations: [JobExplanation] = []
        /// What was not searched.
        package var notes: [String] = []
    }

    package static let endpoint = Endpoint(
        .get, "/v1/job-explanations", needs: .grant(.view), .jobs,
        "Explain what a job waits for. It also looks at the queues, for a job that the ledger does not have yet.",
        id: "explain",
        members: [
            "key": "The idempotency key, or SUBSYSTEM/KEY.",
            "subsystem": .subsystem.described("Only jobs of this subsystem."),
        ], notes: ["explanations": .array(of: .explanation), "notes": "What was not searched."],
        statuses: [200: "An explanation for each place where the job can be."], errors: [404], share: share)
    /// Each opens a connection to the broker.
    private static let share = Share("requests for explanations", total: 16, perPrincipal: 2)
    let key: String
    let subsystem: String?

    package init(_ key: String, in subsystem: String?) { (self.key, self.subsystem) = (key, subsystem) }

    package func run(in context: OperationContext) async throws -> Answer {
        let records = try await context.jobs(named: key, in: subsystem)
        let amqp = try context.amqp()
        let management = try context.settings.management(fallback: amqp)
        let answer = try await AMQPSession.withConnection(amqp) { session in
            let broker = BrokerView(session, amqp, management)
            return try await JobFinder(context: context, broker: broker, key: key, subsystem: subsystem).answer(records)
        }
        if answer.explanations.isEmpty {
            let text =
                "no job '\(key)' was found: it is not in the ledger, not dead-lettered, and all job queues are empty. "
                + "A transaction that is still open can have it, or a worker that cannot claim it yet; see gaia status"
            throw Problem(.notFound, (answer.notes + [text]).joined(separator: "; "))
        }
        return answer
    }
}

private struct JobFinder {
    let context: OperationContext
    let broker: BrokerView
    let key: String
    let subsystem: String?

    private static let messagesMax = 1_000
    /// All messages are in memory at once, and `gaia web` has less to spare than a command.
    private var messageBytesMax: Int { context.caller == nil ? 64 << 20 : 1 << 20 }
    private var named: String? { subsystem ?? JobIdentity(key)?.subsystem }

    private func explainer(level: JobAccess.Level = .whole) throws -> JobExplainer {
        JobExplainer(store: context.store, parts: try context.settings.statusParts(), level: level) {
            [broker] name in
            try await broker.snapshot(of: name)
        }
    }

    func answer(_ records: [JobRecord]) async throws -> ExplainJob.Answer {
        var answer = try await deadLetters()
        if records.isEmpty {
            if !answer.explanations.isEmpty { return answer }
            answer.explanations = try await waitingUnclaimed()
            return answer
        }
        var found: [JobExplanation] = []
        for record in records {
            guard let diagnostics = try await context.store.diagnostics(of: record.identity) else { continue }
            found.append(
                try await explainer(level: min(record.level, context.access.level(of: record.type))).explain(
                    record, diagnostics))
        }
        answer.explanations = found + answer.explanations
        return answer
    }

    // MARK: Outside the ledger

    /// With its own session, so that the messages return at once.
    private func readDeadLetters() async throws -> DeadLetters {
        try await AMQPSession.withConnection(try context.amqp()) {
            try await DeadLetters($0, context.store, atMost: Self.messagesMax, bytesMax: messageBytesMax)
        }
    }

    private func deadLetters() async throws -> ExplainJob.Answer {
        let found: DeadLetters
        do {
            found = try await DeadLetterTurn.take(context.store, isOptional: context.caller == nil) { _ in
                try await readDeadLetters()
            }
        } catch let busy as DeadLetterTurn.Busy {
            return ExplainJob.Answer(notes: ["\(busy)"])
        } catch let error as AMQPError {
            // A user without the right to read these queues still gets the rest.
            guard let role = RequiredRole.text(for: error) else { throw error }
            return ExplainJob.Answer(notes: ["dead-lettered messages were not searched; \(role)"])
        }
        let messages = found.messages.map(\.message).filter { message in
            if subsystem == nil, let job = JobIdentity(key), message.identity == job { return true }
            return message.key.map { ExactText($0) } == ExactText(key)
                && (subsystem == nil || subsystem == message.identity?.subsystem)
        }
        let explanations = messages.map { message in
            let name = message.identity.map { "\($0)" } ?? message.key ?? key
            // A message without a valid type, such as an enqueue request, can contain jobs of any type.
            let reason = context.access.level(of: message).shown(message.explanation).map { ": \($0)".defused } ?? ""
            return JobExplanation(
                job: name, cause: message.reason,
                sentence: "A message with this key was dead-lettered (\(message.reason))"
                    + "\(reason). To see it: \(shell: "gaia dead show \(name)")",
                timeline: [])
        }
        return ExplainJob.Answer(explanations: explanations, notes: found.gaps)
    }

    /// The subsystem that the user named, or else all.
    private func namedSubsystems() async throws -> [String] {
        if let named { return [named] }
        return try await context.store.knownTypes().subsystems.union(context.settings.features.subsystems).sorted()
    }

    private func waitingUnclaimed() async throws -> [JobExplanation] {
        var explanations: [JobExplanation] = []
        for subsystem in try await namedSubsystems() {
            let look = try await broker.look(at: FleetBroker.jobsQueue(subsystem))
            let mayHaveJobs = look == .hidden || (look.status?.messages ?? 0) > 0
            // If the user named the subsystem, explain its queue even if it is empty: a worker may have the job.
            guard mayHaveJobs || named != nil else { continue }
            let (cause, sentence) = try await explainer().queue(subsystem)
            explanations.append(
                JobExplanation(
                    job: "\(subsystem)/?", cause: cause,
                    sentence:
                        "No worker has claimed '\(key)' yet. If it was published, it can be in a queue. \(sentence)",
                    timeline: []))
        }
        return explanations
    }
}

extension JSONSchema {
    static let explanation = JSONSchema.of(JobExplanation.self, ["cause": "One word, for scripts."]).named(
        "Explanation")
}
