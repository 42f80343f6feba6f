import AMQPClient
import CoreMetrics
import FleetBroker
import FleetBrokerHealth
import FleetCoordination
import FleetModel
import FleetObservability
import FleetStore
import Logging
import PostgresClient
import ServiceLifecycle
import Synchronization
import SystemThreads
import Tracing

/// A worker: runs jobs with the given handlers until it is stopped, then drains.
///
/// ```swift
/// let worker = try Worker(settings, definitions: [greet], logger: logger)
/// try await ServiceGroup(services: [worker], gracefulShutdownSignals: [.sigterm, .sigint], logger: logger).run()
/// ```
///
/// On a graceful shutdown it stops consuming and lets jobs run until `worker.drain_ms` is over. Then it cancels the others
/// and returns them to the broker, which uses no attempt. It writes all outcomes, releases its lease and returns. Even if
/// database or broker are unreachable, this takes at most ten seconds longer than the drain time. If a handler has not
/// stopped by then, its job counts as lost with the worker.
///
/// If the worker loses its lease and a handler ignores its cancellation, the process exits with status 70. Other workers may run
/// the job then, and only exiting stops the handler.
public final class Worker: Service {
    // `WorkerCore` makes the decisions. This class performs them: it has the connections to broker and database, and runs the
    // handlers.

    let configuration: WorkerConfiguration
    /// By type name, or by subsystem for one that takes all its types.
    let definitions: [String: JobDefinition]
    let subsystems: [String]
    /// The subsystems that this worker runs and closes.
    private let owned: [any Subsystem]
    /// The same, under the names of their job types' queues.
    let owners: [String: [any Subsystem]]
    let logger: Logger
    let pool: PostgresPool
    package let store: FleetStore
    let publisher: AMQPPublisher
    let consumer: QueueConsumers
    /// Runs the application's code: handlers, and the decoding of payloads.
    let handlerThreads: ElasticExecutor
    /// Renews the lease and cancels handlers, whatever other code does with its threads.
    let upkeepThreads = ElasticExecutor("worker-upkeep", width: 1, threadsMax: 16)
    let cancellationsDue = AsyncSignal()
    let decoding = DecodingWatch()
    let sharedThreads = SharedThreadsWatch()
    /// Nil for an intake: it runs no jobs, so its lease is enough.
    let liveness: LivenessLock?
    let locks: LockClient
    let limits: LimitClient
    let backlog: any WorkerBacklog
    let workflows: any WorkerWorkflows
    let senderCheck: JobContext.SenderCheck
    let markedNames: MarkedNameCheck
    let steps: any WorkerSteps
    /// Nil if none of its subsystems opens roots.
    let roots: RootWatch?
    let brokerHints = BrokerHints()
    let heldUpJobs = Mutex(HeldUpJobs())

    struct State {
        /// Nil until the worker is registered.
        var core: WorkerCore?
        var end: WorkerCore.End?
        /// When the core last returned messages to the broker.
        var returnedAt: ContinuousClock.Instant?
    }
    let state = Mutex(State())
    /// Finishes when the core has ended.
    let coreEnded = AsyncStream<Never>.makeStream()
    /// Handlers that have ended and are about to be reported to the core.
    let endedHandlers = Mutex<[WorkerCore.Event]>([])
    let databaseErrors = Mutex(DatabaseErrors())

    /// What this worker has done since it started.
    package let counters = WorkerCounters()
    let jobMetrics: JobMetrics
    let rateMeter = Mutex(RateMeter())
    let history: HistoryRecorder
    let tracing: WorkerTracing?
    let retryLines = Mutex(LogRateLimiter())
    let logFailureLines = Mutex(LogRateLimiter())
    let refusalLines = Mutex(LogRateLimiter())
    let parkingLines = Mutex(LogRateLimiter())
    /// When a picked job of each type was first and last parked.
    let parkingTimes = Mutex<[String: (first: ContinuousClock.Instant, last: ContinuousClock.Instant)]>([:])
    /// For each subsystem, the last picked job that no live worker can decode.
    let undecodableJobs = Mutex<[String: (notice: SubsystemNotice, at: ContinuousClock.Instant)]>([:])
    let publishing = LinkStatus(role: "publish", part: "worker")
    let consumerCheck: ConsumerCheck
    let databaseRecord: DatabaseRecord
    /// When the broker last confirmed a message.
    let lastConfirmed = Mutex<ContinuousClock.Instant?>(nil)
    /// How often this worker may have lost events, and how many of these losses the ledger knows.
    let eventLosses = Mutex((seen: 0, noted: 0))
    private let onReady: @Sendable () -> Void

