import AMQPClient
import CoreMetrics
import FleetBroker
import FleetBrokerHealth
import FleetConfiguration
import FleetDispatcher
import FleetModel
import FleetObservability
import FleetStore
import HTTPTypes
import Hummingbird
import Logging
import NIOCore
import PostgresClient
import ServiceLifecycle

/// `gaia web`. On a graceful shutdown it accepts no new connections, ends all waits, and finishes the current requests.
/// Then it disconnects from the broker and the database.
package final class HTTPService: Service {
    private let configuration: HTTPConfiguration
    private let logger: Logger
    private let onReady: @Sendable (HTTPAddress) -> Void
    private let pool: PostgresPool
    private let publisher: AMQPPublisher
    private let context: WebContext
    private let responder: Responder
    private let listener: PostgresListener
    private let publishing = LinkStatus(role: "publish", part: "web")
    private let databaseRecord: DatabaseRecord
    package let health: [HealthCheck]

    /// - Parameters:
    ///   - metrics: nil for the factory of the process.
    ///   - parts: each creates one part, or none. Its context has the parts before it.
    ///   - onReady: called with the address as soon as the server listens.
    package init(
        _ configuration: HTTPConfiguration, settings: FleetConfiguration, logger: Logger,
        metrics: (any MetricsFactory)? = nil, parts: [(WebContext) throws -> (any WebPart)?],
        onReady: @escaping @Sendable (HTTPAddress) -> Void = { _ in }
    ) throws {
        let metrics = metrics ?? MetricsSystem.factory
        self.configuration = configuration
        self.logger = logger
        self.onReady = onReady
        var database = FleetStore.keyed(configuration.database)
        database.applicationName = "\(configuration.name) http"
        database.retriesFirstLogin = true
        database.acquireTimeout = configuration.backendTimeout
        database.statementTimeout = configuration.backendTimeout
        // A request that waits for a locked row blocks a connection that others need.
        database.lockTimeout = min(database.lockTimeout, .seconds(1))
        // One client cannot use the last connection.
        database.poolSize += 1
        databaseRecord = DatabaseRecord(part: "web", metrics: metrics)
        pool = PostgresPool(configuration: database, logger: logger, onAnswer: databaseRecord.note)
        database.poolSize = 3
        let reservedPool = PostgresPool(configuration: database, logger: logger, sharing: pool)
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.connectionName = "\(configuration.name) http publishing"
        publisher = AMQPPublisher(
            configuration: amqp, publishTimeout: configuration.backendTimeout, logger: logger,
            onEvent: { [publishing] in publishing.note($0) })
        let store = FleetStore(pool: pool)
        let reservedStore = FleetStore(pool: reservedPool)
        let authenticator = Authenticator(
            store: reservedStore, keys: JWTKeys(configuration.jwt, logger: logger), kinds: configuration.grants,
            logger: logger)
        var context = WebContext(
            configuration: configuration, settings: settings, store: store,
            reservedStore: reservedStore, authenticator: authenticator, publisher: publisher,
            enqueuer: Enqueuer(
                ledger: store, schedules: store, publisher: publisher, payloadBytesMax: configuration.payloadBytesMax,
                check: configuration.jobCheck, patience: configuration.backendTimeout),
            unfinished: UnfinishedJobs(store: store, perToken: configuration.unfinishedJobsMax, logger: logger),
            metrics: metrics, logger: logger
        )
        for make in parts { if let part = try make(context) { context.parts.append(part) } }
        self.context = context
        let channels = Set(context.parts.flatMap { $0.notifications.keys }).sorted()
        listener = PostgresListener(configuration: database, channels: channels, logger: logger)
        // The process is ready without the broker: clients must still reach it for all that needs only the database.
        health =
            [
                HealthCheck("database", isNeeded: true) { [databaseRecord, pool] in await databaseRecord.health(pool) },
                HealthCheck("broker", isNeeded: false) { [publishing] in
                    var health = ComponentHealth(.pass)
                    publishing.describe(in: &health)
                    return health
                },
            ] + context.parts.flatMap(\.health)
        let monitor = HealthMonitor()
        monitor.add(health)
        responder = Responder(
            Self.addingOwnRoutes(to: context.parts.flatMap(\.routes), configuration.grants, monitor),
            pages: context.parts.compactMap(\.pages), context)
    }

    package var store: FleetStore { context.store }

    /// The services of the parts, and then this one. Services shut down in reverse order.
    package var services: [any Service] { context.parts.flatMap(\.services) + [self] }

    /// Adds the routes that exist without any part.
    private static func addingOwnRoutes(to groups: [RouteGroup], _ kinds: GrantKinds, _ monitor: HealthMonitor)
        -> [RouteGroup]
    {
        func all(_ document: ByteBuffer) -> [RouteGroup] {
            let liveness = Route(.get, needs: .anyone, about: .liveness) { _ in
                .json(.ok, Array(#"{"status":"ok"}"#.utf8))
            }
            let health = Route(.get, needs: .anyone, about: .health) { _ in response(await monitor.report()) }
            let description = Route(.get, needs: .anyone, about: .describe) { _ in .json(.ok, document) }
            return [
                RouteGroup("/healthz", [liveness]), RouteGroup("/health", [health]),
                RouteGroup("/openapi.json", [description]),
            ] + groups
        }
        // The document also describes its own route.
        return all(ByteBuffer(string: OpenAPI(all(ByteBuffer()), kinds).text))
    }

    /// The routes of the parts.
    package var routes: [RouteGroup] { context.parts.flatMap(\.routes) }

    /// - Throws: ``HTTPListenError``, or a permanent error of the broker or the database.
    package func run() async throws {
        context.enqueuer.add(try await configuration.definitions())
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await self.pool.run() }
            do {
                if configuration.awaitsServers {
                    try await cancelWhenGracefulShutdown { try await self.awaitServers() }
                }
            } catch {
                await pool.close()
                group.cancelAll()
                if Task.isShuttingDownGracefully { return logger.notice("stopped before it was ready: \(error)") }
                throw error
            }
            group.addTask { try await self.publisher.run() }
            group.addTask { try await self.listener.run() }
            group.addTask {
                let signals = self.context.parts.flatMap { $0.notifications.map { (channel: $0, signal: $1) } }
                for await notification in self.listener.notifications {
                    for (channel, signal) in signals {
                        if case .message(let other, _) = notification, other != channel { continue }
                        signal.notify()
                    }
                }
            }
            group.addTask {
                try await self.runParts()
                await self.publisher.close()
                await self.listener.close()
                await self.pool.close()
            }
            // Unlike `waitForAll`, this throws the first error at once, which cancels the other tasks.
            for try await _ in group {}
        }
    }

    private func awaitServers() async throws {
        let limit = configuration.startWait
        try await store.awaitReady(configuration.database, schemas: configuration.schemas, limit: limit, logger: logger)
        try await store.join(configuration.shared, as: configuration.name, logger: logger)
        try await store.retryingLocks(for: limit) { try await store.remember(configuration.jobTypes) }
        try await FleetBroker.awaitReady(
            configuration.amqp, configuration.topology, limit: limit, logger: logger,
            noteVanished: store.note(vanished:))
    }

    /// Returns when the server has stopped and all parts have finished.
    private func runParts() async throws {
        let parts = context.parts.map { part -> @Sendable () async throws -> Void in
            { do { try await part.run() } catch  where Task.isCancelled {} }
        }
        let settings: @Sendable () async throws -> Void = { [self] in await store.follow(configuration.shared) }
        try await runTogether(parts + [context.authenticator.run, context.unfinished.run, settings]) { [self] in
            try await serve()
            await context.authenticator.storeUsage()
            for part in context.parts.reversed() { await part.finish() }
        }
    }

    private func serve() async throws {
        let parts = context.parts
        for part in parts { await part.awaitStart() }
        try await Listener(
            address: configuration.address, connectionsMax: configuration.connectionsMax,
            idleTimeout: configuration.idleTimeout, name: "http", logger: logger,
            upgrade: parts.compactMap(\.upgrade).first
        ).serve(responder, onReady: onReady) {
            for part in parts { part.beginShutdown() }
        }
    }

    // MARK: Health and metrics

    /// Anybody can read it, so it gives no reasons: they can name servers. The admin listener has them.
    private static func response(_ report: HealthReport) -> Response {
        let document = JSONWriter.object { json in
            json.member("status", report.status.rawValue)
            json.beginObject("parts")
            for part in report.parts {
                json.member(named: part.name, json: #"{"status":"\#(part.health.status.rawValue)"}"#)
            }
            json.endObject()
        }
        return .json(report.status < .fail ? .ok : .serviceUnavailable, document.bytes)
    }

    /// For `MetricsRegistry.collect(_:)`.
    package func metrics() -> [MetricSample] {
        context.parts.flatMap(\.samples) + publishing.samples() + publisher.samples(part: "web")
            + databaseRecord.samples(pool) + responder.samples
    }
}
