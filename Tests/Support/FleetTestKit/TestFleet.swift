import AMQPClient
import FleetBroker
import FleetDispatcher
import FleetModel
import FleetStack
import FleetStore
import FleetWorker
import Logging
import PostgresClient
import ServiceLifecycle
import Synchronization
import TestSupport
import Testing

/// Workers and dispatchers in this process, with their own virtual host and database.
package final class TestFleet: Sendable {
    package let place: Isolated
    package let mailbox: Mailbox
    package let store: FleetStore
    private let publisher: AMQPPublisher
    private let members = Mutex<[FleetMember]>([])

    private init(place: Isolated, pool: PostgresPool, durable: Bool) {
        self.place = place
        mailbox = Mailbox(place.amqp, durable: durable)
        store = FleetStore(pool: pool)
        // Some tests send messages that are too large for the default limits of a client.
        var amqp = place.amqp
        amqp.maxBodyBytes *= 4
        publisher = AMQPPublisher(configuration: amqp, publishTimeout: testTimeout, logger: testLogger)
    }

    /// Starts a fleet, runs `body`, and drains it.
    ///
    /// - Parameters:
    ///   - workers: how many workers run `definitions` from the start; each is ready when `body` begins.
    ///   - configure: changes the workers' configuration.
    package static func use<Value: Sendable>(
        workers: Int = 1, dispatchers: Int = 0, definitions: [JobDefinition] = [],
        configure: @escaping @Sendable (inout WorkerConfiguration) -> Void = { _ in },
        isolation: isolated (any Actor)? = #isolation, _ body: (TestFleet) async throws -> Value
    ) async throws -> Value {
        try await Isolated.use { place in
            try await use(
                place, workers: workers, dispatchers: dispatchers, definitions: definitions, configure: configure, body)
        }
    }

    /// The same with an existing virtual host and database.
    ///
    /// - Parameter durable: whether the mailbox's queues survive a restart of the broker.
    package static func use<Value: Sendable>(
        _ place: Isolated, durable: Bool = false, workers: Int = 1, dispatchers: Int = 0,
        definitions: [JobDefinition] = [],
        configure: @escaping @Sendable (inout WorkerConfiguration) -> Void = { _ in },
        isolation: isolated (any Actor)? = #isolation, _ body: (TestFleet) async throws -> Value
    ) async throws -> Value {
        try await place.withPool { pool in
            let fleet = TestFleet(place: place, pool: pool, durable: durable)
            let links = Task {
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await fleet.mailbox.run() }
                    group.addTask { try await fleet.publisher.run() }
                    try await group.waitForAll()
                }
            }
            let result: Result<Value, any Error>
            do {
                try await fleet.mailbox.awaitReady()
                for _ in 0..<dispatchers { try await fleet.addDispatcher() }
                for _ in 0..<workers { try await fleet.addWorker(definitions, configure: configure) }
                result = .success(try await body(fleet))
            } catch {
                result = .failure(error)
            }
            var failures: [any Error] = []
            for member in fleet.members.withLock({ $0 }) {
                do { try await member.stop() } catch { failures.append(error) }
            }
            await fleet.publisher.close()
            await fleet.mailbox.close()
            try await links.value
            let value = try result.get()
            if let first = failures.first { throw first }
            return value
        }
    }

    // MARK: Members

    /// Starts a worker with these definitions. It is ready when this returns.
    @discardableResult
    package func addWorker(
        _ definitions: [JobDefinition], subsystems: [any Subsystem] = [],
        configure: @Sendable (inout WorkerConfiguration) -> Void = { _ in }
    ) async throws -> FleetMember {
        let number = members.withLock { $0.count + 1 }
        var configuration = WorkerConfiguration(
            amqp: place.amqp, database: place.database, name: "worker-\(number)", host: "test")
        configuration.slotsDefault = 20
        configuration.drain = .seconds(10)
        configuration.exitsOnOverrun = false
        configuration.startWait = testTimeout
        configure(&configuration)
        let ready = Gate()
        let worker = Worker(configuration, definitions: definitions, subsystems: subsystems, logger: testLogger) {
            ready.open()
        }
        return try await add(worker, name: configuration.name, counters: worker.counters, ready)
    }

    /// Starts a dispatcher with short intervals. It is ready when this returns, but may not lead yet.
    @discardableResult
    package func addDispatcher(
        subsystems: [String] = [Work.type.subsystem],
        configure: @Sendable (inout DispatcherConfiguration) -> Void = { _ in }
    ) async throws -> FleetMember {
        let number = members.withLock { $0.count + 1 }
        var configuration = DispatcherConfiguration(
            amqp: place.amqp, database: place.database, name: "dispatcher-\(number)", subsystems: subsystems)
        configuration.duties = { [added = Needs.current.duties] in try OperatorDuties.all($0) + added($0) }
        // Five duties query the ledger at this interval. A shorter one would cost more processor time than most tests themselves.
        configuration.poll = .milliseconds(100)
        // A worker whose liveness connection breaks must take its lock again in this time.
        configuration.grace = .seconds(5)
        configuration.startWait = testTimeout
        configure(&configuration)
        let ready = Gate()
        let dispatcher = Dispatcher(configuration, logger: testLogger) { ready.open() }
        return try await add(dispatcher, name: configuration.name, counters: nil, ready)
    }

    private func add(
        _ service: some Service, name: String, counters: WorkerCounters?, _ ready: Gate
    ) async throws -> FleetMember {
        let member = FleetMember(service, name: name, counters: counters)
        members.withLock { $0.append(member) }
        try await member.awaitReady(ready)
        return member
    }

    /// Stops all workers and dispatchers, and waits until they have ended.
    package func stopMembers() async throws {
        for member in members.withLock({ $0 }) { try await member.stop() }
    }

    /// Stops the worker that was started first, and waits until it has ended.
    package func stopFirstWorker() async throws {
        try await members.withLock { $0.first { $0.name.hasPrefix("worker") } }?.stop()
    }

    /// Settings for ``stall(_:named:)``. The broker closes a silent connection after two heartbeats and delivers its messages again.
    package var settingsOfWorkerToStall: [String: String] {
        ProgramGroup.endlessLease.merging(["GAIA_AMQP_URL": "\(place.amqpURL)?heartbeat=2"]) { $1 }
    }

    /// Pauses a worker process and shortens its lease in the ledger. A lease that is short from the start could end before the pause.
    package func stall(_ worker: ChildProcess, named name: String) async throws {
        guard try await worker.pause() else { throw WaitTimeout("\(name) has ended: \(worker.capturedOutput)") }
        try await store.pool.script(
            "select fixture.shorten_lease('2 seconds', array['\(name)'])")
    }

    // MARK: Producing

    /// Publishes jobs with the Swift client library. Each must be confirmed.
    package func enqueue(_ jobs: [Job]) async throws {
        try await publish(jobs.map { $0.message(publishedAt: WallClock.milliseconds) })
    }

    /// Publishes one ``Work`` job with a reply queue.
    package func enqueue(_ work: Work, key: String, correlationID: String? = nil) async throws {
        try await enqueue([Job(work, key: key, replyTo: mailbox.replyQueue, correlationID: correlationID)])
    }

    /// Publishes jobs repeatedly until each is confirmed. For tests in which the broker is temporarily unavailable.
    package func enqueuePatiently(_ jobs: [Job]) async throws {
        var open = jobs
        try await eventually("every job to be confirmed") {
            let outcomes = await self.publisher.publish(open.map { $0.message() })
            open = zip(open, outcomes).filter { $1 != .confirmed }.map(\.0)
            return open.isEmpty
        }
    }

    /// Publishes messages. Each must be confirmed.
    package func publish(_ messages: [AMQPMessage]) async throws {
        for outcome in await publisher.publish(messages) where outcome != .confirmed {
            throw WaitTimeout("a message of the test was not confirmed: \(outcome)")
        }
    }

    // MARK: Inspecting

    /// The ledger's row of a job.
    package func job(_ key: String) async throws -> JobRecord? { try await store.job(key, subsystem: nil).first }

    /// Stops all workers and dispatchers, and returns the number of messages in the queue, including those that were not settled.
    /// The leader's markers do not count. If there are other messages, the test fails and shows them.
    package func leftover(
        in queue: String = FleetBroker.jobsQueue(Work.type.subsystem), sourceLocation: SourceLocation = #_sourceLocation
    ) async throws -> Int {
        try await stopMembers()
        guard let count = try await place.ready(in: queue), count > 0 else { return 0 }
        let left = try await place.withBroker { (session: AMQPSession) async throws -> [AMQPDelivery] in
            var left: [AMQPDelivery] = []
            while let delivery = try await session.get(queue) {
                if QueueMarker(delivery) == nil { left.append(delivery) }
            }
            return left
        }
        if left.isEmpty { return 0 }
        let shown = left.prefix(20).map { (delivery: AMQPDelivery) -> String in
            let key = delivery.properties.messageID ?? "no key"
            return
                "\(key) (\(delivery.routingKey), redelivered: \(delivery.redelivered), \(delivery.properties.headers))"
        }
        let list = shown.joined(separator: "; ")
        Issue.record("\(left.count) left in \(queue): \(list)", sourceLocation: sourceLocation)
        return left.count
    }

    /// Waits until `gaia.dead` has this number of messages, and returns them, oldest first.
    package func dead(_ count: Int) async throws -> [AMQPDelivery] {
        try await place.take(count, from: FleetBroker.deadQueue)
    }
}

