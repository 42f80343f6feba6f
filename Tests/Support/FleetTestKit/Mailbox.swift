import AMQPClient
import FleetBroker
import FleetModel
import Foundation
import Synchronization
import TestSupport

/// Collects what the fleet publishes: results, events, and replies to a queue of the test.
package final class Mailbox: Sendable {
    package struct Contents: Sendable, CustomStringConvertible {
        /// From `gaia.results`.
        package var results: [ReceivedMessage] = []
        /// From `gaia.events`.
        package var events: [ReceivedMessage] = []
        /// From the reply queue.
        package var replies: [ReceivedMessage] = []

        package var description: String { "results \(results), replies \(replies), events \(events)" }
    }

    /// The queue for `reply_to`.
    package let replyQueue = "reply"
    private let contents = ObservedValue(Contents())
    private let consumer: AMQPConsumer

    /// - Parameter durable: whether its queues survive a restart of the broker.
    init(_ amqp: AMQPConfiguration, durable: Bool) {
        var topology = FleetBroker.topology(subsystems: [])
        topology.queues += ["results", "events", replyQueue].map {
            durable
                ? AMQPQueue(name: $0, arguments: ["x-queue-type": .string("quorum")])
                : AMQPQueue(name: $0, durable: false, exclusive: true)
        }
        topology.bindings += [
            AMQPBinding(queue: "results", exchange: FleetBroker.resultsExchange, routingKey: "#"),
            AMQPBinding(queue: "events", exchange: FleetBroker.eventsExchange, routingKey: "#"),
        ]
        consumer = AMQPConsumer(
            configuration: amqp,
            subscriptions: ["results", "events", replyQueue].map { AMQPSubscription(queue: $0, prefetch: 2_000) },
            topology: topology, logger: testLogger)
    }

    /// Runs until closed.
    func run() async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await self.consumer.run() }
            for await batch in consumer.deliveries {
                let messages = batch.map { ReceivedMessage($0) }
                contents.update { contents in
                    for message in messages {
                        switch message.delivery.queue {
                        case "results": contents.results.append(message)
                        case "events": contents.events.append(message)
                        default: contents.replies.append(message)
                        }
                    }
                }
                consumer.acknowledge(batch.map(\.tag))
            }
            try await group.waitForAll()
        }
    }

    func close() async { await consumer.close() }

    func awaitReady() async throws {
        try await eventually("the mailbox to be connected") { self.consumer.currentGeneration > 0 }
    }

    package var now: Contents { contents.value }

    @discardableResult
    package func wait(
        for what: String, within limit: Duration = testTimeout,
        _ condition: @escaping @Sendable (Contents) -> Bool
    ) async throws -> Contents {
        try await contents.wait(for: what, within: limit, condition)
    }

    /// The first result of the job with this key.
    @discardableResult
    package func result(of key: String, within limit: Duration = testTimeout) async throws -> ReceivedMessage {
        let (what, name) = ("the result of \(key)", ExactText(key))
        let contents = try await wait(for: what, within: limit) {
            $0.results.contains { $0.key.map(ExactText.init) == name }
        }
        guard let message = contents.results.first(where: { $0.key.map(ExactText.init) == name }) else {
            throw WaitTimeout(what)
        }
        return message
    }

    /// The first reply with this correlation id.
    @discardableResult
    package func reply(_ correlationID: String, within limit: Duration = testTimeout) async throws -> ReceivedMessage {
        let what = "the reply to \(correlationID)"
        let isMeant: @Sendable (ReceivedMessage) -> Bool = {
            $0.correlationID.map(ExactText.init) == ExactText(correlationID)
        }
        let contents = try await wait(for: what, within: limit) { $0.replies.contains(where: isMeant) }
        guard let message = contents.replies.first(where: isMeant) else { throw WaitTimeout(what) }
        return message
    }
}

/// One message from the fleet.
package struct ReceivedMessage: Sendable, CustomStringConvertible {
    package let delivery: AMQPDelivery
    /// The body; null if it is not JSON.
    package let document: JSONValue

    init(_ delivery: AMQPDelivery) {
        self.delivery = delivery
        document = (try? JSONValue(delivery.body)) ?? .null
    }

    package var id: String? { document["id"]?.string }
    package var type: String? { document["type"]?.string }
    package var key: String? { document["data"]?["key"]?.string }
    package var outcome: String? { document["data"]?["state"]?.string }
    package var attempt: Int? { document["data"]?["attempt"]?.int }
    package var output: JSONValue? { document["data"]?["output"] }
    package var errorCode: String? { document["data"]?["error"]?["code"]?.string }
    package var correlationID: String? { delivery.properties.correlationID }

    package var description: String { String(decoding: delivery.body.prefix(400), as: UTF8.self) }
}
