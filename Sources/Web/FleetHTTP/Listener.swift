import Glibc
import Hummingbird
import HummingbirdCore
import Logging
import NIOCore
import ServiceLifecycle
import Synchronization

/// An HTTP server on one address, with limits.
struct Listener {
    let address: HTTPAddress
    /// The maximum number of open connections. More clients have to wait.
    let connectionsMax: Int
    /// How long a connection can be idle between requests, and how long the head of a request can take to arrive.
    let idleTimeout: Duration
    /// The name of the service, for the log.
    let name: String
    let logger: Logger
    /// Gets the WebSockets; nil if there are none.
    var hub: LiveHub?

    /// Runs until a graceful shutdown.
    ///
    /// - Parameters:
    ///   - onReady: called with the address as soon as the server listens.
    ///   - onShutdown: called when a graceful shutdown begins.
    /// - Throws: ``HTTPListenError`` if it could not listen on the address.
    func serve<Responder: HTTPResponder>(
        _ responder: Responder, onReady: @escaping @Sendable (HTTPAddress) -> Void,
        onShutdown: @escaping @Sendable () -> Void = {}
    ) async throws where Responder.Context: InitializableFromSource<ApplicationRequestContextSource> {
        // Hummingbird logs a line at the start and for each broken connection. Hide them.
        var quiet = logger
        quiet.logLevel = max(logger.logLevel, .error)
        let limits = HTTPConfiguration.self
        let isListening = Flag()
        let http = HTTP1Channel.Configuration(
            additionalChannelHandlers: [IgnoredUpgrade()],
            idleTimeout: .seconds(idleTimeout.components.seconds),
            httpDecoderConfiguration: .init(
                maxHeaderFieldSize: limits.headerBytesMax, maxHeaderListSize: limits.headerBytesMax,
                maxHeaderFieldCount: limits.headersMax))
        let application = Application(
            responder: responder,
            server: HTTPServerBuilder { responder in
                let channel = HTTP1Channel(responder: responder, configuration: http)
                guard let hub else { return channel }
                return WebSocketChannel(http: channel, hub: hub)
            },
            configuration: ApplicationConfiguration(
                address: .hostname(address.host, port: address.port), backlog: limits.backlog,
                availableConnectionsDelegate: .maximum(connectionsMax, logger: quiet)),
            onServerRunning: { channel in
                // The configured port can be 0. The channel knows the real one.
                let bound = HTTPAddress(host: address.host, port: channel.localAddress?.port ?? address.port)
                isListening.raise()
                logger.info("\(name) listens on \(bound)")
                onReady(bound)
            }, logger: quiet)
        do {
            try await withGracefulShutdownHandler {
                try await application.run()
            } onGracefulShutdown: {
                onShutdown()
            }
        } catch  where !isListening.isRaised && !(error is CancellationError) {
            let isTaken = (error as? IOError)?.errnoCode == EADDRINUSE
            throw HTTPListenError(address: address, isTaken: isTaken, reason: "\(error)")
        }
    }

    /// Whether the server listens.
    private final class Flag: Sendable {
        private let state = Mutex(false)
        var isRaised: Bool { state.withLock { $0 } }
        func raise() { state.withLock { $0 = true } }
    }
}
