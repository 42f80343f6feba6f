import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore

extension DutyContext {
    /// Publishes the events in `gaia.outbox`. A mandatory one is deleted only after a queue or stream has taken its message.
    func publishOutbox(term: Int64) async throws -> Duration {
        // It polls only in case a notification is lost.
        let (batchMax, poll) = (500, Duration.seconds(2))
        let events = try await store.outbox(atMost: batchMax, term: term)
        if events.isEmpty { return poll }
        let answers = await publisher.publish(
            events.map { event in
                var message = AMQPMessage.event(event.type, event.document, correlationID: nil)
                (message.routingKey, message.mandatory) = (event.topic, event.isMandatory)
                return message
            }, within: FleetBroker.confirmWait)
        // If a full queue refuses a gap, all other subscribers have got it. A repeat would only make them load their data again.
        let outcomes = zip(events, answers).map { $0.topic == OutboxEvent.gap && $1 == .refused ? .confirmed : $1 }
        try await store.published(zip(events, outcomes).filter { $1 == .confirmed }.map(\.0))
        try await store.postpone(zip(events, outcomes).filter { $1 == .refused }.map(\.0))
        if let outcome = outcomes.first(where: { $0 != .confirmed }) {
            throw Unconfirmed(what: "events", outcome: outcome)
        }
        return events.count == batchMax ? .zero : poll
    }
}
