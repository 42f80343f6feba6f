import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging

/// Publishes the results and events of jobs, and then acknowledges their deliveries.
extension Worker {
    func publish(_ batch: [Publication], _ lane: Publishing.Lane) async {
        jobMetrics.published.record(batch.count)
        let messages = batch.messages
        let outcomes = await publisher.publish(messages, within: lane == .slow ? Publishing.slowWait : nil)
        let isOpen = publisher.isOpen
        if outcomes.contains(.confirmed) { lastConfirmed.withLock { $0 = .now } }
        var areKept = false
        if !outcomes.allSatisfy({ $0 == .confirmed }) {
            logFailures(messages, outcomes, isOpen: isOpen)
            if messages.hasUnconfirmedEvent(outcomes) { mayHaveLostEvents() }
            areKept = await keep(batch.refusedResults(outcomes, isOpen: isOpen))
        }
        configuration.fault?.reach(.published, batch.compactMap { $0.required.first?.properties.messageID })
        feed(.published(batch, lane, outcomes, isOpen: isOpen, areKept: areKept))
    }

    private func logFailures(_ messages: [AMQPMessage], _ outcomes: [AMQPPublishOutcome], isOpen: Bool) {
        var (open, example) = (0, "")
        for (message, outcome) in zip(messages, outcomes) where outcome != .confirmed {
            let place = "\(message.exchange)/\(message.routingKey)"
            if case .unsendable(let why) = outcome {
                logger.error("a message for \(place) cannot be sent and is dropped: \(why)")
            } else if message.exchange != FleetBroker.deadExchange || !outcome.isRefusal(isOpen: false) {
                (open, example) = (open + 1, "\(place): \(outcome)")
            }
        }
        guard open > 0, let leftOut = refusalLines.withLock({ $0.take(at: .now) }) else { return }
        if leftOut > 0 { logger.info("not confirmed: messages of \(leftOut) more batches, not logged individually") }
        logger.warning("\(open) messages were not confirmed and will be published again, such as \(example)")
    }

    /// Hands refused results to the leader.
    ///
    /// - Returns: whether the ledger has them now. Otherwise this worker publishes them again, and their deliveries wait.
    private func keep(_ results: [UnpublishedResult]) async -> Bool {
        do {
            try await store.keepUnpublished(results)
            return true
        } catch {
            logger.debug("\(results.count) refused results could not be noted in the ledger: \(error)")
            return false
        }
    }

    /// If the worker crashes before this ends, the messages are redelivered and the results are published again with the same
    /// ids.
    func conclude(_ batch: [Publication]) {
        let waiters = batch.flatMap(\.waiters)
        if waiters.isEmpty { return acknowledge(batch) }
        Task {
            do {
                try await RetryLoop(limit: .seconds(5))({ try await self.store.answered(waiters) })
            } catch {
                // They stay in the ledger, so they are answered again with the same message id.
                logger.warning(
                    "\(waiters.count) answered repeats could not be deleted and may be answered again: \(error)")
            }
            acknowledge(batch)
        }
    }

    private func acknowledge(_ batch: [Publication]) {
        consumer.acknowledge(batch.compactMap(\.acknowledge))
        let now = ContinuousClock.now
        for case let settled? in batch.lazy.map(\.settledRun) {
            settled.run.arrival.metrics.took(now - settled.ended, .settle)
            trace(settled.run)?.settled(at: now)
        }
        feed(.concluded(batch.count))
    }
}
