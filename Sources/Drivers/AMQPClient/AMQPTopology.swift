/// Exchanges, queues and bindings to declare, in that order. Declaring something that exists is harmless.
package struct AMQPTopology: Sendable, Hashable {
    package var exchanges: [AMQPExchange]
    package var queues: [AMQPQueue]
    package var bindings: [AMQPBinding]
    /// While the exchanges MARK and MARK.QUEUE exist, somebody replaces that queue. Those who only need the topology do not bind
    /// the queue then, or it would get messages twice and too early.
    package var moveMark: String?
    /// Whether an earlier connection has just made the bindings. They are made again only after a loss.
    package var isBound = false

    package init(
        exchanges: [AMQPExchange] = [], queues: [AMQPQueue] = [], bindings: [AMQPBinding] = [], moveMark: String? = nil
    ) {
        self.moveMark = moveMark
        self.exchanges = exchanges
        self.queues = queues
        self.bindings = bindings
    }
}

/// A durable exchange.
package struct AMQPExchange: Sendable, Hashable {
    package var name: String
    /// `direct`, `fanout`, `topic`, `headers`, or the kind of a plugin.
    package var kind: String
    package var arguments: [String: AMQPValue]

    package init(name: String, kind: String, arguments: [String: AMQPValue] = [:]) {
        self.name = name
        self.kind = kind
        self.arguments = arguments
    }
}

package struct AMQPQueue: Sendable, Hashable {
    package var name: String
    package var durable: Bool
    package var exclusive: Bool
    package var autoDelete: Bool
    /// For example `x-queue-type`: `quorum`.
    package var arguments: [String: AMQPValue]

    package init(
        name: String, durable: Bool = true, exclusive: Bool = false, autoDelete: Bool = false,
        arguments: [String: AMQPValue] = [:]
    ) {
        self.name = name
        self.durable = durable
        self.exclusive = exclusive
        self.autoDelete = autoDelete
        self.arguments = arguments
    }
}

package struct AMQPBinding: Sendable, Hashable {
    package var queue: String
    /// The exchange that messages come from.
    package var exchange: String
    package var routingKey: String
    package var arguments: [String: AMQPValue] = [:]
    /// Whether ``queue`` names an exchange.
    package var leadsToExchange = false

    /// The same binding with an exchange as its destination.
    package func leading(toExchange name: String) -> AMQPBinding {
        var binding = self
        (binding.queue, binding.leadsToExchange) = (name, true)
        return binding
    }

    package init(queue: String, exchange: String, routingKey: String) {
        self.queue = queue
        self.exchange = exchange
        self.routingKey = routingKey
    }
}

/// The answer to a passive queue declaration. Neither count includes unsettled deliveries.
package struct AMQPQueueStatus: Sendable, Hashable {
    /// Messages ready to be delivered.
    package var messages: Int
    package var consumers: Int

    package init(messages: Int, consumers: Int) {
        self.messages = messages
        self.consumers = consumers
    }
}
