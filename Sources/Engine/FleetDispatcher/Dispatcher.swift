import AMQPClient
import CoreMetrics
import FleetBroker
import FleetBrokerHealth
import FleetDuties
import FleetModel
import FleetStore
import Logging
import PostgresClient
import ServiceLifecycle

/// A dispatcher: takes enqueue requests and competes for leadership until it is stopped.
package final class Dispatcher: Service {
    let configuration: DispatcherConfiguration
    private let logger: Logger
    let pool: PostgresPool
    package let store: FleetStore
    /// For enqueue requests and unroutable jobs. These can wait for an application's open transaction, and the duties must not.
    private let requestPool: PostgresPool
    let publisher: AMQPPublisher
    private let consumer: AMQPConsumer
    let publishing = LinkStatus(role: "publish", part: "dispatcher")
    let consuming = LinkStatus(role: "consume", part: "dispatcher")
    let consumerCheck: ConsumerCheck
    let databaseRecord: DatabaseRecord
    let leadership: LeadershipRecord
    /// Counts the jobs of enqueue requests.
    private let requestedJobs: [EnqueueResult.Status: Counter]
    private let onReady: @Sendable () -> Void

    /// The most enqueue requests that are served at once. Each can have thousands of jobs in memory.
    static let requestPrefetch: UInt16 = 4

    /// - Parameters:
    ///   - metrics: counts its rounds and requests; nil for the factory of the process.
    ///   - onReady: called once, when it is ready.
    package init(
        _ configuration: DispatcherConfiguration, logger: Logger, metrics: (any MetricsFactory)? = nil,
        onReady: @escaping @Sendable () -> Void = {}
    ) {
        let metrics = metrics ?? MetricsSystem.factory
        leadership = LeadershipRecord(metrics)
        requestedJobs = EnqueueResult.Status.allCases.reduce(into: [:]) {
            $0[$1] = Counter(label: "gaia_enqueue_jobs_total", dimensions: [("status", $1.rawValue)], factory: metrics)
        }
        self.configuration = configuration
        self.logger = logger
        self.onReady = onReady
        databaseRecord = DatabaseRecord(part: "dispatcher", metrics: metrics)
        var pooled = FleetStore.keyed(configuration.database)
        pooled.retriesFirstLogin = true
        pool = PostgresPool(configuration: pooled, logger: logger, onAnswer: databaseRecord.note)
        store = FleetStore(pool: pool)
        let topology = FleetBroker.topology(subsystems: configuration.subsystems)
        var watched = configuration.watchedAMQP
        watched.connectionName = "\(configuration.name) publishing"
        publisher = AMQPPublisher(
            configuration: watched, topology: topology, logger: logger,
            onEvent: { [publishing, store] event in
                publishing.note(event)
                store.noteVanishedParts(in: event, logger: logger)
            }
        )
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.connectionName = "\(configuration.name) consuming"
        consumer = AMQPConsumer(
            configuration: amqp,
            subscriptions: [
                AMQPSubscription(
                    queue: FleetBroker.enqueueQueue, prefetch: Self.requestPrefetch, consumerTag: configuration.name,
                    arguments: FleetBroker.ownConsumer)
            ],
            topology: topology, logger: logger,
            onEvent: { [consuming, store] event in
                consuming.note(event)
                store.noteVanishedParts(in: event, logger: logger)
            })
        consumerCheck = ConsumerCheck(amqp)
        var requesting = pooled
        requesting.poolSize = max(1, requesting.poolSize / 2)
        requestPool = PostgresPool(
            configuration: requesting, logger: logger, sharing: pool, onAnswer: databaseRecord.note)
    }

    package func run() async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await self.pool.run() }
            var isReady = false
            do {
                try await cancelWhenGracefulShutdown { [self] in
                    try await store.awaitReady(
                        configuration.database, schemas: configuration.schemas, limit: configuration.startWait,
                        logger: logger)
                    try await store.join(configuration.shared, as: configuration.name, logger: logger)
                    try await store.retryingLocks(for: configuration.startWait) {
                        try await store.remember(subsystems: configuration.subsystems)
                    }
                    try await FleetBroker.awaitReady(
                        configuration.amqp, FleetBroker.topology(subsystems: configuration.subsystems),
                        limit: configuration.startWait, logger: logger, noteVanished: store.note(vanished:))
                }
                try await declareRemembered()
                isReady = true
                try await serve()
            } catch {
                await pool.close()
                group.cancelAll()
                if !isReady, Task.isShuttingDownGracefully {
                    return logger.notice("stopped before it was ready: \(error)")
                }
                throw error
            }
            await pool.close()
            try await group.waitForAll()
        }
    }

    /// Declares the queues of subsystems that other services run, since their jobs may arrive before their workers start. If this
    /// dispatcher cannot declare one, the others still work.
    private func declareRemembered() async throws {
        let subsystems = try await store.knownTypes().subsystems.subtracting(configuration.subsystems).sorted()
        if subsystems.isEmpty { return }
        do {
            try await FleetBroker.provide(
                FleetBroker.topology(subsystems: subsystems), configuration.amqp, logger: logger)
        } catch {
            logger.warning(
                "the queues of \(subsystems.joined(separator: ", ")) could not be declared; run gaia topology apply: \(error)"
            )
        }
    }

    private func serve() async throws {
        let requestStore = FleetStore(pool: requestPool)
        let requests = EnqueueService(
            store: requestStore, publisher: publisher, consumer: consumer, configuration: configuration,
            counters: requestedJobs, logger: logger)
        let unroutable = UnroutableService(
            store: requestStore, publisher: publisher, configuration: configuration, logger: logger)
        let (eventsDue, wakesDue, resultsDue) = (AsyncSignal(), AsyncSignal(), AsyncSignal())
        let record = self.leadership
        let context = DutyContext(
            store: store, publisher: publisher, record: record, logger: logger, configuration: configuration)
        let (poll, jobsDue, refusing) = (configuration.poll, context.jobsDue, RefusingQueues())
        let duties = [
            Duty("stage", wakeUp: jobsDue) { try await context.stageJobs(term: $0, refusing: refusing) },
            Duty("compare", QueueComparison(context, link: publishing).round),
            Duty("rescue", RescueDuty(context).round),
            Duty("wake", wakeUp: wakesDue, WakeDuty(store: store, poll: poll).round),
            Duty("outbox", wakeUp: eventsDue, context.publishOutbox),
            Duty("results", wakeUp: resultsDue, context.publishResults),
            Duty("repeat", context.repeatResults),
            Duty("cancel", context.cancelJobs),
        ]
        var database = configuration.database
        database.applicationName = "gaia leadership"
        let leadership = Leadership(
            store: store, name: configuration.name, payloadBytesMax: configuration.payloadBytesMax, logger: logger,
            duties: try duties + configuration.capabilities.duties(context) + configuration.duties(context),
            record: record, connection: PostgresDedicated(configuration: database, logger: logger),
            hasBroker: { [publisher] in publisher.isConnected })
        @Sendable func followNotifications() async {
            for await notification in leadership.connection.notifications {
                switch notification {
                case .message(let channel, let payload):
                    let signals =
                        switch channel {
                        case FleetStore.outboxChannel: [eventsDue]
                        case FleetStore.wakeChannel: [wakesDue]
                        default: [jobsDue, resultsDue]
                        }
                    for signal in signals { signal.notify(repeating: payload == FleetStore.morePayload) }
                case .reconnected, .lagged:
                    for signal in [jobsDue, eventsDue, resultsDue, wakesDue] { signal.notify() }
                }
            }
        }
        var services: [@Sendable () async throws -> Void] = [
            publisher.run, consumer.run, leadership.run, requests.run, requests.followTypes, unroutable.run,
            followNotifications, { [self] in await store.follow(configuration.shared) },
        ]
        services += configuration.capabilities.services(context)
        try await runTogether(services) { [self] in
            logger.info("dispatcher \(configuration.name) serves")
            onReady()
            // Returns at a graceful shutdown, or when it is cancelled because a connection has failed for good.
            try? await gracefulShutdown()
            await consumer.stopConsuming()
            await requests.finished()
            await consumer.close()
            await publisher.close()
            await requestPool.close()
        }
    }
}
