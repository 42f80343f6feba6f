import FleetConfiguration
import FleetModel
import FleetStore
import PostgresClient

extension FleetStore {
    /// - Throws: ``ProcessFailure`` if `gaia migrate` must run first.
    package func requireSchema(_ schemas: [Schema]) async throws {
        let status = try await schemaStatus(schemas)
        guard status.needsMigration else { return }
        if case .behind(let names) = status {
            let features = Features.ofProgram.all.filter { names.contains($0.schema?.name ?? "") }.map { $0.name }
            var text = "the database has no current schema for \(names.joined(separator: ", ")); run: gaia migrate"
            if features.count == names.count {
                text += ", or list \(features.joined(separator: ", ")) in \(FeatureSettings.key)"
            }
            throw ProcessFailure(.unavailable, text)
        }
        throw ProcessFailure(.unavailable, "the database has no current schema; run: gaia migrate")
    }
}

extension FleetConfiguration {
    /// Like ``withStore(_:connections:statementTimeout:_:)``, but checks the schema first.
    package func withMigratedStore<Value: Sendable>(
        _ applicationName: String, _ body: @Sendable (FleetStore) async throws -> Value
    ) async throws -> Value {
        try await withStore(applicationName) { store in
            try await store.namingTableLock {
                try await store.requireSchema(features.schemas)
                return try await body(store)
            }
        }
    }

    /// Opens a connection pool, runs `body` with a store that uses it, and closes the pool. For commands: it fails after at most
    /// 10 s if there is no connection.
    package func withStore<Value: Sendable>(
        _ applicationName: String, connections: Int = 1, statementTimeout: Duration? = nil,
        _ body: @Sendable (FleetStore) async throws -> Value
    ) async throws -> Value {
        var configuration = try database(applicationName)
        configuration.poolSize = connections
        configuration.acceptsReadOnlyPrimary = true
        // Compiling a statement takes longer than a command runs.
        configuration.sessionSettings.merge(["jit": "off"]) { given, _ in given }
        // Commands often run as the owner, so they must not find functions that another role has put into the schema `public`.
        configuration.sessionSettings["search_path"] = "pg_catalog, pg_temp"
        if let statementTimeout { configuration.statementTimeout = statementTimeout }
        if statementTimeout == .zero { configuration.lockTimeout = .zero }
        configuration.acquireTimeout = min(shared.startWait, .seconds(10))
        let pool = PostgresPool(configuration: configuration, logger: logger)
        return try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await pool.run() }
            return try await withCleanup {
                try await body(FleetStore(pool: pool))
            } cleanup: {
                await pool.close()
                // The pool's own error, such as a wrong password, says more than a statement that got no connection.
                try await group.waitForAll()
            }
        }
    }
}
