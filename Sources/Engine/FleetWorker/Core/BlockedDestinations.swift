import AMQPClient
import FleetModel

/// Queues and exchanges that have refused their last message, and since when. Other messages must not wait behind theirs.
package struct BlockedDestinations {
    /// The most destinations to remember.
    static let countMax = 10_000

    private var since: [ExactText: ContinuousClock.Instant] = [:]

    package init() {}

    /// Whether no destination refuses messages.
    package var isEmpty: Bool { since.isEmpty }

    /// - Parameter isOpen: ``AMQPPublisher/isOpen``
    package mutating func note(
        _ outcome: AMQPPublishOutcome, of message: AMQPMessage, at now: ContinuousClock.Instant, isOpen: Bool
    ) {
        if outcome == .confirmed, !since.isEmpty { since[Self.destination(message)] = nil }
        guard outcome.isRefusal(isOpen: isOpen) else { return }
        let destination = Self.destination(message)
        if since[destination] != nil { return }
        // When the table is full, the newest entry makes room.
        if since.count == Self.countMax, let latest = since.max(by: { $0.value < $1.value }) {
            since[latest.key] = nil
        }
        since[destination] = now
    }

    /// Whether the destination of this message refuses messages.
    package func contains(_ message: AMQPMessage) -> Bool { since[Self.destination(message)] != nil }

    /// The queue, if the message names one. Otherwise the exchange, because its queues are not known here.
    private static func destination(_ message: AMQPMessage) -> ExactText {
        ExactText(message.exchange.isEmpty ? message.routingKey : "\(message.exchange)/")
    }
}
