import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// Reads the ledger, the results and the dead letters for the checks. It uses its own triggers in the database and its own queue
/// at the broker, over connections without faults.
struct Observer: Sendable {
    let pool: PostgresPool
    let amqp: AMQPConfiguration
    let logger: Logger
    let results = Results()

    static let pullSubsystems = ChaosSession.subsystems + ["unruly"]
    static let subsystems = [ChaosSubsystem.name, Workload.groupedType.subsystem, ProbeJobs.subsystem] + pullSubsystems
    static let jobQueues = subsystems.map(FleetBroker.jobsQueue) + [FleetBroker.orderedQueue]
    static let poolSize = 4
    static let applicationName = "chaos observer"
    static let resultsQueue = "chaos.results"

    /// The harness's own connections have time limits that a slow machine does not reach.
    static func configuration(_ url: String) throws -> PostgresConfiguration {
        var database = try PostgresConfiguration(url: url)
        (database.applicationName, database.poolSize) = (applicationName, poolSize)
        (database.statementTimeout, database.lockTimeout) = (ChaosOptions.patience, ChaosOptions.patience)
        (database.connectTimeout, database.acquireTimeout) = (ChaosOptions.patience, ChaosOptions.patience)
        database.backoff.max = .seconds(1)
        return database
    }

    /// One recorded change of a job.
    struct Transition: Sendable {
        /// Seconds since 1970, by the database's clock.
        let at: Double
        let key: String
        let oldState: String?
        let newState: String
        let token: Int64
        let oldToken: Int64?
        let worker: Int64?
        let epoch: Int?
        let isStolen: Bool
        let application: String
        /// When the last lease of this epoch ended, if the epoch has ended.
        var leaseEnd: Double?
        /// The code of the error that this change has added.
        var error: String?

        /// The same in a copy of the database.
        var identity: String { "\(at) \(key) \(newState) \(token)" }
        var isClaim: Bool { newState == "running" }
        var isEnd: Bool { Self.ends.contains(newState) }
        static let ends: Set<String> = ["succeeded", "discarded", "cancelled", "indeterminate"]
    }

    struct LedgerRow: Sendable {
        let state: String
        let token: Int64
        let attempt: Int
        let crashes: Int
        let errors: String
    }

    /// One recorded change of a step.
    struct StepRecord: Sendable {
        let key, name, kind, state: String
        let token: Int64
    }

    struct StaleWrite: Sendable { let what, application, leader: String }

    /// The ids of results, by job.
    final class Results: Sendable {
        private let seen = Mutex<[String: [String: Int]]>([:])
        private let times = Mutex<[String: Double]>([:])
        /// When the last result of each job arrived, in seconds since 1970.
        var lastAt: [String: Double] { times.withLock { $0 } }
        var byKey: [String: [String: Int]] { seen.withLock { $0 } }
        var keys: Int { seen.withLock { $0.count } }
        func has(_ key: String) -> Bool { seen.withLock { $0[key] != nil } }

        func has(_ key: String, state: String) -> Bool {
            seen.withLock { $0[key]?.keys.contains { Self.outcome(of: $0) == state } ?? false }
        }

        /// The last part of an id is the outcome, for some outcomes with a time after it.
        static func outcome(of id: String) -> String {
            String(id.split(separator: "/").last?.prefix { $0 != "-" } ?? "")
        }

        func add(_ batch: [AMQPDelivery]) {
            let now = Double(WallClock.milliseconds) / 1_000
            for delivery in batch {
                guard let wireKey = delivery.properties.correlationID else { continue }
                let key = Workload.key(ofWireKey: wireKey)
                times.withLock { $0[key] = now }
                guard let id = delivery.properties.messageID else { continue }
                seen.withLock { $0[key, default: [:]][id, default: 0] += 1 }
            }
        }
    }

    // MARK: Results

    /// The queue of results, and the exchange that it is bound to.
    static var ownTopology: AMQPTopology {
        var topology = FleetBroker.topology(subsystems: [])
        topology.exchanges.removeAll { $0.name != FleetBroker.resultsExchange }
        topology.queues = [AMQPQueue(name: resultsQueue, arguments: ["x-queue-type": .string("quorum")])]
        topology.bindings = [AMQPBinding(queue: resultsQueue, exchange: FleetBroker.resultsExchange, routingKey: "#")]
        return topology
    }

    static var topology: AMQPTopology {
        var topology = FleetBroker.topology(subsystems: subsystems)
        topology.queues += ownTopology.queues
        topology.bindings += ownTopology.bindings
        return topology
    }

    /// A consumer of all results.
    func consumer() -> AMQPConsumer {
        AMQPConsumer(
            configuration: amqp, subscriptions: [AMQPSubscription(queue: Self.resultsQueue, prefetch: 1_000)],
            topology: Self.ownTopology, logger: logger)
    }

    func read(_ consumer: AMQPConsumer) async {
        for await batch in consumer.deliveries {
            results.add(batch)
            consumer.acknowledge(batch.map(\.tag))
        }
    }

    // MARK: The ledger

    func epoch() async throws -> Double {
        try await ask("select extract(epoch from clock_timestamp())::float8").single().get(0)
    }

    func endedJobs() async throws -> Set<String> {
        Set(
            try await insist("select key from gaia.job where finished_at is not null").map {
                Workload.key(ofWireKey: try $0.get(0))
            })
    }

