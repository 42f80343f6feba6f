import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging

/// Moves messages that a dispatcher refuses to `gaia.dead`, and tells their producers why.
package struct DeadLettering: Sendable {
    let store: FleetStore
    let publisher: AMQPPublisher
    /// The dispatcher's name.
    let name: String
    let logger: Logger

    package init(store: FleetStore, publisher: AMQPPublisher, name: String, logger: Logger) {
        (self.store, self.publisher, self.name, self.logger) = (store, publisher, name, logger)
    }

    /// Settles each delivery. The dead letters keep this order, so a retry keeps it too.
    package func refuse(_ refusals: [(delivery: AMQPDelivery, rejection: Rejection)], of consumer: AMQPConsumer) async {
        var letters: [(tag: AMQPDeliveryTag, message: AMQPMessage)] = []
        var notices: [AMQPMessage] = []
        var (dropped, oversize): ([AMQPDeliveryTag], [AMQPDeliveryTag]) = ([], [])
        for (original, reason) in refusals {
            var (delivery, rejection, isDropped) = (original, reason, false)
            do { isDropped = try await rejection.screen(&delivery, by: store.screen) } catch {
                // The message must not be lost because the database is away.
                logger.warning("a message is dead-lettered without a check for erased people: \(error)")
            }
            let what =
                delivery.queue == FleetBroker.enqueueQueue
                ? "an enqueue request" : "\(DeadLetter(delivery).type) \(delivery.properties.messageID ?? "")"
            logger.notice(
                "\(isDropped ? "dropped" : "dead-lettered") (\(rejection.reason.rawValue)): \(what): \(rejection)")
            notices += rejection.notices(delivery, worker: name)
            if isDropped {
                dropped.append(delivery.tag)
            } else if delivery.flaws.contains(.oversize) {
                oversize.append(delivery.tag)
            } else {
                letters.append(
                    (delivery.tag, rejection.deadLetter(delivery, worker: name, frameMax: publisher.frameMax)))
            }
        }
        let outcomes = await publisher.publish(letters.map(\.message) + notices)
        if notices.hasUnconfirmedEvent(outcomes.dropFirst(letters.count)) { await store.noteLostEvents(logger: logger) }
        for (letter, outcome) in zip(letters, outcomes) {
            switch outcome {
            case .confirmed: consumer.acknowledge([letter.tag])
            // The broker moves the original message, as soon as gaia.dead has room.
            case .unsendable, .refused, .returned: consumer.reject([letter.tag], requeue: false)
            default: consumer.reject([letter.tag], requeue: true)
            }
        }
        consumer.acknowledge(dropped)
        consumer.reject(oversize, requeue: false)
    }
}
