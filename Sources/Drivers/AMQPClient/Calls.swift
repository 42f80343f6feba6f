import CRabbitMQ

/// A synchronous method with its fields, as librabbitmq takes them, and the methods that can answer it.
final class Call {
    let method: UInt32
    let replies: [UInt32]
    /// Valid as long as the call lives.
    let fields: UnsafeMutableRawPointer?
    let pool: FieldPool

    /// - Throws: if a name or argument is invalid. That is permanent, since only the program can fix it.
    private init(_ method: UInt32, _ replies: UInt32..., fields: (inout FieldPool) -> some BitwiseCopyable)
        throws(AMQPError)
    {
        var pool = FieldPool()
        let values = fields(&pool)
        do { try pool.check() } catch {
            throw AMQPError(
                .protocolViolation, "A name or argument cannot be sent: \(error.reason).", isPermanent: true)
        }
        self.method = method
        self.replies = replies
        self.fields = pool.store(values)
        self.pool = pool
    }

    static func openChannel() throws(AMQPError) -> Call {
        try Call(AMQP_CHANNEL_OPEN_METHOD, AMQP_CHANNEL_OPEN_OK_METHOD) { _ in amqp_channel_open_t() }
    }

    static func closeChannel() throws(AMQPError) -> Call {
        try Call(AMQP_CHANNEL_CLOSE_METHOD, AMQP_CHANNEL_CLOSE_OK_METHOD) { _ in
            amqp_channel_close_t(reply_code: UInt16(ReplyCode.success), reply_text: .init(), class_id: 0, method_id: 0)
        }
    }

    static func closeConnection() throws(AMQPError) -> Call {
        try Call(AMQP_CONNECTION_CLOSE_METHOD, AMQP_CONNECTION_CLOSE_OK_METHOD) { _ in
            amqp_connection_close_t(
                reply_code: UInt16(ReplyCode.success), reply_text: .init(), class_id: 0, method_id: 0)
        }
    }

    static func selectConfirms() throws(AMQPError) -> Call {
        try Call(AMQP_CONFIRM_SELECT_METHOD, AMQP_CONFIRM_SELECT_OK_METHOD) { _ in amqp_confirm_select_t() }
    }

    static func limitPrefetch(_ messages: UInt16) throws(AMQPError) -> Call {
        try Call(AMQP_BASIC_QOS_METHOD, AMQP_BASIC_QOS_OK_METHOD) { _ in
            amqp_basic_qos_t(prefetch_size: 0, prefetch_count: messages, global: 0)
        }
    }

    static func consume(_ subscription: AMQPSubscription) throws(AMQPError) -> Call {
        try Call(AMQP_BASIC_CONSUME_METHOD, AMQP_BASIC_CONSUME_OK_METHOD) {
            amqp_basic_consume_t(
                ticket: 0, queue: $0.shortString(subscription.queue, "the queue's name"),
                consumer_tag: $0.shortString(subscription.consumerTag ?? "", "the consumer tag"), no_local: 0,
                no_ack: 0, exclusive: 0, nowait: 0,
                arguments: $0.table(subscription.arguments))
        }
    }

    static func cancel(consumerTag: String) throws(AMQPError) -> Call {
        try Call(AMQP_BASIC_CANCEL_METHOD, AMQP_BASIC_CANCEL_OK_METHOD) {
            amqp_basic_cancel_t(consumer_tag: $0.shortString(consumerTag, "the consumer tag"), nowait: 0)
        }
    }

    static func get(queue: String) throws(AMQPError) -> Call {
        try Call(AMQP_BASIC_GET_METHOD, AMQP_BASIC_GET_OK_METHOD, AMQP_BASIC_GET_EMPTY_METHOD) {
            amqp_basic_get_t(ticket: 0, queue: $0.shortString(queue, "the queue's name"), no_ack: 0)
        }
    }

    static func declare(_ exchange: AMQPExchange, passive: Bool = false) throws(AMQPError) -> Call {
        try Call(AMQP_EXCHANGE_DECLARE_METHOD, AMQP_EXCHANGE_DECLARE_OK_METHOD) {
            amqp_exchange_declare_t(
                ticket: 0, exchange: $0.shortString(exchange.name, "the exchange's name"),
                type: $0.shortString(exchange.kind, "the exchange's kind"), passive: passive.amqp,
                durable: 1, auto_delete: 0, internal: 0, nowait: 0,
                arguments: $0.table(exchange.arguments))
        }
    }

