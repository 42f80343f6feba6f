import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Publishes the stored results that no worker publishes: of jobs that were cancelled or resolved while no worker had them, and of
/// jobs from the backlog whose worker could not publish them. They pass through no job queue, so a pause does not delay them.
extension DutyContext {
    private static let batchMax = 500
    /// For results that were postponed, and in case a notification is lost.
    private static let poll: Duration = .seconds(1)
    /// The pause after ended jobs could not leave the backlog.
    private static let settlingPause: Duration = .seconds(5)

    func publishResults(term: Int64) async throws -> Duration {
        let found = try await store.dueResults(atMost: Self.batchMax, term: term)
        // First, so that their groups do not wait for the broker.
        let due = try await settle(found, term: term)
        if due.isEmpty { return found.count == Self.batchMax ? .zero : Self.poll }
        let messages = due.map(Self.messages)
        var outcomes = await publisher.publish(Array(messages.joined()), within: FleetBroker.confirmWait)[...]
        let isOpen = publisher.isOpen
        var (ended, refused, lost): ([DueResult], [UnpublishedResult], AMQPPublishOutcome?) = ([], [], nil)
        var droppedEvents = 0
        for (row, messages) in zip(due, messages) {
            var isLost = false
            for (message, outcome) in zip(messages, outcomes) where outcome != .confirmed {
                if case .unsendable(let reason) = outcome {
                    logger.error("results: a message about \(row.identity) cannot be sent and is dropped: \(reason)")
                } else if !outcome.isRefusal(isOpen: isOpen) {
                    (isLost, lost) = (true, outcome)
                } else if message.exchange == FleetBroker.eventsExchange {
                    droppedEvents += 1
                } else {
                    refused.append(
                        UnpublishedResult(
                            row.identity, replyTo: message.replyQueue, correlationID: message.properties.correlationID)
                    )
                }
            }
            outcomes.removeFirst(messages.count)
            if !isLost { ended.append(row) }
        }
        // First, so that a refused result always has a row in one of the two tables.
        try await store.keepUnpublished(refused)
        if droppedEvents > 0 { await store.noteLostEvents(logger: logger) }
        let done = try await store.published(ended.map { ($0, nil) }, term: term)
        if droppedEvents > 0 {
            logger.warning(
                "results: the broker refused \(counted(droppedEvents, "event")); their results have the same facts")
        }
        if let lost { throw Unconfirmed(what: "results", outcome: lost) }
        return found.count == Self.batchMax && done > 0 ? .zero : Self.poll
    }

    /// Removes the jobs from the backlog. If that fails for a subsystem, its results are postponed, so that the others go on.
    ///
    /// - Returns: the results that can be published now.
    private func settle(_ found: [DueResult], term: Int64) async throws -> [DueResult] {
        var failed: Set<String> = []
        for (subsystem, rows) in Dictionary(grouping: found.filter(\.isInBacklog), by: \.identity.subsystem) {
            do {
                try await store.settleEnded(rows.map(\.identity), term: term)
            } catch  where DatabaseFault.isLocal(error) {
                logger.error("results: ended jobs of \(subsystem) cannot leave the backlog; trying again: \(error)")
                let postponed: [(due: DueResult, pause: Duration?)] = rows.map { ($0, Self.settlingPause) }
                try await store.published(postponed, term: term)
                failed.insert(subsystem)
            }
        }
        return found.filter { !$0.isInBacklog || !failed.contains($0.identity.subsystem) }
    }

    /// The result comes first.
    private static func messages(_ due: DueResult) -> [AMQPMessage] {
        guard let result = due.result else { return [] }
        var messages = [result.message(correlationID: due.correlationID)]
        if let job = due.job { messages += result.events(of: job) }
        messages += due.replies.map { result.reply(to: $0.queue, correlationID: $0.correlationID) }
        messages.setTraceparent(due.traceparent)
        return messages
    }
}
