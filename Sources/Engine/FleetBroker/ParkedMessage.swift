import AMQPClient
import FleetModel

/// A delivery on its way to `gaia.parked`, from where the broker returns it to its queue after a pause.
package struct ParkedMessage: Sendable {
    package let type: JobType
    /// The time since a worker first parked it; zero the first time.
    package let age: Duration
    private let since: Int64
    private let original: AMQPMessage

    /// Room for the headers that the broker adds when it returns a message.
    private static let brokerHeaderBytes = 1_000

    /// Nil if the message has no valid type and key, or is in the queue of another subsystem. No release can run those.
    ///
    /// - Parameter now: in milliseconds since 1970.
    package init?(_ delivery: AMQPDelivery, now: Int64) {
        let letter = DeadLetter(delivery)
        guard let original = letter.original,
            letter.identity?.subsystem == FleetBroker.subsystem(ofQueue: delivery.queue),
            let type = try? JobType(validating: letter.type)
        else { return nil }
        var since = now
        // A time in the future would make the wait longer than its limit.
        if case .int(let time)? = delivery.properties.headers[JobHeader.parkedAt] { since = max(0, min(time, now)) }
        self.type = type
        self.since = since
        self.original = original
        age = .milliseconds(now - since)
    }

    /// A tenth of the age, from 1 to 10 s. So a job soon finds another worker if there is one, and costs little if there is none.
    /// A message expires only at the head of its queue, so it can wait for the longer pause of the one before it.
    package var pause: Duration { min(max(age / 10, .seconds(1)), .seconds(10)) }

    /// - Parameter frameMax: the largest frame that can be sent, in bytes.
    package func message(frameMax: Int) -> AMQPMessage {
        var properties = original.properties
        properties.expiration = "\(pause.milliseconds)"
        properties.headers[JobHeader.parkedAt] = .int(since)
        properties.shorten(
            toFit: frameMax - Self.brokerHeaderBytes,
            keeping: Set(JobHeader.options + [JobHeader.parkedAt]))
        return AMQPMessage(
            exchange: FleetBroker.parkedExchange, routingKey: type.name,
            mandatory: true, properties: properties, body: original.body)
    }
}
