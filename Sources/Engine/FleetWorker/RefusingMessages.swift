import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging

/// Disposes of the messages that cannot be run.
extension Worker {
    /// Most of them are moved to `gaia.dead`, because the ledger does not have their jobs. But delayed jobs, jobs from SQL and
    /// jobs of schedules are in the ledger before any worker gets them. Such a job is discarded there, and all its waiters
    /// get the result. Otherwise it would stay queued forever.
    func refuse(_ refusal: RejectedDelivery) async throws -> Publication {
        if let ended = try await end(refusal) { return ended }
        var (delivery, rejection) = (refusal.delivery, refusal.rejection)
        let isDropped = try await rejection.screen(&delivery, by: store.screen)
        if rejection.reason != .conflict, let job = DeadLetter(delivery).deadJob(rejection) {
            if isDropped {
                try await store.noteDeadLetters(.dropped, of: [job.identity])
            } else {
                try await store.noteDeadLetters(.added, letters: [job])
            }
        }
        counters.count(.rejected)
        let name = delivery.properties.messageID ?? "without message_id"
        logger.notice(
            "\(isDropped ? "dropped" : "dead-lettered") (\(rejection.reason.rawValue)): message \(name) from \(delivery.queue): \(rejection)"
        )
        tracing?.refused(delivery, rejection)
        var publication = Publication(
            RejectedDelivery(delivery, rejection), worker: configuration.name, frameMax: publisher.frameMax)
        if isDropped { (publication.required, publication.isFlawed) = ([], false) }
        return publication
    }

    /// - Returns: nil if the message must go to `gaia.dead`.
    func end(_ refusal: RejectedDelivery) async throws -> Publication? {
        let (delivery, rejection) = (refusal.delivery, refusal.rejection)
        guard rejection.concernsJob || refusal.tag.backlog != nil, let message = RejectedMessage(delivery, rejection)
        else { return nil }
        do {
            guard let (result, isNew) = try await store.refuse(message, worker: configuration.name) else { return nil }
            let waiters = try await store.waiters(of: [message.identity])
            var publication = Publication()
            publication.settle(refusal.tag)
            if isNew {
                counters.count(.rejected)
                logger.notice(
                    "discarded: \(message.identity) cannot be run: \(rejection)",
                    metadata: .job(message.identity, traceparent: delivery.traceparent))
                publication.bestEffort = result.events(
                    of: Job(
                        type: try JobType(validating: message.type), key: message.identity.key, payload: [],
                        correlationID: message.correlationID, subject: delivery.text(ofHeader: JobHeader.subject)))
            }
            publication.answer(
                with: result, replyTo: message.replyTo, correlationID: message.correlationID, waiters: waiters)
            return publication
        } catch  where DatabaseFault.isData(error) {
            logger.warning("the ledger cannot look up \(message.identity), so its message is dead-lettered: \(error)")
            return nil
        }
    }
}

extension Rejection {
    /// Whether the job itself is invalid. Otherwise only this message is, for example because of a bad header, and a correct
    /// message of the same job may wait in the queue.
    fileprivate var concernsJob: Bool {
        switch reason {
        case .conflict, .malformed, .missingKey, .unroutable, .unknownFormat: false
        case .tooLarge, .unknownType, .invalidJSON, .invalidParameters, .crashesWorkers: true
        }
    }
}