    /// How long each connection can take to close.
    private static let closeLimit: Duration = .seconds(2)
    /// The most handlers that can compute or block at the same time.
    private static let handlerThreadsMax = 512

    /// - Parameters:
    ///   - owned: more handlers, with resources. The worker closes them in this order when it ends.
    ///   - metrics: counts the worker's jobs; nil for the factory of the process.
    ///   - tracer: traces the worker's jobs; nil for the tracer of the process.
    ///   - onReady: called once, when the first deliveries can arrive.
    package init(
        _ configuration: WorkerConfiguration, definitions: [JobDefinition] = [], subsystems owned: [any Subsystem] = [],
        logger: Logger,
        metrics: (any MetricsFactory)? = nil, tracer: (any Tracer)? = nil,
        onReady: @escaping @Sendable () -> Void = {}
    ) {
        var (configuration, owners) = (configuration, [String: [any Subsystem]]())
        let unserved = configuration.unserved
        for owner in owned {
            for name in Set(owner.definitions.map(\.type.subsystem)) where unserved[name] == nil {
                owners[name, default: []].append(owner)
                guard let limit = owner.slotLimit else { continue }
                configuration.slotLimits[name] = max(1, min(limit, configuration.slotLimits[name] ?? limit))
            }
        }
        self.owners = owners
        let definitions = (owned.flatMap(\.definitions) + definitions).filter { unserved[$0.type.subsystem] == nil }
        self.owned = owned
        let metrics = metrics ?? MetricsSystem.factory
        jobMetrics = JobMetrics(metrics, types: definitions.map(\.type))
        tracing = WorkerTracing(tracer ?? InstrumentationSystem.tracer)
        var byName: [String: JobDefinition] = [:]
        for definition in definitions {
            let takesAll = configuration.intake?.openSubsystems.contains(definition.type.subsystem) == true
            let previous = byName.updateValue(
                definition, forKey: takesAll ? definition.type.subsystem : definition.type.name)
            precondition(previous == nil, "two handlers for \(definition.type)")
        }
        self.configuration = configuration
        self.definitions = byName
        self.logger = logger
        self.onReady = onReady
        subsystems = Set(definitions.map(\.type.subsystem)).sorted()
        handlerThreads = ElasticExecutor("handler", threadsMax: Self.handlerThreadsMax)
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.closeTimeout = Self.closeLimit
        amqp.connectionName = "\(configuration.name) publishing"
        // Only the consumer declares job queues, because it notices if one was lost.
        publisher = AMQPPublisher(
            configuration: amqp, topology: FleetBroker.topology(subsystems: []),
            publishTimeout: FleetBroker.confirmWait, logger: logger,
            onEvent: { [publishing, brokerHints] event in
                publishing.note(event)
                if case .declaredAgain(let parts) = event { brokerHints.note(vanished: parts) }
            })
        amqp.connectionName = "\(configuration.name) consuming"
        consumer = QueueConsumers(
            subsystems, amqp, tag: configuration.name,
            prefetch: { configuration.prefetch(of: $0, slots: configuration.slotCount(of: $0)) }, logger: logger,
            hints: brokerHints)
        consumerCheck = ConsumerCheck(amqp)
        var database = configuration.database
        database.retriesFirstLogin = true
        database.closeTimeout = Self.closeLimit
        // Give up early: while a request waits for a connection, so do its messages, which other workers could run.
        database.acquireTimeout = min(database.acquireTimeout, configuration.lease / Lease.renewals)
        // One job whose row is locked must not block the others of its batch.
        database.lockTimeout = min(database.lockTimeout, .seconds(1))
        var pooled = FleetStore.keyed(database)
        // Handlers use this pool too. If the database hangs, they must still end before the lease does.
        pooled.waitsAfterCancellation = false
        databaseRecord = DatabaseRecord(part: "worker", metrics: metrics)
        pool = PostgresPool(
            configuration: pooled, logger: logger, sharing: configuration.intake?.pool, onAnswer: databaseRecord.note)
        store = FleetStore(pool: pool)
        history = HistoryRecorder(store: store, logger: logger)
        liveness =
            configuration.mode == .push
            ? LivenessLock(store: store, database: database, lease: configuration.lease, logger: logger) : nil
        locks = LockClient(store: store, logger: logger)
        backlog = configuration.capabilities.backlog(store)
        workflows = configuration.capabilities.workflows(store)
        senderCheck = { [store] in try await store.senderRefusal(of: $0, kind: $1, name: $2) }
        markedNames = MarkedNameCheck(definitions, store: store)
        steps = configuration.capabilities.steps(store, configuration.shared)
        limits = LimitClient(store: store, worker: configuration.name, logger: logger)
        roots = owned.compactMap { ($0 as? any RootOwner)?.workerRoots as? any ComparedSettings }.first.map { [store] in
            RootWatch($0, definitions: definitions, store: store, logger: logger)
        }
    }

