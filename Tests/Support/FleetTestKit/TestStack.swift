import AMQPClient
import Dispatch
import FleetStore
import Foundation
import LabTestKit
import Logging
import PostgresClient
import Synchronization
import TestSupport

@testable import FleetStack

/// The broker and the database that all tests of this process share.
package struct TestStack: Sendable {
    package let amqpURL: String
    package let managementURL: String
    /// The broker's metrics for Prometheus.
    package let brokerMetricsURL: String
    package let databaseURL: String
    let management: ManagementAPI
    /// The broker's user.
    let user: String
    private let administration: PostgresPool
    private let templates = Templates()

    /// The servers, if this process started them.
    package let own: Stack?

    /// The stack of this process. If the environment names no servers, the first call starts them.
    package static func shared() async throws -> TestStack { try await starting.value }

    /// Starts a separate stack that a test can kill, pause and restart. It is removed when the process ends.
    ///
    /// - Parameter brokerSettings: settings for rabbitmq.conf.
    package static func start(
        _ purpose: String, brokerSettings: [String: String] = [:]
    ) async throws -> TestStack {
        let directory = temporaryDirectory(purpose)
        OwnStacks.willStart(in: directory)
        let stack = try await Stack.up(Stack.Options(directory: directory, brokerSettings: brokerSettings))
        guard let managementURL = stack.broker.managementURL, let metricsURL = stack.broker.metricsURL else {
            throw StackError(.startFailed, "the test stack has no management plugin")
        }
        return try TestStack(
            amqpURL: stack.broker.amqpURL, managementURL: managementURL, brokerMetricsURL: metricsURL,
            databaseURL: stack.database.url, own: stack)
    }

    private static let starting = Task { () async throws -> TestStack in
        let environment = ProcessInfo.processInfo.environment
        if let amqpURL = environment["GAIA_TEST_AMQP_URL"], let managementURL = environment["GAIA_TEST_MANAGEMENT_URL"],
            let metricsURL = environment["GAIA_TEST_BROKER_METRICS_URL"],
            let databaseURL = environment["GAIA_TEST_DATABASE_URL"]
        {
            return try TestStack(
                amqpURL: amqpURL, managementURL: managementURL, brokerMetricsURL: metricsURL, databaseURL: databaseURL,
                own: nil)
        }
        return try await start("shared")
    }

    /// The shared broker, with a second database server. See ``Ledger/with(migrated:isAlone:_:)``, which lets one test use it at a time.
    static let quiet = Task { () async throws -> TestStack in
        let (shared, directory) = (try await TestStack.shared(), temporaryDirectory("quiet"))
        OwnStacks.willStart(in: directory)
        // Autovacuum would add its own blocks to the counts, and replace the plans at a random moment.
        let server = try await PrivateDatabase.start(
            .init(directory: "\(directory)/database", settings: ["autovacuum": "off", "fsync": "off"]))
        return try TestStack(
            amqpURL: shared.amqpURL, managementURL: shared.managementURL, brokerMetricsURL: shared.brokerMetricsURL,
            databaseURL: server.url, own: nil)
    }

    private init(
        amqpURL: String, managementURL: String, brokerMetricsURL: String, databaseURL: String, own: Stack?
    ) throws {
        self.own = own
        self.brokerMetricsURL = brokerMetricsURL
        self.amqpURL = amqpURL
        self.managementURL = managementURL
        self.databaseURL = databaseURL
        let broker = try AMQPConfiguration(url: amqpURL)
        guard let port = URL(string: managementURL)?.port.flatMap({ UInt16(exactly: $0) }) else {
            throw StackError("GAIA_TEST_MANAGEMENT_URL has no port: \(managementURL)")
        }
        user = broker.user
        management = ManagementAPI(port: port, user: broker.user, password: broker.password)
        var configuration = try PostgresConfiguration(url: databaseURL).patient
        configuration.poolSize = 4
        configuration.applicationName = "gaia tests"
        administration = PostgresPool(configuration: configuration, logger: testLogger)
        // The pool runs until the process ends, because the stack is needed that long.
        Task { [administration] in try await administration.run() }
    }

    /// Creates a database with these schemas and the fixtures. Returns its name, and the cheapest way to copy it.
    private func makeTemplate(named name: String, _ schemas: [Schema]) async throws -> Templates.Template {
        try await administration.script("drop database if exists \(name)")
        try await administration.script("create database \(name)")
        try await withPool(try PostgresConfiguration(url: Self.url(databaseURL, path: name)).patient) {
            _ = try await FleetStore(pool: $0).migrate(schemas)
            try await $0.script(LedgerAssertions.sql)
            try await $0.installFixtures()
            // Tests/Model/plant.py replaces a function by one with a bug, to see whether a test notices that.
            if let bug = ProcessInfo.processInfo.environment["GAIA_TEST_PLANTED_SQL"] { try await $0.script(bug) }
        }
        // A copy of the files costs half as much as a copy through the log. But on a disk it waits until each file is written.
        let inMemory = PostgresStatement(
            name: "test-in-memory",
            sql: "select from pg_settings where name = 'data_directory' and setting like '/dev/shm/%'")
        return (name, try await administration.execute(inMemory).isEmpty ? "wal_log" : "file_copy")
    }

    /// Creates a database, runs `body` with its URL, and drops it.
    ///
    /// - Parameter migrated: whether it has the schemas that the test ``Needs``. They are copied, which is much faster than migrating.
    package func withDatabase<Value>(
        named name: String = newName(), migrated: Bool = true, isolation: isolated (any Actor)? = #isolation,
        _ body: (String) async throws -> Value
    ) async throws -> Value {
        let needs = Needs.current
        let (ledger, strategy) = try await templates.template(for: needs.name) {
            try await makeTemplate(named: $0, needs.schemas)
        }
        try await administer("create database \(name) template \(migrated ? ledger : "template0") strategy \(strategy)")
        let result: Result<Value, any Error>
        do { result = .success(try await body(Self.url(databaseURL, path: name))) } catch { result = .failure(error) }
        try await administer("drop database \(name) with (force)")
        return try result.get()
    }

    /// A name for a database or a virtual host.
    package static func newName() -> String { "test_\(getpid())_\(UUID().uuidString.prefix(8).lowercased())" }

    /// Runs a statement in the administration database.
    package func administer(_ sql: String) async throws { try await administration.script(sql) }

    /// Sends a request to the management plugin.
    package func ask(_ method: String, _ path: String, body: String = "") async throws -> String {
        try await management.send(method, path, body: body)
    }

    static func url(_ url: String, path: String) -> String {
        guard let slash = url.lastIndex(of: "/") else { return url }
        return url[...slash] + path
    }
}

