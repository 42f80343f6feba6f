import FleetPages
import FleetWeb
import HTTPTypes
import HummingbirdCore
import Logging
import NIOCore
import NIOHTTP1
import NIOWebSocket

/// Upgrades connections that begin with a request for `/ws`. Hummingbird gets all others.
///
/// A WebSocket has plain channel handlers and no task, so that ten thousand of them need little memory.
struct WebSocketChannel: ServerChildChannel {
    struct Value: ServerChildChannelValue {
        let channel: any Channel
        /// Nil if Hummingbird does not get the connection.
        let http: EventLoopFuture<HTTP1Channel.Value?>
    }

    let http: HTTP1Channel
    let hub: LiveHub

    static let advice = "/ws is a WebSocket; open a new connection with a WebSocket client, or use /v1/events"
    private static let handshakeTimeout: TimeAmount = .seconds(10)

    func setup(channel: any Channel, logger: Logger) -> EventLoopFuture<Value> {
        channel.eventLoop.makeCompletedFuture {
            let choice = FirstRequest(
                timeout: http.configuration.idleTimeout ?? Self.handshakeTimeout, channel.eventLoop)
            try channel.pipeline.syncOperations.addHandler(choice)
            let value = choice.isWebSocket.futureResult.flatMap { isWebSocket -> EventLoopFuture<HTTP1Channel.Value?> in
                guard isWebSocket else { return http.setup(channel: channel, logger: logger).map { $0 } }
                return channel.eventLoop.makeCompletedFuture { try upgrade(channel) }.map { nil }
            }
            return Value(channel: channel, http: value)
        }
    }

    func handle(value: Value, logger: Logger) async {
        do {
            let connection = try await withTaskCancellationHandler {
                try await value.http.get()
            } onCancel: {
                value.channel.close(promise: nil)
            }
            if let connection { await http.handle(value: connection, logger: logger) }
        } catch {
            logger.debug("a connection ended before its first request: \(error)")
            value.channel.close(promise: nil)
        }
    }

    private func upgrade(_ channel: any Channel) throws {
        // A browser cannot see why a handshake failed. So every client is accepted, and a refused one gets a close code.
        let upgrader = NIOTypedWebSocketServerUpgrader<Bool>(
            maxFrameSize: WebSocketCommands.messageBytesMax, enableAutomaticErrorHandling: false,
            shouldUpgrade: { channel, _ in channel.eventLoop.makeSucceededFuture([:]) },
            upgradePipelineHandler: { channel, head in
                // NIO would keep all that arrives while the token is looked up.
                channel.setOption(.autoRead, value: false)
                    .flatMap { channel.eventLoop.makeFutureWithTask { await grant(head, channel) } }
                    .flatMapThrowing { grant in
                        try channel.syncOptions?.setOption(.autoRead, value: true)
                        try accept(channel, grant)
                        return true
                    }
            })
        var configuration = NIOUpgradableHTTPServerPipelineConfiguration<Bool>(
            upgradeConfiguration: .init(upgraders: [upgrader]) { channel in Self.refuse(channel).map { false } })
        // There is only one request. If it is invalid, the timer closes the connection.
        (configuration.enablePipelining, configuration.enableErrorHandling) = (false, false)
        configuration.decoderConfiguration.maxHeaderFieldSize = Listener.headerBytesMax
        configuration.decoderConfiguration.maxHeaderListSize = Listener.headerBytesMax
        let timer = channel.eventLoop.scheduleTask(in: Self.handshakeTimeout) { channel.close(promise: nil) }
        try channel.pipeline.syncOperations.configureUpgradableHTTPServerPipeline(configuration: configuration)
            .whenComplete { result in
                timer.cancel()
                guard case .success(true) = result else { return channel.close(promise: nil) }
            }
    }

    private static func refuse(_ channel: any Channel) -> EventLoopFuture<Void> {
        let headers: HTTPHeaders = [
            "connection": "close", "upgrade": "websocket", "sec-websocket-version": "13", "content-type": "text/plain",
        ]
        let head = HTTPResponseHead(version: .http1_1, status: .upgradeRequired, headers: headers)
        channel.write(HTTPServerResponsePart.head(head), promise: nil)
        channel.write(HTTPServerResponsePart.body(.byteBuffer(ByteBuffer(string: advice + "\n"))), promise: nil)
        return channel.writeAndFlush(HTTPServerResponsePart.end(nil))
    }