    // MARK: Starting and stopping

    /// Runs jobs until a graceful shutdown or until the task is cancelled, and then drains. Call it once.
    ///
    /// - Throws: if the broker or the database is not ready within `start.wait_ms`, or rejects the login; if a declared schedule is
    ///   not valid.
    public func run() async throws {
        try await owned.running { try await work() }
    }

    private func work() async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await self.pool.run() }
            do {
                try await cancelWhenGracefulShutdown { [self] in
                    try await store.awaitReady(
                        configuration.database, schemas: configuration.schemas, limit: configuration.startWait,
                        logger: logger)
                    // An intake is part of a process that has joined already.
                    if configuration.mode == .push {
                        try await store.join(configuration.shared, as: configuration.name, logger: logger)
                    }
                    try await FleetBroker.awaitReady(
                        configuration.amqp, FleetBroker.topology(subsystems: subsystems),
                        limit: configuration.startWait, logger: logger, noteVanished: store.note(vanished:))
                }
                try await retryingLocks { try await checkTypes(reportedDefinitions) }
                try await limits.prepare()
                let worker = try await register()
                try await retryingLocks { _ = try await roots?.compare(as: worker) }
                try await retryingLocks { try await store.remember(reportedDefinitions) }
                if configuration.mode == .push {
                    try await retryingLocks { try await declareSchedules(as: worker) }
                }
                // The pauses come first, so that no paused job starts.
                feed(.paused(try await currentPauses()))
                feed(.backlogs(try await currentBacklogs()))
            } catch {
                await liveness?.close()
                await pool.close()
                group.cancelAll()
                if Task.isShuttingDownGracefully { return logger.notice("stopped before it was ready: \(error)") }
                throw error
            }
            try await serve()
            try await group.waitForAll()
        }
        if case .overrun(let count) = state.withLock(\.end) { throw HandlersOverrun(count: count) }
    }

    var registration: WorkerRegistration {
        WorkerRegistration(
            name: configuration.name, host: configuration.host, processID: configuration.processID,
            subsystems: subsystems, slots: subsystems.reduce(0) { $0 + configuration.slotCount(of: $1) },
            mode: configuration.mode, release: configuration.release, definitions: reportedDefinitions,
            unserved: configuration.unserved)
    }

    /// The definitions, without those that take all types of a subsystem.
    private var reportedDefinitions: [JobDefinition] { definitions.filter { $0 == $1.type.name }.map(\.value) }

    private func declareSchedules(as worker: Int64) async throws {
        try await configuration.capabilities.schedules(store).declareSchedules(
            of: reportedDefinitions, by: worker, payloadBytesMax: configuration.shared.payloadBytesMax, logger: logger)
    }

    private func retryingLocks<Value>(_ write: () async throws -> Value) async throws -> Value {
        try await store.retryingLocks(
            for: configuration.startWait, isStopping: { Task.isShuttingDownGracefully }, write)
    }

    /// Registers the worker and takes its liveness lock, before it claims anything.
    ///
    /// - Returns: its id.
    private func register() async throws -> Int64 {
        let (asked, owner) = try await retryingLocks {
            (ContinuousClock.now, try await store.register(registration, lease: configuration.lease, hasLock: false))
        }
        // A migration sees us only from now on. This throws if one has made the schema too new since our start.
        _ = try await store.schemaStatus(configuration.schemas)
        await liveness?.take(for: owner.worker)
        var settings = WorkerCore.Settings(
            slots: Dictionary(uniqueKeysWithValues: subsystems.map { ($0, configuration.slotCount(of: $0)) }),
            lease: configuration.lease, drain: configuration.drain)
        if configuration.mode == .push {
            settings.types = Dictionary(grouping: definitions.values.map(\.type), by: \.subsystem)
        }
        settings.fixed = Set(configuration.slotLimits.keys)
        settings.lendsSlots = configuration.lendsSlots
        settings.handOver = configuration.handOver
        settings.retryAgeMax = configuration.retryAgeMax
        let core = WorkerCore(settings, owner: owner, askedAt: asked, now: .now, seed: .random(in: 0 ... .max))
        state.withLock { $0.core = core }
        return owner.worker
    }

    private func serve() async throws {
        let clock = try WorkerClock { [self] number in
            feed(.tick)
            if number.isMultiple(of: 20) { sharedThreads.probe() }
            if number.isMultiple(of: Int(Self.cancellationsInterval / WorkerClock.interval)) {
                cancellationsDue.notify()
            }
        }
        defer { clock.stop() }
        // If a part throws, the others are cancelled, and the worker drains.
        try await runTogether([
            publisher.run, consumer.run, receive, followCancellations, reportProgress, reportLostEvents,
            keepWritingLogs,
            reportHandlersThatDoNotStop, noteLongJobs, compareWithLedger, history.run, followRoots,
            { await withTaskExecutorPreference(self.upkeepThreads) { await self.followControlMessages() } },
            { await self.roots?.keepSweeping() },
            { await self.liveness?.keep() },
            { await self.locks.run { self.feed(.fenced($0)) } },
            { await self.limits.run(owner: { self.owner }) { self.feed(.fenced($0)) } },
            {
                // Returns at a graceful shutdown, or when it is cancelled because a connection has failed for good.
                try? await gracefulShutdown()
                self.stop(immediately: Task.isCancelled)
            },
        ]) { [self] in
            let types = definitions.keys.sorted().joined(separator: ", ")
            logger.info("\(configuration.mode == .intake ? "intake" : "worker") \(configuration.name) serves \(types)")
            onReady()
            // A separate task, because a cancelled worker drains too.
            await Task { for await _ in coreEnded.stream {} }.value
            await close()
        }
    }

    private func stop(immediately: Bool) {
        let count = state.withLock { $0.core?.running.active ?? 0 }
        logger.info("draining: waiting for \(count) running jobs, at most \(immediately ? .zero : configuration.drain)")
        feed(.stop(immediately: immediately))
    }

    /// Closes all connections at the same time. Each has its own time limit.
    private func close() async {
        locks.end()
        limits.end()
        // A drain that has timed out has no time left.
        if state.withLock(\.end) != .timedOut { await history.finish() }
        async let consumer: Void = consumer.close()
        async let publisher: Void = publisher.close()
        async let liveness: Void? = liveness?.close()
        async let pool: Void = pool.close()
        _ = await (consumer, publisher, liveness, pool)
        let end = state.withLock(\.end)
        if end == .timedOut {
            logger.error(
                "stopped before all results were written and published; their jobs are delivered to other workers again"
            )
        }
        let events: [WorkerCounters.Event] = [.succeeded, .retried, .discarded, .rejected]
        let done = events.map { "\(counters[$0]) \($0.rawValue)" }.joined(separator: ", ")
        logger.info("drained: \(done)")
    }
}

/// The lease has ended, but handlers still run, and other workers may run the same jobs. The process must exit to stop them.
package struct HandlersOverrun: Error, Sendable, CustomStringConvertible {
    package let count: Int
    package var description: String {
        "the worker has lost its lease, and \(count) handlers ignore their cancellation; the process must exit to stop them"
    }
}
