import AMQPClient
import Logging

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// An exclusive queue for results. The broker deletes it when the connection is closed.
package struct ReplyQueue: Sendable {
    package let name: String
    package let consumer: AMQPConsumer

    /// - Parameters:
    ///   - prefix: the start of the queue's name. The user needs permission to declare and read queues with this prefix.
    ///   - bindings: exchanges and routing keys to bind the queue to.
    ///   - onEvent: called for each event of the connection. It must not block.
    package init(
        _ configuration: AMQPConfiguration, prefix: String = FleetBroker.replyPrefix,
        bindings: [(exchange: String, routingKey: String)] = [], prefetch: UInt16 = 500, logger: Logger,
        onEvent: (@Sendable (AMQPLinkEvent) -> Void)? = nil
    ) {
        let name = prefix + UUID().uuidString.lowercased()
        self.name = name
        var topology = AMQPTopology()
        topology.queues = [AMQPQueue(name: name, durable: false, exclusive: true, autoDelete: true)]
        topology.bindings = bindings.map {
            AMQPBinding(queue: name, exchange: $0.exchange, routingKey: $0.routingKey)
        }
        consumer = AMQPConsumer(
            configuration: configuration, subscriptions: [AMQPSubscription(queue: name, prefetch: prefetch)],
            topology: topology, logger: logger, onEvent: onEvent)
    }
}
