import CRabbitMQ

/// Why a message or argument cannot be encoded. The text follows "cannot be sent: ".
package struct EncodingFailure: Error, Equatable {
    package let reason: String
    package init(_ reason: String) { self.reason = reason }
}

/// Writes AMQP 0-9-1 frames into a ``WireBuffer``. librabbitmq encodes methods, properties and tables. It puts them into a frame
/// only while it sends, so we add the frame's head and end.
///
/// After an ``EncodingFailure`` the caller must truncate the buffer to its previous length.
package enum MethodEncoder {
    static let maxShortStringBytes = 255
    static let contentClass = UInt16(AMQP_BASIC_CLASS)
    /// A frame's kind, channel, size and end marker.
    static let frameOverheadBytes = 8
    /// Enough for the numbers, flags and lengths of any method or content header.
    private static let fixedBytesMax = 64
    /// Maximum size of the properties without headers: nine strings and some numbers.
    package static let propertyBytesMax = 9 * (maxShortStringBytes + 1) + fixedBytesMax

    package static func heartbeat(into buffer: WireBuffer) {
        frame(AMQP_FRAME_HEARTBEAT, channel: 0, bytesMax: 0, into: buffer) { _ in 0 }
    }

    package static func acknowledge(_ tag: UInt64, multiple: Bool, channel: UInt16, into buffer: WireBuffer) {
        method(AMQP_BASIC_ACK_METHOD, amqp_basic_ack_t(delivery_tag: tag, multiple: multiple.amqp), channel, buffer)
    }

    static func reject(_ tag: UInt64, requeue: Bool, channel: UInt16, into buffer: WireBuffer) {
        method(AMQP_BASIC_REJECT_METHOD, amqp_basic_reject_t(delivery_tag: tag, requeue: requeue.amqp), channel, buffer)
    }

    static func channelCloseOk(channel: UInt16, into buffer: WireBuffer) {
        method(AMQP_CHANNEL_CLOSE_OK_METHOD, amqp_channel_close_ok_t(), channel, buffer)
    }

    /// Encodes a call whose answer the caller reads itself.
    static func send(_ call: Call, channel: UInt16, into buffer: WireBuffer) {
        withExtendedLifetime(call) { method(call.method, at: call.fields, call.pool.bytes, channel, buffer) }
    }

    /// The start of a message: its method and its header, but not its body of one byte.
    static func beginMessage(channel: UInt16, into buffer: WireBuffer) {
        method(AMQP_BASIC_PUBLISH_METHOD, amqp_basic_publish_t(), channel, buffer)
        header(amqp_basic_properties_t(), bodyBytes: 1, buffer.pool.bytes, channel, buffer)
    }

    /// Encodes the method and the header of a message from librabbitmq's structures. Its body must follow.
    ///
    /// - Parameter fieldBytesMax: at least the size of the names and tables that the fields point to.
    /// - Returns: false if the header does not fit into a frame. Nothing is encoded then.
    static func begin(
        _ publish: amqp_basic_publish_t, _ properties: amqp_basic_properties_t, bodyBytes: UInt64, fieldBytesMax: Int,
        channel: UInt16, frameMax: Int, into buffer: WireBuffer
    ) -> Bool {
        let start = buffer.count
        var publish = publish
        withUnsafeMutableBytes(of: &publish) {
            method(AMQP_BASIC_PUBLISH_METHOD, at: $0.baseAddress, fieldBytesMax, channel, buffer)
        }
        let mark = buffer.count
        header(properties, bodyBytes: Int(bodyBytes), fieldBytesMax, channel, buffer)
        if buffer.count - mark <= frameMax { return true }
        buffer.truncate(toCount: start)
        return false
    }

    static func body(_ part: UnsafeRawBufferPointer, channel: UInt16, into buffer: WireBuffer) {
        frame(AMQP_FRAME_BODY, channel: channel, bytesMax: part.count, into: buffer) { payload in
            payload.copyMemory(from: part)
            return part.count
        }
    }

    /// The encoded size of each header; nil if it cannot be sent.
    package static func sizes(of headers: [String: AMQPValue]) -> [(name: String, bytes: Int?)] {
        var pool = FieldPool()
        return headers.map { name, value in
            defer { pool.recycle() }
            var table = pool.table([name: value])
            do { try pool.check() } catch { return (name, nil) }
            var size = 0
            let status = withUnsafeTemporaryAllocation(byteCount: pool.bytes, alignment: 1) {
                amqp_encode_table(amqp_bytes_t($0[...]), &table, &size)
            }
            // Without the table's own length.
            return (name, status == 0 ? size - 4 : nil)
        }
    }

    /// Encodes a message: method, header, and as many body frames as needed with `frameMax` bytes each.
    package static func publish(
        _ message: AMQPMessage, channel: UInt16, frameMax: Int, into buffer: WireBuffer
    ) throws(EncodingFailure) {
        defer { buffer.pool.recycle() }
        var (publish, properties) = (amqp_basic_publish_t(), amqp_basic_properties_t())
        try convert(message, &publish, &properties, &buffer.pool)
        method(AMQP_BASIC_PUBLISH_METHOD, publish, channel, buffer)
        let mark = buffer.count
        header(properties, bodyBytes: message.body.count, buffer.pool.bytes, channel, buffer)
        if buffer.count - mark > frameMax {
            throw EncodingFailure("its headers do not fit into one frame of \(frameMax) bytes")
        }
        let partBytesMax = frameMax - frameOverheadBytes
        message.body.withUnsafeBytes { body in
            for offset in stride(from: 0, to: body.count, by: partBytesMax) {
                let part = UnsafeRawBufferPointer(rebasing: body[offset..<min(body.count, offset + partBytesMax)])
                Self.body(part, channel: channel, into: buffer)
            }
        }
    }

    private static func convert(
        _ message: AMQPMessage, _ publish: inout amqp_basic_publish_t, _ raw: inout amqp_basic_properties_t,
        _ pool: inout FieldPool
    ) throws(EncodingFailure) {
        publish.exchange = pool.shortString(message.exchange, "the exchange's name")
        publish.routing_key = pool.shortString(message.routingKey, "the routing key")
        publish.mandatory = message.mandatory.amqp
        let p = message.properties
        // The broker closes the channel if it is invalid, which affects all messages on it.
        if let text = p.expiration, text.isEmpty || !text.utf8.allSatisfy({ (0x30...0x39).contains($0) }) {
            throw EncodingFailure("the expiration must be milliseconds in decimal digits")
        }
        // The broker would close the channel, with all other messages that it has not confirmed.
        if p.replyTo == DirectReplies.pseudoQueue {
            throw EncodingFailure("reply-to is \(DirectReplies.pseudoQueue), which only its consumer can use")
        }
        var flags = AMQP_BASIC_DELIVERY_MODE_FLAG
        if !p.headers.isEmpty { flags |= AMQP_BASIC_HEADERS_FLAG }
        if p.priority != nil { flags |= AMQP_BASIC_PRIORITY_FLAG }
        if p.timestamp != nil { flags |= AMQP_BASIC_TIMESTAMP_FLAG }
        func text(_ text: String?, _ flag: Int32, _ what: StaticString) -> amqp_bytes_t {
            guard let text else { return amqp_bytes_t() }
            flags |= flag
            return pool.shortString(text, what)
        }
        raw.content_type = text(p.contentType, AMQP_BASIC_CONTENT_TYPE_FLAG, "the content type")
        raw.content_encoding = text(p.contentEncoding, AMQP_BASIC_CONTENT_ENCODING_FLAG, "the content encoding")
        raw.headers = pool.table(p.headers)
        raw.delivery_mode = p.persistent ? 2 : 1
        raw.priority = p.priority ?? 0
        raw.correlation_id = text(p.correlationID, AMQP_BASIC_CORRELATION_ID_FLAG, "the correlation id")
        raw.reply_to = text(p.replyTo, AMQP_BASIC_REPLY_TO_FLAG, "reply-to")
        raw.expiration = text(p.expiration, AMQP_BASIC_EXPIRATION_FLAG, "the expiration")
        raw.message_id = text(p.messageID, AMQP_BASIC_MESSAGE_ID_FLAG, "the message id")
        raw.timestamp = p.timestamp ?? 0
        raw.type = text(p.type, AMQP_BASIC_TYPE_FLAG, "the type")
        raw.user_id = text(p.userID, AMQP_BASIC_USER_ID_FLAG, "the user id")
        raw.app_id = text(p.appID, AMQP_BASIC_APP_ID_FLAG, "the app id")
        raw._flags = amqp_flags_t(flags)
        try pool.check()
    }

    private static func method(_ id: UInt32, _ fields: some BitwiseCopyable, _ channel: UInt16, _ buffer: WireBuffer) {
        var fields = fields
        withUnsafeMutableBytes(of: &fields) { method(id, at: $0.baseAddress, buffer.pool.bytes, channel, buffer) }
    }

    /// - Parameter pooledBytes: the size of the names and tables that the fields point to.
    private static func method(
        _ id: UInt32, at fields: UnsafeMutableRawPointer?, _ pooledBytes: Int, _ channel: UInt16, _ buffer: WireBuffer
    ) {
        frame(AMQP_FRAME_METHOD, channel: channel, bytesMax: fixedBytesMax + pooledBytes, into: buffer) { payload in
            payload.storeBytes(of: id.bigEndian, as: UInt32.self)
            return 4 + size(amqp_encode_method(id, fields, amqp_bytes_t(payload[4...])))
        }
    }

    private static func header(
        _ properties: amqp_basic_properties_t, bodyBytes: Int, _ pooledBytes: Int, _ channel: UInt16,
        _ buffer: WireBuffer
    ) {
        var properties = properties
        frame(AMQP_FRAME_HEADER, channel: channel, bytesMax: fixedBytesMax + pooledBytes, into: buffer) {
            // The class, two unused bytes, and the size of the body.
            $0.storeBytes(of: (UInt32(contentClass) << 16).bigEndian, as: UInt32.self)
            $0.storeBytes(of: UInt64(bodyBytes).bigEndian, toByteOffset: 4, as: UInt64.self)
            return 12 + size(amqp_encode_properties(contentClass, &properties, amqp_bytes_t($0[12...])))
        }
    }

    private static func size(_ result: Int32) -> Int {
        precondition(result >= 0, "librabbitmq can encode checked fields into a buffer that is large enough")
        return Int(result)
    }

    /// - Parameter payload: writes at most `bytesMax` bytes, and returns their number.
    private static func frame(
        _ kind: Int32, channel: UInt16, bytesMax: Int, into buffer: WireBuffer,
        payload: (UnsafeMutableRawBufferPointer) -> Int
    ) {
        buffer.append(atMost: bytesMax + frameOverheadBytes) { frame in
            let size = payload(UnsafeMutableRawBufferPointer(rebasing: frame[7..<7 + bytesMax]))
            frame[0] = UInt8(kind)
            frame.storeBytes(of: channel.bigEndian, toByteOffset: 1, as: UInt16.self)
            frame.storeBytes(of: UInt32(size).bigEndian, toByteOffset: 3, as: UInt32.self)
            frame[7 + size] = UInt8(AMQP_FRAME_END)
            return size + frameOverheadBytes
        }
    }
}

extension amqp_bytes_t {
    init(_ slice: Slice<UnsafeMutableRawBufferPointer>) {
        self.init(len: slice.count, bytes: UnsafeMutableRawBufferPointer(rebasing: slice).baseAddress)
    }
}
