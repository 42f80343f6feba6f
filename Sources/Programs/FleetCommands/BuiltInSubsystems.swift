import APISubsystem
import BrowserPool
import BrowserSubsystem
import FileSubsystem
import FleetConfiguration
import FleetModel
import FleetObservability
import FleetStore
import FleetWorker
import MemoryFeature
import NetworkClient
import NetworkSubsystem
import PostgresClient
import ProcessSubsystem
import RootedFiles
import UsabilityFeature

/// The subsystems that are built into our programs.
package enum BuiltInSubsystems {
    /// A subsystem and how to create it.
    private struct Entry {
        let name: String
        /// Why this machine cannot run the subsystem's jobs, such as a setting without a value; nil if it can. A worker does not
        /// serve a subsystem that it cannot run.
        var obstacle: (FleetConfiguration) throws -> String? = { _ in nil }
        /// Creates the subsystem for commands that only list job types, if ``make`` needs more than they have.
        var describe: ((Parts) throws -> any Subsystem)?
        let make: (Parts) throws -> any Subsystem
    }

    /// What subsystems are created from.
    private struct Parts {
        let settings: FleetConfiguration
        let metrics: MetricsRegistry
        /// The other subsystems share its roots and threads.
        let files: FileSubsystem
        /// Connections for handlers. Nil for commands that only list job types.
        let database: OnDemand<PostgresPool>?

        /// Returns the connections for a handler.
        var pool: @Sendable () -> PostgresPool {
            { [database] in
                guard let database else { preconditionFailure("a command that only lists job types has run a job") }
                return database.use()
            }
        }

        /// Stores results that are too large for a message. Nil if no root is writable; jobs with such results then fail.
        func results(bytesMax: Int) throws -> ResultFiles? {
            guard files.roots.roots.contains(where: \.isWritable) else { return nil }
            return try ResultFiles(roots: files.roots, threads: files.threads, bytesMax: Int64(bytesMax))
        }
    }

    private static var entries: [Entry] {
        [
            Entry(name: "api") { parts in
                let settings = try parts.settings.settings(APISettings.self)
                return APISubsystem(
                    settings, results: try parts.results(bytesMax: settings.fileBytesMax), metrics: parts.metrics)
            },
            Entry(
                name: "browser", obstacle: { try $0.browserObstacle() },
                describe: { BrowserSubsystem(describing: try $0.settings.settings(BrowserSettings.self)) }
            ) { parts in
                let settings = try parts.settings.settings(BrowserSettings.self)
                let results = try parts.results(bytesMax: settings.fileBytesMax)
                do throws(BrowserPoolError) {
                    return try BrowserSubsystem(
                        settings, roots: parts.files.roots, results: results, threads: parts.files.threads,
                        metrics: parts.metrics)
                } catch {
                    throw ConfigurationError("\(error)")
                }
            },
            Entry(
                name: "file",
                obstacle: { try $0.settings(FileSettings.self).roots.isEmpty ? "file.roots is not set" : nil }
            ) { $0.files },
            Entry(name: "memory") { MemorySubsystem(try $0.settings.memoryStore(metrics: $0.metrics, pool: $0.pool)) },
            Entry(name: "network") { parts in
                let settings = try parts.settings.settings(NetworkSettings.self)
                do {
                    return try NetworkSubsystem(
                        settings, roots: parts.files.roots, threads: parts.files.threads, metrics: parts.metrics)
                } catch let error as NetworkError {
                    throw ConfigurationError("network.ca_file", "\(error)")
                }
            },
            Entry(
                name: "process",
                obstacle: {
                    try $0.settings(ProcessSettings.self).executables.isEmpty ? "process.executables is not set" : nil
                }
            ) { parts in
                var settings = try parts.settings.settings(ProcessSettings.self)
                // After a lost lease, handlers have a fifth of the lease to end. Killing the program needs some of that time.
                let lease = try parts.settings.settings(WorkerSettings.self).lease
                settings.cancellationGrace = min(settings.cancellationGrace, lease / 10)
                if case .named = settings.user {
                    settings.isUserShared = try settings.user == parts.settings.settings(BrowserSettings.self).pool.user
                }
                do throws(ProcessSettingsError) {
                    return try ProcessSubsystem(
                        settings, roots: parts.files.roots, threads: parts.files.threads, metrics: parts.metrics)
                } catch {
                    throw ConfigurationError("process.executables or process.user: \(error)")
                }
            },
            Entry(name: "usability") { parts in
                UsabilitySubsystem(
                    try parts.settings.settings(UsabilitySettings.self), metrics: parts.metrics, pool: parts.pool)
            },
        ]
    }

    /// The handlers of a worker, and what their subsystems report.
    struct Handlers: Sendable {
        var definitions: [JobDefinition]
        /// The number of slots, for subsystems whose slots stand for a resource.
        let slotLimits: [String: Int]
        /// Current problems, by subsystem.
        let notices: @Sendable () -> [String: [String]]
        /// Resources in use, by subsystem.
        let holdings: @Sendable () -> [String: String]

        /// The worker's configuration from the settings, with these handlers' slots and reports.
        func configuration(_ settings: FleetConfiguration, name: String? = nil) throws -> WorkerConfiguration {
            var configuration = try WorkerConfiguration(settings, name: name)
            (configuration.slotLimits, configuration.notices, configuration.holdings) = (slotLimits, notices, holdings)
            return configuration
        }
    }

    /// The subsystem of the no-op job, which every worker can serve.
    private static let own = NoopParameters.type.subsystem

    /// The subsystems that `gaia worker` can serve.
    private static let servable = (entries.map(\.name) + [own]).sorted()

    /// All built-in subsystems. Each has its queues, even if no worker serves it.
    package static let subsystems = (servable + [SessionTask.type.subsystem]).sorted()

    /// Runs `body` with the handlers that a worker with these settings serves. Closes the subsystems before it returns: a thread
    /// that still runs C code while the process exits would crash it.
    static func withHandlers<Value>(
        _ settings: FleetConfiguration, _ metrics: MetricsRegistry, _ body: (Handlers) async throws -> Value
    ) async throws -> Value {
        let named = settings.workerSubsystems
        for name in named where !servable.contains(name) {
            throw ProcessFailure(
                .configuration,
                "worker.subsystems contains '\(name)', but this program only has \(servable.joined(separator: ", "))")
        }
        let served = try entries.filter { entry in
            guard named.isEmpty || named.contains(entry.name) else { return false }
            guard let obstacle = try entry.obstacle(settings) else { return true }
            if named.isEmpty {
                settings.logger.info("\(entry.name) is not served: \(obstacle)")
                return false
            }
            throw ProcessFailure(
                .configuration,
                "worker.subsystems contains '\(entry.name)', which this worker cannot serve: \(obstacle)")
        }
        let database = try settings.handlerPool()
        async let _ = database.run { [logger = settings.logger] pool in
            do { try await pool.run() } catch { logger.error("handlers cannot use the database: \(error)") }
        }
        return try await with(served, settings, metrics, database: database) { handlers in
            var handlers = handlers
            if named.isEmpty || named.contains(own) { handlers.definitions.append(NoopParameters.definition) }
            return try await body(handlers)
        }
    }

    /// Runs `body` with all built-in job types, for commands that only list them.
    ///
    /// - Parameter settings: some types take their limits from it; nil for the defaults.
    static func withDefinitions<Value>(
        _ settings: FleetConfiguration? = nil, _ body: ([JobDefinition]) async throws -> Value
    ) async throws -> Value {
        let settings = settings ?? FleetConfiguration()
        return try await with(entries, settings, MetricsRegistry(), database: nil) { handlers in
            try await body([NoopParameters.definition] + handlers.definitions + [SessionTask.definition])
        }
    }

    private static func with<Value>(
        _ entries: [Entry], _ settings: FleetConfiguration, _ metrics: MetricsRegistry,
        database: OnDemand<PostgresPool>?,
        _ body: (Handlers) async throws -> Value
    ) async throws -> Value {
        let files: FileSubsystem
        do {
            files = try FileSubsystem(try settings.settings(FileSettings.self), metrics: metrics)
        } catch let error as FileError {
            throw ConfigurationError("file.roots", "\(error)")
        }
        let parts = Parts(settings: settings, metrics: metrics, files: files, database: database)
        var made: [(name: String, subsystem: any Subsystem)] = []
        let result: Result<Value, any Error>
        do {
            for entry in entries {
                let make = database == nil ? entry.describe ?? entry.make : entry.make
                made.append((entry.name, try make(parts)))
            }
            let complete = made
            async let _ = complete.lazy.compactMap { $0.subsystem as? MemorySubsystem }.first?.store.run()
            result = .success(
                try await body(
                    Handlers(
                        definitions: complete.flatMap(\.subsystem.definitions),
                        slotLimits: Dictionary(
                            uniqueKeysWithValues: complete.compactMap { made in
                                made.subsystem.slotLimit.map { (made.name, $0) }
                            }),
                        notices: { Dictionary(uniqueKeysWithValues: complete.map { ($0.name, $0.subsystem.notices) }) },
                        holdings: {
                            Dictionary(
                                uniqueKeysWithValues: complete.compactMap { made in
                                    made.subsystem.resourceSummary.map { (made.name, $0) }
                                })
                        })))
        } catch {
            result = .failure(error)
        }
        // Close the file subsystem last: the others write with its threads.
        for (_, subsystem) in made where !(subsystem is FileSubsystem) { await subsystem.close() }
        await files.close()
        return try result.get()
    }
}

extension FleetConfiguration {
    /// Handlers have their own connections, so that they cannot delay claims and leases.
    fileprivate func handlerPool() throws -> OnDemand<PostgresPool> {
        var configuration = FleetStore.keyed(try database("gaia handlers"))
        configuration.poolSize = 2
        configuration.retriesFirstLogin = true
        configuration.waitsAfterCancellation = false
        // A worker that hangs must not keep its locks.
        configuration.sessionSettings["idle_in_transaction_session_timeout"] = "5s"
        return OnDemand(idleTime: UsabilitySubsystem.timeout * 2) { [configuration, logger] in
            PostgresPool(configuration: configuration, logger: logger)
        }
    }

    /// Why this machine cannot serve browser jobs; nil if it can.
    ///
    /// - Throws: `ConfigurationError` for a setting that is wrong on every machine.
    package func browserObstacle() throws -> String? {
        guard let lack = BrowserPool.problem(try settings(BrowserSettings.self).pool) else { return nil }
        if lack.reason == .badSetting { throw ConfigurationError(lack.message) }
        return lack.message
    }
}
