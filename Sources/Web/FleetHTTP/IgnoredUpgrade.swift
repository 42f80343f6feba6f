import HTTPTypes
import NIOCore
import NIOHTTPTypes

/// Makes a request that asks for another protocol, such as `Upgrade: h2c`, the last of its connection. NIO parses nothing after
/// it, but keeps all further bytes in memory.
final class IgnoredUpgrade: ChannelDuplexHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPRequestPart
    typealias InboundOut = HTTPRequestPart
    typealias OutboundIn = HTTPResponsePart
    typealias OutboundOut = HTTPResponsePart

    private var isLast = false

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch unwrapInboundIn(data) {
        case .head(var head) where head.headerFields.contains(.upgrade) || head.method == .connect:
            isLast = true
            head.headerFields[.connection] = "close"
            return context.fireChannelRead(wrapInboundOut(.head(head)))
        case .end where isLast: context.channel.discardInput()
        default: break
        }
        context.fireChannelRead(data)
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard isLast, case .head(var head) = unwrapOutboundIn(data) else {
            return context.write(data, promise: promise)
        }
        head.headerFields[.connection] = "close"
        context.write(wrapOutboundOut(.head(head)), promise: promise)
    }
}

extension Channel {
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