extension Isolated {
    /// The number of ready messages in a queue, with the leader's markers; nil if the queue does not exist.
    package func ready(in queue: String) async throws -> Int? {
        try await withBroker { try await $0.queueStatus(queue) }?.messages
    }

    /// Waits for this number of messages in a queue and consumes them. The leader's markers are dropped.
    package func take(
        _ count: Int, from queue: String, within limit: Duration = testTimeout
    ) async throws -> [AMQPDelivery] {
        try await withBroker { session in
            var taken: [AMQPDelivery] = []
            while taken.count < count {
                let delivery = try await eventually("message \(taken.count + 1) of \(count) in \(queue)", within: limit)
                {
                    try await session.get(queue)
                }
                try await session.acknowledge(delivery.tag)
                if QueueMarker(delivery) == nil { taken.append(delivery) }
            }
            return taken
        }
    }
}

/// A worker or a dispatcher that runs in this process.
package final class FleetMember: Sendable {
    package let name: String
    /// The worker's counters; all zero for a dispatcher.
    package let counters: WorkerCounters
    private let group: ServiceGroup
    private let running: Task<Void, any Error>
    private let failure = ObservedValue<(any Error)?>(nil)

    init(_ service: some Service, name: String, counters: WorkerCounters?) {
        self.name = name
        self.counters = counters ?? WorkerCounters()
        var quiet = testLogger
        quiet.logLevel = max(quiet.logLevel, .error)
        let group = ServiceGroup(
            configuration: ServiceGroupConfiguration(
                services: [.init(service: service, successTerminationBehavior: .gracefullyShutdownGroup)],
                logger: quiet))
        self.group = group
        running = Task { [failure] in
            do { try await group.run() } catch {
                failure.update { $0 = error }
                throw error
            }
        }
    }

    func awaitReady(_ ready: Gate) async throws {
        try await withThrowingTaskGroup(of: (any Error)?.self) { group in
            group.addTask {
                try await ready.pass(within: testTimeout)
                return nil
            }
            group.addTask { [failure] in
                try await failure.wait(for: "an error before it was ready", within: testTimeout + .seconds(1)) {
                    $0 != nil
                }
            }
            defer { group.cancelAll() }
            if let error = try await group.next() ?? nil { throw error }
        }
    }

    /// Stops it like SIGTERM, and waits until it has ended. Can be called more than once.
    package func stop() async throws {
        await group.triggerGracefulShutdown()
        try await running.value
    }

    /// Stops it like SIGTERM, without waiting.
    package func beginStop() async { await group.triggerGracefulShutdown() }
}
