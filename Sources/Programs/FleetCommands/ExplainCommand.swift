import AMQPClient
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore
import Foundation

extension JobCommand {
    /// `gaia job explain`
    struct Explain: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Explain what a job is waiting for, and what happened to it so far.",
            discussion: """
                A job that no worker has claimed yet exists only in its queue, and a queue cannot be searched by key. Name the \
                subsystem (SUBSYSTEM/KEY or --subsystem) to see the state of its queue. Exit status 66 if the job was not found \
                and there is no queue in which it could be.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The idempotency key, or SUBSYSTEM/KEY.")
        var key: String
        @Option(
            name: .long, help: "The subsystem, if several subsystems use the key or no worker has claimed the job yet.",
            transform: subsystemName)
        var subsystem: String?
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            try await report {
                let found = try await DeadSession.use(settings.load(), "gaia job explain") { [key, subsystem] session in
                    try await JobFinder(session: session, key: key, subsystem: subsystem).explanations()
                }
                if found.isEmpty {
                    throw ProcessFailure(
                        .notFound,
                        "no job '\(key)' was found: it is not in the ledger, not dead-lettered, and all job queues are empty"
                    )
                }
                Terminal.print(
                    json ? try Terminal.json(found) : found.map(\.text).joined(separator: "\n\n"))
            }
        }
    }
}

/// Searches the ledger, the queues and the dead-lettered messages for a job.
private struct JobFinder {
    let session: DeadSession
    let key: String
    let subsystem: String?

    private var explainer: JobExplainer {
        get throws {
            JobExplainer(
                store: session.store, parts: try session.settings.statusParts()
            ) { [session] name in
                let status = try await session.broker.queueStatus(name)
                return BrokerSnapshot.Queue(name: name, ready: status?.messages, consumers: status?.consumers)
            }
        }
    }

    func explanations() async throws -> [JobExplanation] {
        let records = try await JobCommand.find(key, subsystem, session.store)
        let deadLetters = try await deadLetters()
        if records.isEmpty {
            if !deadLetters.isEmpty { return deadLetters }
            let parked = try await parked(in: namedSubsystems())
            // An empty queue does not mean that a worker has the job, if it may be parked.
            return try await waitingUnclaimed(explainsEmptyQueue: parked.isEmpty) + parked
        }
        var explanations: [JobExplanation] = []
        for record in records {
            guard let diagnostics = try await session.store.diagnostics(of: record.identity) else { continue }
            explanations.append(try await explainer.explain(record, diagnostics))
        }
        explanations += try await parked(
            in: records.filter { $0.state == JobState.queued.rawValue }.map(\.identity.subsystem))
        return explanations + deadLetters
    }

    // MARK: Outside the ledger

    private func deadLetters() async throws -> [JobExplanation] {
        let messages: [DeadLetter]
        do { messages = try await session.deadLetters(key, subsystem) } catch let error as AMQPError {
            // A user without the right to read these queues still gets the rest.
            guard let role = RequiredRole.text(for: error) else { throw error }
            Terminal.error("gaia: dead-lettered messages were not searched; \(role)")
            return []
        }
        return messages.map { message in
            let name = message.identity.map { "\($0)" } ?? message.key ?? key
            return JobExplanation(
                job: name, cause: message.reason,
                sentence: "A message with this key was dead-lettered (\(message.reason)): \(message.explanation). "
                    + "To see it: gaia dead show \(name)",
                timeline: [])
        }
    }

    private func parked(in subsystems: [String]) async throws -> [JobExplanation] {
        var explanations: [JobExplanation] = []
        for queue in subsystems.map(FleetBroker.parkedQueue) {
            guard let count = try await session.broker.queueStatus(queue)?.messages, count > 0 else { continue }
            let sentence =
                "It may be parked for a worker of another release: \(queue) has \(Format.jobs(count)). "
                + "To see which releases run what: gaia status"
            explanations.append(JobExplanation(job: key, cause: "parked", sentence: sentence, timeline: []))
        }
        return explanations
    }

    /// The subsystem that the user named, or else all.
    private func namedSubsystems() async throws -> [String] {
        if let named = subsystem ?? JobIdentity(key)?.subsystem { return [named] }
        return try await session.store.knownTypes().subsystems.union(Features.ofProgram.subsystems).sorted()
    }

    private func waitingUnclaimed(explainsEmptyQueue: Bool) async throws -> [JobExplanation] {
        let named = subsystem ?? JobIdentity(key)?.subsystem
        var explanations: [JobExplanation] = []
        for subsystem in try await namedSubsystems() {
            for isUrgent in [true, false] {
                let waiting =
                    try await session.broker.queueStatus(JobExplainer.queueName(subsystem, isUrgent))?.messages ?? 0
                // If the user named the subsystem, explain its queue even if it is empty: a worker may have the job.
                guard waiting > 0 || named != nil && !isUrgent && explainsEmptyQueue else { continue }
                let (cause, sentence) = try await explainer.queue(subsystem, isUrgent: isUrgent)
                explanations.append(
                    JobExplanation(
                        job: "\(subsystem)/?", cause: cause,
                        sentence:
                            "No worker has claimed '\(key)' yet. If it was published, it can be in a queue. \(sentence)",
                        timeline: []))
            }
        }
        return explanations
    }

}