    static func declare(_ queue: AMQPQueue, passive: Bool = false) throws(AMQPError) -> Call {
        try Call(AMQP_QUEUE_DECLARE_METHOD, AMQP_QUEUE_DECLARE_OK_METHOD) {
            amqp_queue_declare_t(
                ticket: 0, queue: $0.shortString(queue.name, "the queue's name"), passive: passive.amqp,
                durable: queue.durable.amqp, exclusive: queue.exclusive.amqp, auto_delete: queue.autoDelete.amqp,
                nowait: 0, arguments: $0.table(queue.arguments))
        }
    }

    static func bind(_ binding: AMQPBinding) throws(AMQPError) -> Call {
        if binding.leadsToExchange {
            return try Call(AMQP_EXCHANGE_BIND_METHOD, AMQP_EXCHANGE_BIND_OK_METHOD) {
                amqp_exchange_bind_t(
                    ticket: 0, destination: $0.shortString(binding.queue, "the binding's destination"),
                    source: $0.shortString(binding.exchange, "the exchange's name"),
                    routing_key: $0.shortString(binding.routingKey, "the binding's routing key"), nowait: 0,
                    arguments: $0.table(binding.arguments))
            }
        }
        return try Call(AMQP_QUEUE_BIND_METHOD, AMQP_QUEUE_BIND_OK_METHOD) {
            amqp_queue_bind_t(
                ticket: 0, queue: $0.shortString(binding.queue, "the binding's destination"),
                exchange: $0.shortString(binding.exchange, "the exchange's name"),
                routing_key: $0.shortString(binding.routingKey, "the binding's routing key"), nowait: 0,
                arguments: $0.table(binding.arguments))
        }
    }

    static func unbind(_ binding: AMQPBinding) throws(AMQPError) -> Call {
        if binding.leadsToExchange {
            return try Call(AMQP_EXCHANGE_UNBIND_METHOD, AMQP_EXCHANGE_UNBIND_OK_METHOD) {
                amqp_exchange_unbind_t(
                    ticket: 0, destination: $0.shortString(binding.queue, "the binding's destination"),
                    source: $0.shortString(binding.exchange, "the exchange's name"),
                    routing_key: $0.shortString(binding.routingKey, "the binding's routing key"), nowait: 0,
                    arguments: $0.table(binding.arguments))
            }
        }
        return try Call(AMQP_QUEUE_UNBIND_METHOD, AMQP_QUEUE_UNBIND_OK_METHOD) {
            amqp_queue_unbind_t(
                ticket: 0, queue: $0.shortString(binding.queue, "the binding's destination"),
                exchange: $0.shortString(binding.exchange, "the exchange's name"),
                routing_key: $0.shortString(binding.routingKey, "the binding's routing key"),
                arguments: $0.table(binding.arguments))
        }
    }

    static func purge(queue: String) throws(AMQPError) -> Call {
        try Call(AMQP_QUEUE_PURGE_METHOD, AMQP_QUEUE_PURGE_OK_METHOD) {
            amqp_queue_purge_t(ticket: 0, queue: $0.shortString(queue, "the queue's name"), nowait: 0)
        }
    }

    static func delete(queue: String) throws(AMQPError) -> Call {
        try Call(AMQP_QUEUE_DELETE_METHOD, AMQP_QUEUE_DELETE_OK_METHOD) {
            amqp_queue_delete_t(
                ticket: 0, queue: $0.shortString(queue, "the queue's name"), if_unused: 0, if_empty: 0, nowait: 0)
        }
    }

    static func delete(exchange: String, ifUnused: Bool = false) throws(AMQPError) -> Call {
        try Call(AMQP_EXCHANGE_DELETE_METHOD, AMQP_EXCHANGE_DELETE_OK_METHOD) {
            amqp_exchange_delete_t(
                ticket: 0, exchange: $0.shortString(exchange, "the exchange's name"), if_unused: ifUnused.amqp,
                nowait: 0)
        }
    }
}
