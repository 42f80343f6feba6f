import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Publishes the events in `gaia.outbox`. A mandatory one is deleted only after a queue or stream has taken its message.
struct OutboxDuty: Duty {
    let store: FleetStore
    let publisher: AMQPPublisher
    let wakeUp: AsyncSignal

    var name: String { "outbox" }

    static let batchMax = 500
    /// Only in case a notification is lost.
    static let poll: Duration = .seconds(2)

    func round(term: Int64) async throws -> Duration {
        let events = try await store.outbox(atMost: Self.batchMax, term: term)
        if events.isEmpty { return Self.poll }
        let outcomes = await publisher.publish(
            events.map { event in
                var message = AMQPMessage.event(event.type, event.document, correlationID: nil)
                (message.routingKey, message.mandatory) = (event.topic, event.isMandatory)
                return message
            })
        try await store.published(zip(events, outcomes).filter { $1 == .confirmed }.map(\.0))
        if let outcome = outcomes.first(where: { $0 != .confirmed }) {
            throw Unconfirmed(what: "events", outcome: outcome)
        }
        return events.count == Self.batchMax ? .zero : Self.poll
    }
}