    private func grant(_ head: HTTPRequestHead, _ channel: any Channel) async -> Result<LiveGrant, Problem> {
        let headers = HTTPFields(head.headers["authorization"].map { HTTPField(name: .authorization, value: $0) })
        do throws(Problem) {
            let token = try RequestTarget(head.uri).query["access_token"]
            // A browser sends its cookies also when the script of another site connects.
            let (host, origin) = (head.headers.first(name: "host") ?? "", head.headers["origin"])
            let isPage = token == nil && headers.isEmpty && [["http://\(host)"], ["https://\(host)"]].contains(origin)
            var all = HTTPFields()
            for (name, value) in head.headers {
                if let name = HTTPField.Name(name) { all.append(HTTPField(name: name, value: value)) }
            }
            let caller =
                isPage
                ? try await SessionCookie(all, host: host, site: hub.configuration.site).caller(hub.authenticator)
                : try await hub.authenticator.caller(headers, queryToken: token, from: channel.remoteAddress?.ipAddress)
            let grant = hub.grant(of: caller, isPage: isPage)
            if grant.topics.isEmpty { try caller.require(.scoped("topic", "publish")) }
            return .success(grant)
        } catch {
            return .failure(error)
        }
    }

    private func accept(_ channel: any Channel, _ grant: Result<LiveGrant, Problem>) throws {
        let transport = LiveTransport(kind: .webSocket, channel: channel)
        var connection: LiveConnection?
        switch grant {
        case .success(let grant):
            connection = try hub.connect(transport, grant)
            if connection != nil { channel.assign(to: grant.caller.principal) }
        case .failure(let problem): hub.refuse(transport, LiveClose(problem))
        }
        try channel.pipeline.syncOperations.addHandlers(
            FrameCheck(),
            NIOWebSocketFrameAggregator(
                minNonFinalFragmentSize: 0, maxAccumulatedFrameCount: 256,
                maxAccumulatedFrameSize: WebSocketCommands.messageBytesMax), WebSocketCommands(connection, hub: hub))
    }
}

/// Refuses frames without a mask, or with reserved bits (RFC 6455, sections 5.1 and 5.2). NIO's decoder lets them pass.
private final class FrameCheck: ChannelInboundHandler {
    typealias InboundIn = WebSocketFrame

    private struct InvalidFrame: Error {}

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let frame = unwrapInboundIn(data)
        guard frame.maskKey != nil, frame.reservedBits.isEmpty else { return context.fireErrorCaught(InvalidFrame()) }
        context.fireChannelRead(data)
    }
}

/// Holds back the first bytes of a connection until they show whether it is for `/ws`. Until then it is the only handler, so it also
/// closes the connection if that is idle or the server stops.
private final class FirstRequest: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer

    /// Its callback must add the next handlers before it returns.
    let isWebSocket: EventLoopPromise<Bool>
    private let timeout: TimeAmount
    private var timer: Scheduled<Void>?
    private var received: ByteBuffer?

    private static let beginnings = ["GET /ws ", "GET /ws?"].map { Array($0.utf8) }

    init(timeout: TimeAmount, _ loop: any EventLoop) { (self.timeout, isWebSocket) = (timeout, loop.makePromise()) }

    func handlerAdded(context: ChannelHandlerContext) {
        timer = context.eventLoop.scheduleTask(in: timeout) { [channel = context.channel] in channel.close(promise: nil)
        }
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        timer?.cancel()
        // This does nothing if the promise has its value.
        isWebSocket.fail(ChannelError.eof)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        received.setOrWriteImmutableBuffer(unwrapInboundIn(data))
        guard let received else { return }
        let isMatch = Self.beginnings.contains { received.readableBytesView.starts(with: $0) }
        guard isMatch || !Self.beginnings[0].starts(with: received.readableBytesView) else { return }
        isWebSocket.succeed(isMatch)
        context.fireChannelRead(NIOAny(received))
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        context.fireUserInboundEventTriggered(event)
        if event is ChannelShouldQuiesceEvent || event as? ChannelEvent == .inputClosed { context.close(promise: nil) }
    }
}