/// The databases that tests get copies of. Each is made when the first test needs it.
private final class Templates: Sendable {
    typealias Template = (name: String, strategy: String)

    private let made = Mutex<[String: Task<Template, any Error>]>([:])

    func template(
        for needs: String, making make: @escaping @Sendable (String) async throws -> Template
    ) async throws -> Template {
        let task = made.withLock { made in
            let name = "test_\(getpid())_template_\(made.count)"
            let task = made[needs] ?? Task { try await make(name) }
            made[needs] = task
            return task
        }
        return try await task.value
    }
}

/// The stacks that were started for this process.
private enum OwnStacks {
    private static let directories = Mutex<[String]>([])

    static func willStart(in directory: String) {
        let isFirst = directories.withLock { directories in
            directories.append(directory)
            return directories.count == 1
        }
        // The servers end with the process, but their files must be removed.
        if isFirst { atexit { OwnStacks.down() } }
    }

    private static func down() {
        let directories = directories.withLock { $0 }
        let done = DispatchSemaphore(value: 0)
        Task {
            await withDiscardingTaskGroup { group in
                for directory in directories {
                    group.addTask {
                        do { try await Stack.down(directory: directory, remove: true) } catch {
                            testLogger.critical("the test stack in \(directory) could not be removed: \(error)")
                        }
                    }
                }
            }
            done.signal()
        }
        _ = done.wait(timeout: .now() + 60)
    }
}

/// A logger with the level of `GAIA_TEST_LOG`.
package let testLogger: Logger = {
    var logger = Logger(label: "test") { StreamLogHandler.standardError(label: $0) }
    logger.logLevel =
        ProcessInfo.processInfo.environment["GAIA_TEST_LOG"].flatMap { Logger.Level(rawValue: $0) } ?? .critical
    return logger
}()

/// A new path that the servers' users can reach.
package func temporaryDirectory(_ purpose: String) -> String {
    "/var/tmp/gaia-test-\(getpid())-\(purpose)-\(UUID().uuidString.prefix(8).lowercased())"
}
