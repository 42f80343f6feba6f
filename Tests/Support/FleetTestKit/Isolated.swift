import AMQPClient
import FleetModel
import FleetStore
import Foundation
import LabTestKit
import Logging
import PostgresClient
import TestSupport

/// A virtual host and a database for one test.
package struct Isolated: Sendable {
    /// The name of the virtual host and of the database.
    package let name: String
    package let amqpURL: String
    package let databaseURL: String
    package let amqp: AMQPConfiguration
    package let database: PostgresConfiguration
    package let stack: TestStack

    /// Limits how many tests use the servers at once. More would not be faster, since each has several threads and connections.
    private static let semaphore = TestSemaphore(5)

    /// Creates the virtual host and the database, runs `body`, and removes them.
    ///
    /// - Parameters:
    ///   - stack: the servers; nil for the stack of this process.
    ///   - migrated: whether the database has the ledger's schema.
    package static func use<Value>(
        on stack: TestStack? = nil, migrated: Bool = true, isolation: isolated (any Actor)? = #isolation,
        _ body: (Isolated) async throws -> Value
    ) async throws -> Value {
        await semaphore.wait()
        defer { semaphore.signal() }
        let stack = if let stack { stack } else { try await TestStack.shared() }
        let name = TestStack.newName()
        let place = try Isolated(name, TestStack.url(stack.amqpURL, path: name), on: stack)
        return try await stack.withDatabase(named: name, migrated: migrated) { _ in
            try await stack.management.createVirtualHost(name, user: stack.user)
            let result: Result<Value, any Error>
            do { result = .success(try await body(place)) } catch { result = .failure(error) }
            try await stack.management.deleteVirtualHost(name)
            return try result.get()
        }
    }

    /// The same with another broker, on which nothing is created or removed. It does not wait for other tests, because the broker
    /// already runs.
    ///
    /// - Parameter amqpURL: the URL of the broker, with one host or several, and with the virtual host.
    package static func use<Value>(
        amqpURL: String, isolation: isolated (any Actor)? = #isolation, _ body: (Isolated) async throws -> Value
    ) async throws -> Value {
        let place = try Isolated(TestStack.newName(), amqpURL, on: try await TestStack.shared())
        return try await place.stack.withDatabase(named: place.name) { _ in try await body(place) }
    }

    private init(_ name: String, _ amqpURL: String, on stack: TestStack) throws {
        self.name = name
        self.stack = stack
        self.amqpURL = amqpURL
        databaseURL = TestStack.url(stack.databaseURL, path: name)
        var amqp = try AMQPConfiguration(url: amqpURL)
        amqp.connectTimeout = testTimeout
        self.amqp = amqp
        var database = try PostgresConfiguration(url: databaseURL).patient
        database.poolSize = 2
        self.database = database
    }

    /// Runs `body` with a connection pool.
    package func withPool<Value: Sendable>(
        isolation: isolated (any Actor)? = #isolation, _ body: (PostgresPool) async throws -> Value
    ) async throws -> Value {
        try await FleetTestKit.withPool(database, body)
    }

    /// Runs `body` with a store.
    package func withStore<Value: Sendable>(
        isolation: isolated (any Actor)? = #isolation, _ body: (FleetStore) async throws -> Value
    ) async throws -> Value {
        try await withPool { try await body(FleetStore(pool: $0)) }
    }

    /// Runs `body` with a connection to the broker.
    package func withBroker<Value>(_ body: (AMQPSession) async throws -> Value) async throws -> Value {
        try await AMQPSession.withConnection(amqp, body)
    }

    /// The settings for the programs of the fleet. Jobs may call this machine, because the servers of the tests listen there.
    package var environment: [String: String] {
        ["GAIA_AMQP_URL": amqpURL, "GAIA_DATABASE_URL": databaseURL, "GAIA_API_ALLOW": "127.0.0.1"]
    }
}

extension PostgresConfiguration {
    /// The same with time limits that a slow machine does not reach. Concurrent statements of a test get a connection each.
    package var patient: PostgresConfiguration {
        var copy = self
        (copy.connectTimeout, copy.acquireTimeout) = (testTimeout, testTimeout)
        (copy.statementTimeout, copy.lockTimeout) = (testTimeout, testTimeout)
        (copy.growsAfter, copy.shrinksAfter) = (.zero, noTimeLimit)
        return copy
    }
}

/// Runs `body` with a connection pool.
package func withPool<Value: Sendable>(
    _ configuration: PostgresConfiguration, isolation: isolated (any Actor)? = #isolation,
    _ body: (PostgresPool) async throws -> Value
) async throws -> Value {
    let pool = PostgresPool(configuration: configuration, logger: testLogger)
    let running = Task { try await pool.run() }
    let result: Result<Value, any Error>
    do { result = .success(try await body(pool)) } catch { result = .failure(error) }
    await pool.close()
    try await running.value
    return try result.get()
}
