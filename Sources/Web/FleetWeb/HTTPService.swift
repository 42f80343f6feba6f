import AMQPClient
import CoreMetrics
import FleetBroker
import FleetBrokerHealth
import FleetDispatcher
import FleetModel
import FleetObservability
import FleetStore
import FleetWorker
import Logging
import PostgresClient
import ServiceLifecycle

/// `gaia web`. On a graceful shutdown it accepts no new connections, ends all waits, and finishes the current requests.
/// Then it disconnects from the broker and the database.
package final class HTTPService: Service {
    private let configuration: HTTPConfiguration
    private let logger: Logger
    private let onReady: @Sendable (HTTPAddress) -> Void
    private let pool, leasePool: PostgresPool
    private let publisher: AMQPPublisher
    private let replies: ReplyQueue
    private let waits: WaitRegistry
    private let responder: Responder
    private let intake: OfferIntake
    private let live: LiveHub
    private let claims: WaitingClaims
    private let registry: RegistryAPI
    private let listener: PostgresListener
    private let publishing = LinkStatus(role: "publish", part: "web")
    private let databaseRecord = DatabaseRecord()

    /// - Parameters:
    ///   - metrics: counts the jobs of pull workers; nil for the factory of the process.
    ///   - onReady: called with the address as soon as the server listens.
    package init(
        _ configuration: HTTPConfiguration, pages: (any Pages)? = nil, memory: (any MemoryService)? = nil,
        logger: Logger,
        metrics: (any MetricsFactory)? = nil,
        onReady: @escaping @Sendable (HTTPAddress) -> Void = { _ in }
    ) {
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
        let took = Timer(
            label: "gaia_database_seconds", dimensions: [("part", "web")], factory: metrics ?? MetricsSystem.factory)
        pool = PostgresPool(
            configuration: database, logger: logger, onAnswer: { [databaseRecord] in databaseRecord.note($0, $1, took) }
        )
        database.poolSize = 2
        leasePool = PostgresPool(configuration: database, logger: logger)
        listener = PostgresListener(
            configuration: database, channels: [FleetStore.offerChannel, FleetStore.gatewayChannel], logger: logger)
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.connectionName = "\(configuration.name) http publishing"
        publisher = AMQPPublisher(
            configuration: amqp, publishTimeout: configuration.backendTimeout, logger: logger,
            onEvent: { [publishing] in publishing.note($0) })
        amqp.connectionName = "\(configuration.name) http waiting"
        let waits = WaitRegistry(limit: configuration.waitsMax)
        self.waits = waits
        replies = ReplyQueue(
            amqp, prefix: FleetBroker.waitPrefix, logger: logger, onEvent: { waits.noteLink($0) })
        live = LiveHub(configuration, publisher: publisher, logger: logger)
        let store = FleetStore(pool: pool)
        intake = OfferIntake(configuration, store: store, metrics: metrics, logger: logger)
        claims = WaitingClaims(
            store: store, affinityWait: configuration.pull.affinityWait, limit: configuration.waitsMax, logger: logger)
        registry = RegistryAPI(store: store, configuration: configuration)
        responder = Responder(
            api: JobAPI(
                store: store,
                enqueuer: Enqueuer(
                    store: store, publisher: publisher, payloadBytesMax: configuration.payloadBytesMax,
                    patience: configuration.backendTimeout),
                waits: waits, live: live,
                pull: PullAPI(
                    store: store, leases: FleetStore(pool: leasePool), claims: claims, intake: intake,
                    configuration: configuration),
                replyQueue: replies.name, registry: registry, memory: memory,
                description: Array(EmbeddedText.openapi_json.utf8),
                logger: logger),
            configuration: configuration,
            pages: pages, budget: BodyBudget(bytes: configuration.bodyBytesMax * HTTPConfiguration.bodyBudgetFactor),
            logger: logger)
    }

    package var store: FleetStore { FleetStore(pool: pool) }

    private enum Part { case served, other }

    /// - Throws: ``HTTPListenError``, or a permanent error of the broker or the database.
    package func run() async throws {
        try await withThrowingTaskGroup(of: Part.self) { group in
            func add(_ body: @escaping @Sendable () async throws -> Void) {
                group.addTask {
                    try await body()
                    return .other
                }
            }
            add { try await self.pool.run() }
            do {
                if configuration.awaitsServers { try await awaitServers() }
            } catch {
                await pool.close()
                throw error
            }
            add { try await self.publisher.run() }
            add { try await self.leasePool.run() }
            add { try await self.listener.run() }
            add {
                for await notification in self.listener.notifications {
                    switch notification {
                    case .message(FleetStore.gatewayChannel, _): self.registry.changed.notify()
                    case .message: self.claims.wakeUp.notify()
                    case .reconnected, .lagged:
                        for signal in [self.registry.changed, self.claims.wakeUp] { signal.notify() }
                    }
                }
            }
            add { try await self.replies.consumer.run() }
            add {
                for await batch in self.replies.consumer.deliveries {
                    for delivery in batch { self.waits.arrived(delivery) }
                    self.replies.consumer.acknowledge(batch.map(\.tag))
                }
            }
            group.addTask {
                async let _ = self.claims.run()
                async let _ = self.live.run()
                async let _ = self.registry.run()
                async let intake: Void = self.intake.run()
                try await self.serve()
                await self.live.settle()
                self.intake.stop()
                await intake
                return .served
            }
            while let part = try await group.next(), part != .served {}
            await replies.consumer.close()
            await publisher.close()
            await listener.close()
            await leasePool.close()
            await pool.close()
            try await group.waitForAll()
        }
    }

    private func awaitServers() async throws {
        let limit = configuration.startWait
        try await store.awaitReady(configuration.database, limit: limit, logger: logger)
        try await store.remember([SessionTask.definition])
        let topology = FleetBroker.topology(subsystems: [SessionTask.type.subsystem], live: true)
        try await FleetBroker.awaitReady(configuration.amqp, topology, limit: limit, logger: logger)
    }

    private func serve() async throws {
        // Connect to the broker first, so that the first requests can wait for jobs. If the broker is unreachable, start without
        // it.
        if await !waits.awaitLink(within: configuration.backendTimeout) {
            logger.warning(
                "http: requests with 'wait' are refused until the broker is reachable")
        }
        try await Listener(
            address: configuration.address, connectionsMax: configuration.connectionsMax,
            idleTimeout: configuration.idleTimeout, name: "http", logger: logger,
            upgrade: { [live] in WebSocketChannel(http: $0, hub: live) }
        ).serve(responder, onReady: onReady) {
            self.waits.endAll()
            self.claims.close()
            self.registry.close()
            self.live.close()
        }
    }

    // MARK: Health and metrics

    /// The process is ready without the broker: pull workers must still reach it to renew their leases and complete their jobs.
    package var health: [HealthCheck] {
        [
            HealthCheck("database", isNeeded: true) { await self.databaseRecord.health(self.pool) },
            HealthCheck("broker", isNeeded: false) {
                var health = ComponentHealth(.pass)
                self.publishing.describe(in: &health)
                return health
            },
            HealthCheck("live", isNeeded: false) { self.live.health },
            HealthCheck("intake", isNeeded: false) {
                await self.intake.worker?.intakeHealth()
                    ?? ComponentHealth(.fail, "new jobs do not reach pull workers; see the log")
            },
        ]
    }

    /// For `MetricsRegistry.collect(_:)`.
    package func metrics() -> [MetricSample] {
        let waiting = MetricSample(
            "gaia_web_waiting_claims", .gauge, help: "Claims of pull workers that wait for a job.", [],
            value: Double(claims.count))
        return [waiting] + live.samples + publishing.samples() + publisher.samples(part: "web")
            + databaseRecord.samples(pool, part: "web")
    }
}
