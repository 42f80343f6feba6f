/// A value in a header or argument table. Integers of any width arrive as ``int(_:)``, floats and decimals as ``double(_:)``, and
/// long strings that are not UTF-8 as ``bytes(_:)``.
package enum AMQPValue: Sendable, Hashable {
    case null
    case bool(Bool)
    case int(Int64)
    case double(Double)
    case string(String)
    case bytes([UInt8])
    /// Seconds since 1970.
    case timestamp(UInt64)
    case array([AMQPValue])
    case table([String: AMQPValue])
}

/// The properties of a message, with the names of AMQP 0-9-1. Strings are limited to 255 bytes.
package struct AMQPProperties: Sendable, Hashable {
    package var contentType: String?
    package var contentEncoding: String?
    /// Delivery mode 2 when true, 1 when false. False if a received message has no mode.
    package var persistent: Bool
    package var priority: UInt8?
    package var correlationID: String?
    package var replyTo: String?
    /// Time to live in milliseconds, in decimal digits.
    package var expiration: String?
    package var messageID: String?
    /// Seconds since 1970.
    package var timestamp: UInt64?
    package var type: String?
    /// Must be the user of the connection; the broker checks it.
    package var userID: String?
    package var appID: String?
    package var headers: [String: AMQPValue]

    package init(
        contentType: String? = nil, contentEncoding: String? = nil, persistent: Bool = true, priority: UInt8? = nil,
        correlationID: String? = nil, replyTo: String? = nil, expiration: String? = nil, messageID: String? = nil,
        timestamp: UInt64? = nil, type: String? = nil, userID: String? = nil, appID: String? = nil,
        headers: [String: AMQPValue] = [:]
    ) {
        self.contentType = contentType
        self.contentEncoding = contentEncoding
        self.persistent = persistent
        self.priority = priority
        self.correlationID = correlationID
        self.replyTo = replyTo
        self.expiration = expiration
        self.messageID = messageID
        self.timestamp = timestamp
        self.type = type
        self.userID = userID
        self.appID = appID
        self.headers = headers
    }
}

/// Identifies a delivery, to settle it. Valid only for the object that delivered it, and only within its generation.
package struct AMQPDeliveryTag: Sendable, Hashable {
    /// Number of the consumer's connection that it arrived on, starting at 1.
    package var generation: UInt32
    package var channel: UInt16
    package var value: UInt64

    package init(generation: UInt32, channel: UInt16, value: UInt64) {
        self.generation = generation
        self.channel = channel
        self.value = value
    }
}

/// Defects of a delivery. It is passed on nevertheless, so that the consumer can dead-letter it.
package struct AMQPDeliveryFlaws: OptionSet, Sendable, Hashable {
    package let rawValue: UInt8
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// The body is larger than `maxBodyBytes` and was left out; `bodyBytes` is its size.
    package static let oversize = AMQPDeliveryFlaws(rawValue: 1)
    /// Headers nested deeper than 8 levels were dropped.
    package static let headersTooDeep = AMQPDeliveryFlaws(rawValue: 2)
    /// A property or header name was not UTF-8. The invalid parts were replaced by U+FFFD.
    package static let invalidUTF8 = AMQPDeliveryFlaws(rawValue: 4)
}

/// A message from the broker. Settle it exactly once.
package struct AMQPDelivery: Sendable {
    package var tag: AMQPDeliveryTag
    /// The queue that it came from.
    package var queue: String
    package var exchange: String
    package var routingKey: String
    /// Whether the broker has delivered it before, or may have.
    package var redelivered: Bool
    package var properties: AMQPProperties
    package var body: [UInt8]
    /// Size of the published body, even if the body was left out.
    package var bodyBytes: UInt64
    package var flaws: AMQPDeliveryFlaws

    package init(
        tag: AMQPDeliveryTag, queue: String, exchange: String, routingKey: String, redelivered: Bool,
        properties: AMQPProperties, body: [UInt8], bodyBytes: UInt64, flaws: AMQPDeliveryFlaws = []
    ) {
        self.tag = tag
        self.queue = queue
        self.exchange = exchange
        self.routingKey = routingKey
        self.redelivered = redelivered
        self.properties = properties
        self.body = body
        self.bodyBytes = bodyBytes
        self.flaws = flaws
    }
}

