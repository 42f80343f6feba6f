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

    static let subsystems = [ChaosSubsystem.name] + ChaosSession.subsystems
    static let poolSize = 4
    static let applicationName = "chaos observer"
    static let resultsQueue = "chaos.results"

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
        let epoch: Int32?
        let isStolen: Bool
        let application: String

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

    struct StaleWrite: Sendable { let what, application, leader: String }

    /// The ids of results, by job.
    final class Results: Sendable {
        private let seen = Mutex<[String: [String: Int]]>([:])
        var byKey: [String: [String: Int]] { seen.withLock { $0 } }
        var keys: Int { seen.withLock { $0.count } }
        func has(_ key: String) -> Bool { seen.withLock { $0[key] != nil } }

        func add(_ batch: [AMQPDelivery]) {
            seen.withLock { seen in
                for delivery in batch {
                    guard let key = delivery.properties.correlationID, let id = delivery.properties.messageID else {
                        continue
                    }
                    seen[Workload.key(ofWireKey: key), default: [:]][id, default: 0] += 1
                }
            }
        }
    }

    // MARK: Results

    static var topology: AMQPTopology {
        var topology = FleetBroker.topology(subsystems: subsystems)
        topology.queues.append(AMQPQueue(name: resultsQueue, arguments: ["x-queue-type": .string("quorum")]))
        topology.bindings.append(
            AMQPBinding(queue: resultsQueue, exchange: FleetBroker.resultsExchange, routingKey: "#"))
        return topology
    }

    /// A consumer of all results.
    func consumer() -> AMQPConsumer {
        AMQPConsumer(
            configuration: amqp, subscriptions: [AMQPSubscription(queue: Self.resultsQueue, prefetch: 1_000)],
            topology: Self.topology, logger: logger)
    }

    func read(_ consumer: AMQPConsumer) async {
        for await batch in consumer.deliveries {
            results.add(batch)
            consumer.acknowledge(batch.map(\.tag))
        }
    }

    // MARK: The ledger

    func install() async throws { try await pool.script(EmbeddedText.audit_sql) }

    func epoch() async throws -> Double {
        try await ask("select extract(epoch from clock_timestamp())::float8").single().get(0)
    }

    /// The number of jobs in each state. Those that wait for other jobs count as `waiting`.
    func states() async throws -> [String: Int] {
        var counts: [String: Int] = [:]
        let sql =
            "select case when not_before = gaia.never() then 'waiting' else state end, count(*) from gaia.job group by 1"
        for row in try await ask(sql) {
            counts[try row.get(0)] = Int(try row.get(1, as: Int64.self))
        }
        return counts
    }

    func leader() async throws -> String? {
        try await ask(
            """
            select l.name from gaia.leader l where exists (
                select from pg_locks k join pg_stat_activity a using (pid)
                where k.locktype = 'advisory' and k.granted and k.classid::bigint = \(FleetStore.leaderLockClass))
            """
        ).first?.get(0)
    }

    func ledger() async throws -> [String: LedgerRow] {
        var rows: [String: LedgerRow] = [:]
        for row in try await ask("select key, state, token, attempt, crashes::int4, errors::text from gaia.job") {
            rows[Workload.key(ofWireKey: try row.get(0))] = LedgerRow(
                state: try row.get(1), token: try row.get(2), attempt: Int(try row.get(3, as: Int32.self)),
                crashes: Int(try row.get(4, as: Int32.self)), errors: try row.get(5))
        }
        return rows
    }

    func transitions() async throws -> [Transition] {
        try await ask(
            """
            select extract(epoch from at)::float8, key, old_state, new_state, new_token, old_token, worker, epoch, stolen,
                application
            from chaos.transition order by number
            """
        ).map { row in
            Transition(
                at: try row.get(0), key: Workload.key(ofWireKey: try row.get(1)), oldState: try row.get(2),
                newState: try row.get(3),
                token: try row.get(4), oldToken: try row.get(5), worker: try row.get(6), epoch: try row.get(7),
                isStolen: try row.get(8), application: try row.get(9))
        }
    }

    /// The worker's name by its id in `gaia.worker`.
    func workerNames() async throws -> [Int64: String] {
        var names: [Int64: String] = [:]
        for row in try await ask("select worker, name from chaos.worker_name") {
            names[try row.get(0)] = try row.get(1)
        }
        return names
    }

    func staleWrites() async throws -> [StaleWrite] {
        try await ask("select what, application, leader from chaos.stale_write").map {
            StaleWrite(what: try $0.get(0), application: try $0.get(1), leader: try $0.get(2))
        }
    }

    func deadlocks() async throws -> Int {
        Int(
            try await ask("select deadlocks from pg_stat_database where datname = current_database()").single()
                .get(0, as: Int64.self))
    }

    /// The number of the fleet's connections to the database.
    func connections() async throws -> Int {
        Int(
            try await ask(
                """
                select count(*) from pg_stat_activity
                where backend_type = 'client backend' and application_name not like 'chaos%'
                """
            ).single().get(0, as: Int64.self))
    }

    func ask(_ sql: String) async throws(PostgresError) -> PostgresRows {
        try await pool.execute(PostgresStatement(name: "chaos-\(sql.hashValue)", sql: sql))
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
