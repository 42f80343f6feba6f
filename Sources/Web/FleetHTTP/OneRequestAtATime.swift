import HTTPTypes
import NIOCore
import NIOHTTPTypes

/// Keeps a connection from holding more than one request and one response.
///
/// Back pressure does not do that. NIO decodes all that it has read, and it reads all that the kernel has when the client closes
/// its side. So a response is the last of its connection, and further input is dropped, if:
///
/// - the next request arrives before the response has left (pipelining; RFC 9112 lets the client send it again),
/// - the response begins before the whole body has arrived, or
/// - the request asks for another protocol, such as `Upgrade: h2c`. NIO parses nothing after it, but keeps all further bytes.
///
/// Only the output is closed then, because a client that still sends would lose the response. The idle timeout closes the rest.
///
/// It also stops reading a body until the server wants it, which is after the token was checked: see `Channel.acceptBody()`.
final class OneRequestAtATime: ChannelDuplexHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPRequestPart
    typealias InboundOut = HTTPRequestPart
    typealias OutboundIn = HTTPResponsePart
    typealias OutboundOut = HTTPResponsePart

    private enum Phase {
        case idle, reading
        /// Until the kernel has the whole response.
        case answering
    }

    private var connection: Connection?
    private var phase = Phase.idle
    private var isLast = false
    private var isDiscarding = false
    /// How many more pieces the body can have. Tiny chunks need much more memory than their bytes.
    private var piecesLeft = 0
    /// The bytes of the response that are still in this process. Nil for a stream, which must bound itself.
    private var unsent: Int?
    /// How many more bytes the response has announced.
    private var bytesLeft: Int?
    /// A client that has all announced bytes can send its next request, which would count as pipelining until the response has ended.
    /// So the last piece leaves together with the end.
    private var lastPiece: NIOAny?
    /// The bytes of the body that have arrived before the server wants it. Nil from then on.
    private var early: Int?
    private var isReadHeld = false
    /// The input from the first charged byte on. Here it is freed with the connection; further on it would last as long as the request.
    private var backlog: [(ChannelHandlerContext) -> Void] = []

    /// Reading stops after the first number. Beyond the second, the bytes are charged like those of an unread response.
    private static let earlyBytes = (read: 4 << 10, free: 24 << 10)
    private static let piecesMin = 4_096
    private static let bytesPerPiece = 64
    /// The kernel would take megabytes for a client that does not read.
    private static let kernelBytesMax: SocketOptionValue = 128 << 10
    private static let notSentLowWater = NIOBSDSocket.Option(rawValue: 25)

    func handlerAdded(context: ChannelHandlerContext) {
        connection = Connection.of(context.channel)
        // A kernel without TCP_NOTSENT_LOWAT only buffers more.
        _ = context.channel.setOption(.tcpOption(Self.notSentLowWater), value: Self.kernelBytesMax)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !isDiscarding else { return }
        switch unwrapInboundIn(data) {
        case .head(let head):
            guard phase == .idle else { return endInput(context) }
            (phase, piecesLeft, early) = (.reading, Self.piecesMin, 0)
            isLast =
                head.headerFields.contains(.upgrade) || head.method == .connect
                || head.headerFields[.connection] == "close"
        case .body(let piece):
            piecesLeft = min(piecesLeft - 1 + piece.readableBytes / Self.bytesPerPiece, Self.piecesMin)
            guard piecesLeft > 0 else {
                endInput(context)
                return context.close(promise: nil)
            }
            early? += piece.readableBytes
            if chargedBytes > 0 { connection?.note(isBusy: true, unsent: chargedBytes) }
        case .end:
            phase = .answering
            connection?.note(isBusy: true, unsent: chargedBytes)
            if isLast { endInput(context) }
        }
        pass(context) { $0.fireChannelRead(data) }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        pass(context) { $0.fireUserInboundEventTriggered(event) }
    }

    func channelInactive(context: ChannelHandlerContext) {
        backlog = []
        context.fireChannelInactive()
    }

    private func pass(_ context: ChannelHandlerContext, _ input: @escaping (ChannelHandlerContext) -> Void) {
        if chargedBytes > 0 { backlog.append(input) } else { input(context) }
    }

    fileprivate var hasWholeRequest: Bool { phase == .answering }

    private var chargedBytes: Int { early.map { $0 > Self.earlyBytes.free ? $0 : 0 } ?? 0 }

    func read(context: ChannelHandlerContext) {
        isReadHeld = phase == .reading && !isDiscarding && early ?? 0 > Self.earlyBytes.read
        if !isReadHeld { context.read() }
    }

    fileprivate func acceptBody(_ context: ChannelHandlerContext) {
        let inputs = backlog
        (early, backlog) = (nil, [])
        if !inputs.isEmpty {
            if phase != .idle, unsent == nil { connection?.note(isBusy: true) }
            for input in inputs { input(context) }
            context.fireChannelReadComplete()
        }
        if isReadHeld { context.channel.read() }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        context.fireChannelReadComplete()
        if isDiscarding { context.read() }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        // Nonsense after a complete request must not take its response away. NIO closes a broken socket by itself.
        if !isDiscarding, phase != .answering { pass(context) { $0.fireErrorCaught(error) } }
        endInput(context)
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        switch unwrapOutboundIn(data) {
        case .head(var head):
            if phase == .reading { endInput(context) }
            // Hummingbird must see the end of the input.
            if backlog.isEmpty { early = nil } else { context.channel.acceptBody() }
            if isLast { head.headerFields[.connection] = "close" }
            bytesLeft = head.headerFields[.contentLength].flatMap { Int($0) }
            unsent = bytesLeft == nil ? nil : 0
            context.write(wrapOutboundOut(.head(head)), promise: promise)
        case .body(let piece):
            let (count, isFirst) = (piece.readableBytes, unsent ?? 0 == 0)
            unsent? += count
            bytesLeft? -= count
            if bytesLeft == 0, count > 0, promise == nil {
                lastPiece = data
                return
            }
            if isFirst { return context.write(data, promise: promise) }
            // A large file is sent in pieces. Those that have left need no memory, so they must not count against the client.
            let promise = promise ?? context.eventLoop.makePromise()
            promise.futureResult.assumeIsolated().whenSuccess { self.unsent? -= count }
            context.write(data, promise: promise)
        case .end:
            if let piece = lastPiece.take() { context.write(piece, promise: nil) }
            let promise = promise ?? context.eventLoop.makePromise()
            promise.futureResult.assumeIsolated().whenSuccess {
                (self.phase, self.unsent) = (.idle, nil)
                self.connection?.note(isBusy: false)
                guard self.isLast else { return }
                // Not in the middle of NIO's write.
                context.eventLoop.execute { [channel = context.channel] in channel.close(mode: .output, promise: nil) }
            }
            context.write(data, promise: promise)
        }
    }

    func flush(context: ChannelHandlerContext) {
        context.flush()
        if let unsent, unsent > 0 { connection?.note(isBusy: false, unsent: unsent) }
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        // If the client has closed its side, NIO would close the connection at once, and drop the rest of the response.
        guard mode == .output, let unsent, unsent > 0 else { return context.close(mode: mode, promise: promise) }
        isLast = true
        promise?.succeed()
    }

    private func endInput(_ context: ChannelHandlerContext) {
        guard !isDiscarding else { return }
        (isLast, isDiscarding) = (true, true)
        context.channel.discardInput()
        // Back pressure may have paused reading, and many clients look for the response only when they have sent everything.
        context.read()
    }
}

extension Channel {
    /// Call it before you read the body of a request, and charge its bytes. Until then only its first kilobytes arrive.
    package func acceptBody() {
        eventLoop.execute {
            // `try?`: a closed channel has no handlers.
            guard let context = try? self.pipeline.syncOperations.context(handlerType: OneRequestAtATime.self) else {
                return
            }
            (context.handler as? OneRequestAtATime)?.acceptBody(context)
        }
    }

    /// Whether the end of the current request has arrived, and the connection is still open.
    package func hasWholeRequest() async -> Bool {
        // `try?`: a closed channel has no handlers.
        let answer = try? await eventLoop.submit {
            try self.pipeline.syncOperations.handler(type: OneRequestAtATime.self).hasWholeRequest
        }.get()
        return answer == true
    }

    /// Drops all bytes that arrive from now on. The end of the input is still noticed.
    package func discardInput() {
        // It fails only if the channel is closed.
        _ = pipeline.addHandler(DiscardedInput(), position: .first)
    }
}

private final class DiscardedInput: ChannelInboundHandler, Sendable {
    typealias InboundIn = ByteBuffer

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {}
}