    func backlogRows() async throws -> Int {
        try await insist("select count(*) from gaia.backlog").single().get(0)
    }

    /// The state and token of each job that needs a message or a worker to go on.
    func activeJobs() async throws -> [String: String] {
        var jobs: [String: String] = [:]
        for row in try await insist("select key, state || token from gaia.job where state in ('queued', 'running')") {
            jobs[Workload.key(ofWireKey: try row.get(0))] = try row.get(1, as: String.self)
        }
        return jobs
    }

    /// The fleet's records of a database that went back in time, in seconds since 1970.
    func alarms() async throws -> [(noticed: Double, lostSince: Double)] {
        try await insist(
            """
            select extract(epoch from noticed_at)::float8, extract(epoch from lost_since)::float8
            from gaia.timeline where lost_since is not null order by noticed_at
            """
        ).map { (try $0.get(0), try $0.get(1)) }
    }

    func leader() async throws -> String? {
        try await ask(
            """
            select name from gaia.leader where is_leased and renewed_at > now() - interval '4 seconds'
                or exists (select from gaia.advisory_lock where class = \(FleetStore.leaderLockClass))
            """
        ).first?.get(0)
    }

    func ledger() async throws -> [String: LedgerRow] {
        var rows: [String: LedgerRow] = [:]
        for row in try await insist("select key, state, token, attempt, crashes::int4, errors::text from gaia.job") {
            rows[Workload.key(ofWireKey: try row.get(0))] = LedgerRow(
                state: try row.get(1), token: try row.get(2), attempt: try row.get(3),
                crashes: try row.get(4), errors: try row.get(5))
        }
        return rows
    }

    func transitions() async throws -> [Transition] {
        try await insist(
            """
            select extract(epoch from at)::float8, key, old_state, new_state, new_token, old_token, worker, epoch, stolen,
                application, extract(epoch from lease_until)::float8, error
            from chaos.transition left join chaos.epoch using (worker, epoch) order by number
            """
        ).map { row in
            Transition(
                at: try row.get(0), key: Workload.key(ofWireKey: try row.get(1)), oldState: try row.get(2),
                newState: try row.get(3), token: try row.get(4), oldToken: try row.get(5), worker: try row.get(6),
                epoch: try row.get(7), isStolen: try row.get(8), application: try row.get(9),
                leaseEnd: try row.get(10), error: try row.get(11))
        }
    }

    func steps() async throws -> [StepRecord] {
        try await insist("select key, name, kind, state, token from chaos.step").map {
            try StepRecord(key: $0.get(0), name: $0.get(1), kind: $0.get(2), state: $0.get(3), token: $0.get(4))
        }
    }

    /// The worker's name by its id in `gaia.worker`.
    func workerNames() async throws -> [Int64: String] {
        let rows = try await insist("select worker, name from chaos.worker_name")
        return Dictionary(uniqueKeysWithValues: try rows.map { (try $0.get(0), try $0.get(1)) })
    }

    func staleWrites() async throws -> [StaleWrite] {
        try await insist("select what, application, leader from chaos.stale_write").map {
            StaleWrite(what: try $0.get(0), application: try $0.get(1), leader: try $0.get(2))
        }
    }

    func deadlocks() async throws -> Int {
        try await insist("select deadlocks from pg_stat_database where datname = current_database()").single().get(0)
    }

    /// The number of the fleet's connections to the database.
    func connections() async throws -> Int {
        try await ask(
            """
            select count(*) from pg_stat_activity
            where backend_type = 'client backend' and application_name not like 'chaos%'
            """
        ).single().get(0)
    }

    func ask(_ sql: String) async throws(PostgresError) -> PostgresRows {
        try await pool.execute(PostgresStatement(name: "chaos-\(sql.hashValue)", sql: sql))
    }

    /// Repeats a statement while the database is unavailable. The statement must be safe to repeat.
    func insist(_ sql: String) async throws -> PostgresRows {
        let deadline = ContinuousClock.now + ChaosOptions.patience
        while true {
            do { return try await ask(sql) } catch {
                // Class 42 is a mistake in the statement.
                if case .server(let state) = error.kind, state.hasPrefix("42") { throw error }
                guard ContinuousClock.now < deadline else { throw error }
            }
            try await Task.sleep(for: .milliseconds(100))
        }
    }

    // MARK: Queues

    /// Takes all messages out of a queue of dead letters.
    func drain(_ queue: String) async throws -> [DeadLetter] {
        try await AMQPSession.withConnection(amqp) { session in
            var messages: [DeadLetter] = []
            while let delivery = try await session.get(queue) {
                messages.append(DeadLetter(delivery))
                try await session.acknowledge(delivery.tag)
            }
            return messages
        }
    }

    /// Uses every connection of the pool once. Connections that an earlier fault has cut are then replaced.
    func dropCutConnections() async {
        await withTaskGroup(of: Void.self) { group in
            for _ in 0..<Self.poolSize { group.addTask { _ = try? await ask("select pg_sleep(0.05)") } }
        }
    }

    /// The number of consumers of a queue; 0 if the broker or the queue is unavailable.
    func consumers(of queue: String) async -> Int {
        let status = try? await AMQPSession.withConnection(amqp) { try await $0.queueStatus(queue) }
        return status.flatMap(\.self)?.consumers ?? 0
    }

    func waiting(in queue: String) async throws -> Int? {
        try await AMQPSession.withConnection(amqp) { try await $0.queueStatus(queue)?.messages }
    }
}