/// A message to publish.
package struct AMQPMessage: Sendable, Hashable {
    /// Empty for the default exchange, where the routing key is the name of a queue.
    package var exchange: String
    package var routingKey: String
    /// Whether the broker must return the message if it matches no queue. The outcome is then
    /// ``AMQPPublishOutcome/returned(code:reason:)``.
    package var mandatory: Bool
    package var properties: AMQPProperties
    package var body: [UInt8]

    package init(
        exchange: String, routingKey: String, mandatory: Bool = false, properties: AMQPProperties = AMQPProperties(),
        body: [UInt8]
    ) {
        self.exchange = exchange
        self.routingKey = routingKey
        self.mandatory = mandatory
        self.properties = properties
        self.body = body
    }
}

/// The outcome of publishing one message.
package enum AMQPPublishOutcome: Sendable, Equatable {
    /// The broker has taken responsibility for the message.
    case confirmed
    /// The message was mandatory and matched no queue (code 312), the exchange does not exist (404), or the user may not publish
    /// to it (403).
    case returned(code: Int, reason: String)
    /// The broker refused the message, for example because a queue is full. Try again later.
    case refused
    /// The message was sent, but the answer was lost, so it may have arrived. Publish it again with the same `messageID`.
    case unknown(reason: String)
    /// The message was not sent.
    case notSent(reason: String)
    /// The message cannot be sent: its headers do not fit into a frame, or its body or a string is too long. A retry does not
    /// help.
    case unsendable(reason: String)

    /// Whether the broker refused this message while it accepted others. That is so when a queue is full, is missing, or has no
    /// majority and therefore never confirms.
    ///
    /// - Parameter isOpen: ``AMQPPublisher/isOpen`` after the call. When the connection is lost or blocked, no message gets an
    ///   answer.
    package func isRefusal(isOpen: Bool) -> Bool {
        switch self {
        case .refused, .returned: true
        case .unknown: isOpen
        case .confirmed, .notSent, .unsendable: false
        }
    }
}

/// Number of messages by outcome.
package struct AMQPPublishCounts: Sendable, Equatable {
    package var confirmed = 0
    package var returned = 0
    package var refused = 0
    package var unknown = 0
    package var notSent = 0

    mutating func count(_ outcome: AMQPPublishOutcome) {
        switch outcome {
        case .confirmed: confirmed += 1
        case .returned: returned += 1
        case .refused: refused += 1
        case .unknown: unknown += 1
        case .notSent, .unsendable: notSent += 1
        }
    }
}

/// An event of a connection. It is reported on the connection's IO thread, so return at once.
package enum AMQPLinkEvent: Sendable {
    case connected(generation: UInt32, endpoint: AMQPEndpoint)
    case disconnected(AMQPError)
    case retrying(after: Duration, AMQPError)
    /// The queue was deleted or lost its leader. The consumer declares the topology and subscribes again, with backoff.
    case consumerCancelled(queue: String)
    /// Subscribing failed: the queue is missing, or the user lacks a permission. The consumer retries with backoff and keeps
    /// serving its other queues.
    case consumerRefused(queue: String, AMQPError)
    /// The consumer has subscribed again to a queue that was cancelled or refused.
    case consumerRestored(queue: String)
    /// A memory or disk alarm stops the broker from reading this connection.
    case blocked(reason: String)
    case unblocked
    /// The publishing channel was reopened, because the broker had refused messages for a while.
    case channelRenewed
    /// These exchanges and queues had vanished, and are empty and unbound now.
    case declaredAgain([AMQPResource])
}

/// An exchange or a queue, by its name.
package enum AMQPResource: Sendable, Hashable, CustomStringConvertible {
    case exchange(String)
    case queue(String)

    package var description: String {
        switch self {
        case .exchange(let name): "the exchange \(name)"
        case .queue(let name): "the queue \(name)"
        }
    }
}

/// A queue to consume from.
package struct AMQPSubscription: Sendable, Hashable {
    package var queue: String
    /// Maximum number of unsettled deliveries, at least 1. It limits the consumer's memory.
    package var prefetch: UInt16
    /// Chosen by the broker when nil.
    package var consumerTag: String?
    package var arguments: [String: AMQPValue]
    /// For a queue with a single active consumer. The consumer does not renew this subscription when it is quiet: a delivery can
    /// cross the cancellation, and the next consumer would get later messages meanwhile. So replace a quiet connection yourself.
    package var keepsOrder = false

    package init(
        queue: String, prefetch: UInt16, consumerTag: String? = nil,
        arguments: [String: AMQPValue] = [:]
    ) {
        self.queue = queue
        // Zero means "no limit" to the broker, so the buffer would be unbounded.
        self.prefetch = max(prefetch, 1)
        self.consumerTag = consumerTag
        self.arguments = arguments
    }
}
