import AddressPolicy
import CoreMetrics
import FleetModel
import FleetObservability
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// How to create a subsystem from the settings.
package struct SubsystemFactory: Sendable {
    package typealias Make = @Sendable (Context) throws -> any Subsystem

    package let name: String
    /// What a worker must have to serve it, such as `the setting file.roots`; nil if every worker can.
    package let needs: String?
    /// Why this machine cannot run the subsystem's jobs, such as a setting without a value; nil if it can.
    package let obstacle: @Sendable (FleetConfiguration) throws -> String?
    private let describe: Make
    private let make: Make

    /// - Parameter describe: creates the subsystem for commands that only list job types, if `make` needs more than they have.
    package init(
        name: String, needs: String? = nil,
        obstacle: @escaping @Sendable (FleetConfiguration) throws -> String? = { _ in nil },
        describe: Make? = nil, make: @escaping Make
    ) {
        (self.name, self.needs, self.obstacle) = (name, needs, obstacle)
        (self.describe, self.make) = (describe ?? make, make)
    }

    /// What subsystems are created from.
    package final class Context {
        package let settings: FleetConfiguration
        package let metrics: any MetricsFactory
        /// Nil for commands that only list job types.
        private let database: PostgresConfiguration?
        fileprivate var databases: [HandlerDatabase] = []
        fileprivate var resources: [any Subsystem] = []
        private lazy var proxyWarning = settings.proxyWarning

        fileprivate init(settings: FleetConfiguration, metrics: any MetricsFactory, database: PostgresConfiguration?) {
            (self.settings, self.metrics, self.database) = (settings, metrics, database)
        }

        /// False for commands that only list job types.
        package var runsJobs: Bool { database != nil }

        /// Connections for the handlers of one subsystem. They are not shared, so its slow statements cannot delay another subsystem.
        package func newPool() -> @Sendable () -> PostgresPool {
            guard let database else {
                return { preconditionFailure("a command that only lists job types has run a job") }
            }
            let own = HandlerDatabase(database, logger: settings.logger("gaia"))
            databases.append(own)
            return { own.pool }
        }

        /// The proxy for jobs. Commands that only list job types get nil, because they may not be able to read its password.
        package func proxy() throws -> OutboundProxy? {
            guard database != nil else { return nil }
            if let warning = proxyWarning.take() { settings.logger("gaia").warning("\(warning)") }
            return try settings.proxy()
        }

        /// A resource that several subsystems use. It is created once, and closed after all of them.
        package func shared<Resource: Subsystem>(_ make: () throws -> Resource) rethrows -> Resource {
            if let known = resources.lazy.compactMap({ $0 as? Resource }).first { return known }
            let resource = try make()
            resources.append(resource)
            return resource
        }
    }
}

extension [SubsystemFactory] {
    /// The subsystems that a worker with these settings does not serve, each with the reason. A worker serves those that
    /// `worker.subsystems` names. If that is not set, it serves all that its machine can run.
    ///
    /// - Parameter others: more subsystems that the program can serve, without a factory.
    package func unserved(_ settings: FleetConfiguration, others: [String]) throws -> [String: String] {
        let named = settings.workerSubsystems
        let servable = (map(\.name) + others).sorted()
        for name in named where !servable.contains(name) {
            throw ProcessFailure(
                .configuration,
                "worker.subsystems contains '\(name)', but this program only has \(servable.joined(separator: ", "))")
        }
        var reasons: [String: String] = [:]
        for name in servable where !named.isEmpty && !named.contains(name) {
            reasons[name] = "worker.subsystems does not contain \(name)"
        }
        for factory in self where reasons[factory.name] == nil {
            guard let obstacle = try factory.obstacle(settings) else { continue }
            guard named.isEmpty else {
                throw ProcessFailure(
                    .configuration,
                    "worker.subsystems contains '\(factory.name)', which this worker cannot serve: \(obstacle)")
            }
            settings.logger("gaia").info("\(factory.name) is not served: \(obstacle)")
            reasons[factory.name] = obstacle
        }
        return reasons
    }

