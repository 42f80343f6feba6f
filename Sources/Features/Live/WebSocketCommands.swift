import FleetModel
import FleetWeb
import NIOCore
import NIOWebSocket

/// Reads the frames of a WebSocket client and performs its commands.
final class WebSocketCommands: ChannelInboundHandler {
    typealias InboundIn = WebSocketFrame

    /// Room for the largest event, with its topic and its id.
    static let messageBytesMax = LiveSettings.eventBytesMax + 4_096
    /// Most frames get an answer. A client that does not read can send only this many, or the answers would fill the memory.
    private static let unreadMax = 200

    private let hub: LiveHub
    /// Nil if the client was refused.
    private let connection: LiveConnection?
    /// The first waits for the broker's confirm.
    private var publishes: [LiveHub.Publish] = []
    private var unread = 0

    init(_ connection: LiveConnection?, hub: LiveHub) { (self.connection, self.hub) = (connection, hub) }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let frame = unwrapInboundIn(data)
        guard let connection, !connection.isClosed else { return }
        switch frame.opcode {
        case .text:
            guard perform(frame.unmaskedData, connection) else { return }
        case .ping:
            connection.transport.write(.pong, frame.unmaskedData)
            context.flush()
        case .pong: return
        case .connectionClose:
            connection.leave()
            connection.transport.end(with: ByteBuffer(integer: UInt16(1_000)))
        default: connection.close(LiveClose(.invalid, "send JSON in text messages"))
        }
        unread = context.channel.isWritable ? 0 : unread + 1
        if unread > Self.unreadMax {
            connection.close(LiveClose(.timeout, "the client did not read its answers", retry: 1_000))
        }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if case ChannelEvent.inputClosed = event { context.close(promise: nil) }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard let connection, !(error is IOError) else { return context.close(promise: nil) }
        connection.close(
            LiveClose(.invalid, "send valid WebSocket frames, and messages of at most \(Self.messageBytesMax) bytes"))
    }

    /// - Returns: whether the command has an answer.
    private func perform(_ text: ByteBuffer, _ connection: LiveConnection) -> Bool {
        guard let command = try? RawJSON(Array(text.readableBytesView)), let type = command["type"]?.string else {
            connection.close(
                LiveClose(.invalid, #"send JSON objects, such as {"type":"subscribe","topic":"broadcast"}"#))
            return false
        }
        let (topic, id) = (command["topic"]?.string ?? "", command["id"])
        do throws(Problem) {
            switch type {
            case "ack":
                try connection.acknowledge(command["count"].flatMap { Int($0.text) })
                return false
            case "subscribe":
                let after = command["after"].flatMap { $0.text == "null" ? nil : $0.text }
                try connection.subscribe([connection.grant.readable(topic)], after: after.map(LiveConnection.offset))
            case "unsubscribe":
                connection.unsubscribe(try TopicPattern(topic))
                connection.reply("unsubscribed") { $0.member("topic", topic) }
            case "publish": try publish(command["data"], to: topic, id: id, connection)
            default: throw .badRequest("'type' must be subscribe, unsubscribe, ack or publish")
            }
        } catch {
            answer(error, topic: topic, id: id)
        }
        return true
    }

    private func publish(_ data: RawJSON?, to topic: String, id: RawJSON?, _ connection: LiveConnection) throws(Problem)
    {
        let caller = connection.grant.caller
        try caller.checkPublishing(to: topic)
        guard let data else { throw .badRequest("'data' is missing; it can be any JSON value") }
        guard publishes.count < LiveSettings.publishesMax else {
            throw Problem(.tooManyRequests, "\(publishes.count) publishes are not confirmed yet; wait for them")
        }
        let memory = try hub.publishBytes.take(data.text.utf8.count + (id?.text.utf8.count ?? 0) + 1_024, for: caller)
        try hub.authenticator.charge(caller)
        let loop = connection.transport.channel.eventLoop
        let commands = NIOLoopBound(self, eventLoop: loop)
        publishes.append(
            LiveHub.Publish(data: data, topic: topic, sender: caller.sender) { problem in
                memory.giveBack()
                loop.execute { commands.value.published(problem, id: id) }
            })
        if publishes.count == 1 { hub.publish(publishes[0]) }
    }

    private func published(_ problem: Problem?, id: RawJSON?) {
        answer(problem, topic: publishes.removeFirst().topic, id: id)
        // While the broker is away, the events of clients that have left would pile up. None of them was confirmed.
        if problem != nil, connection?.isClosed == true { publishes = [] }
        if let next = publishes.first { hub.publish(next) }
    }

    private func answer(_ problem: Problem?, topic: String, id: RawJSON?) {
        connection?.reply(problem == nil ? "published" : "error") { json in
            if let id, id.text.utf8.count <= 255 { json.member("id", json: id.text) }
            if (1...1_000).contains(topic.utf8.count) { json.member("topic", topic) }
            guard let problem else { return }
            json.member("status", problem.status.code)
            json.member("code", problem.code)
            json.member("message", problem.detail)
        }
    }
}
