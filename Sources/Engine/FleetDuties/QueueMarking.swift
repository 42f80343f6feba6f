import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// For duties that must know when all earlier messages have left a queue. `QueueComparison` explains markers.
extension DutyContext {
    /// If a marker has not arrived after this time, another follows.
    private static let markerInterval: Duration = .seconds(5)

    /// Publishes a marker, or notes that the queue is empty.
    ///
    /// - Returns: the number of messages in the queue. If the broker hides the queue, we know only of the marker.
    package func mark(_ queue: String, of subsystem: String, _ session: AMQPSession) async throws -> Int {
        guard let (marker, isDue) = try await store.marker(for: subsystem, patience: Self.markerInterval) else {
            return 0
        }
        let look = try await session.look(at: queue)
        if look == .hidden {
            if isDue { try await publish(marker) }
            return 1
        }
        guard let status = look.status else {
            try await store.passed(marker)
            return 0
        }
        // `OrderedService` does not report the messages that it holds, so only a marker proves something there.
        if status.messages == 0, subsystem != JobType.orderedLane {
            // RabbitMQ also reports no messages and no consumers if the queue does not answer in time.
            if status.consumers == 0, let delivery = try await session.get(queue) {
                try await session.reject(delivery.tag, requeue: true)
            } else {
                try await store.passed(marker)
            }
        } else if isDue, status.consumers > 0 {
            try await publish(marker)
        }
        return status.messages
    }

    private func publish(_ marker: QueueMarker) async throws {
        try await store.published(marker)
        // If the broker does not take it, the next one follows after the interval.
        _ = await publisher.publish([marker.message])
    }
}
