/// Exchanges, queues and bindings to declare, in that order. Declaring something that exists is harmless.
package struct AMQPTopology: Sendable, Hashable {
    package var exchanges: [AMQPExchange]
    package var queues: [AMQPQueue]
    package var bindings: [AMQPBinding]

    package init(exchanges: [AMQPExchange] = [], queues: [AMQPQueue] = [], bindings: [AMQPBinding] = []) {
        self.exchanges = exchanges
        self.queues = queues
        self.bindings = bindings
    }

    var isEmpty: Bool { exchanges.isEmpty && queues.isEmpty && bindings.isEmpty }
}

package struct AMQPExchange: Sendable, Hashable {
    package var name: String
    /// `direct`, `fanout`, `topic`, `headers`, or the kind of a plugin.
    package var kind: String
    package var durable: Bool
    package var autoDelete: Bool
    package var arguments: [String: AMQPValue]

    package init(
        name: String, kind: String, durable: Bool = true, autoDelete: Bool = false, arguments: [String: AMQPValue] = [:]
    ) {
        self.name = name
        self.kind = kind
        self.durable = durable
        self.autoDelete = autoDelete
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
    package enum Destination: Sendable, Hashable {
        case queue(String)
        case exchange(String)
    }

    package var destination: Destination
    /// The exchange that messages come from.
    package var exchange: String
    package var routingKey: String
    package var arguments: [String: AMQPValue]

    package init(
        destination: Destination, exchange: String, routingKey: String, arguments: [String: AMQPValue] = [:]
    ) {
        self.destination = destination
        self.exchange = exchange
        self.routingKey = routingKey
        self.arguments = arguments
    }

    package init(queue: String, exchange: String, routingKey: String, arguments: [String: AMQPValue] = [:]) {
        self.init(destination: .queue(queue), exchange: exchange, routingKey: routingKey, arguments: arguments)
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