    /// Creates the subsystems and what they share. A worker must close them in the returned order.
    package func make(_ settings: FleetConfiguration, metrics: any MetricsFactory) async throws -> [any Subsystem] {
        try await SubsystemFactory.make(self, settings, metrics, database: try settings.database("gaia handlers"))
    }

    /// Runs `body` with the subsystems for a worker. They are closed when it returns, even if the worker has not run: a thread
    /// that still runs C code while the process exits would crash it.
    package func withSubsystems<Value>(
        _ settings: FleetConfiguration, metrics: any MetricsFactory, _ body: ([any Subsystem]) async throws -> Value
    ) async throws -> Value {
        let subsystems = try await make(settings, metrics: metrics)
        return try await subsystems.closing { try await body(subsystems) }
    }

    /// Runs `body` with the job types, for commands that only list them.
    package func withDefinitions<Value>(
        _ settings: FleetConfiguration, _ body: ([JobDefinition]) async throws -> Value
    ) async throws -> Value {
        let subsystems = try await SubsystemFactory.make(self, settings, MetricsRegistry(), database: nil)
        return try await subsystems.closing { try await body(subsystems.flatMap(\.definitions)) }
    }
}

extension SubsystemFactory {
    /// - Parameter database: nil for commands that only list job types.
    fileprivate static func make(
        _ factories: [SubsystemFactory], _ settings: FleetConfiguration, _ metrics: any MetricsFactory,
        database: PostgresConfiguration?
    ) async throws -> [any Subsystem] {
        let context = Context(settings: settings, metrics: metrics, database: database)
        var made: [any Subsystem] = []
        do {
            for factory in factories { made.append(try (database == nil ? factory.describe : factory.make)(context)) }
        } catch {
            for subsystem in made + context.resources { await subsystem.close() }
            throw error
        }
        made += context.resources
        made += context.databases as [any Subsystem]
        return made.map { ClosedOnce($0) }
    }
}

/// Lets both the worker and the code that has created a subsystem close it.
private final class ClosedOnce: NoticeSource, RootOwner {
    private let subsystem: any Subsystem
    private let isClosed = Atomic(false)

    init(_ subsystem: any Subsystem) { self.subsystem = subsystem }

    var definitions: [JobDefinition] { subsystem.definitions }
    var slotLimit: Int? { subsystem.slotLimit }
    var typedNotices: [SubsystemNotice] { subsystem.reportedNotices }
    var resourceSummary: String? { subsystem.resourceSummary }
    var workerRoots: (any WorkerRoots)? { (subsystem as? any RootOwner)?.workerRoots }
    func run() async { await subsystem.run() }

    func close() async {
        if !isClosed.exchange(true, ordering: .relaxed) { await subsystem.close() }
    }
}

/// Handlers have their own connections, so that they cannot delay claims and leases.
private struct HandlerDatabase: Subsystem {
    let pool: PostgresPool
    private let logger: Logger

    init(_ database: PostgresConfiguration, logger: Logger) {
        var configuration = FleetStore.keyed(database, searchesText: true)
        // With three, the pool keeps one free of any single client.
        configuration.poolSize = 3
        configuration.retriesFirstLogin = true
        configuration.waitsAfterCancellation = false
        // Another worker repeats the job if this one hangs, and needs its locks soon.
        configuration.sessionSettings["idle_in_transaction_session_timeout"] = "5s"
        self.logger = logger
        configuration.keepsConnection = false
        pool = PostgresPool(configuration: configuration, logger: logger)
    }

    var definitions: [JobDefinition] { [] }

    func run() async {
        do { try await pool.run() } catch { logger.error("handlers cannot use the database: \(error)") }
    }

    func close() async {}
}
