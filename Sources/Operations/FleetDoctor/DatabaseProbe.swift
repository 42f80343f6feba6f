import FleetModel
import FleetStatus
import FleetStore
import Foundation
import Logging
import PostgresClient

/// Reads the state of the database in read-only transactions.
struct DatabaseProbe: Sendable {
    private let configuration: PostgresConfiguration
    private let parts: StatusParts
    private let logger: Logger

    init(_ configuration: PostgresConfiguration, parts: StatusParts, logger: Logger) {
        var readOnly = configuration
        readOnly.poolSize = 1
        readOnly.applicationName = "gaia doctor"
        readOnly.acceptsReadOnlyPrimary = true
        readOnly.sessionSettings["jit"] = "off"
        readOnly.sessionSettings["default_transaction_read_only"] = "on"
        // Behind a pooler, settings are applied when the transaction has begun.
        readOnly.sessionSettings["transaction_read_only"] = "on"
        // Fail soon, because somebody is waiting at the terminal.
        readOnly.acquireTimeout = min(readOnly.acquireTimeout, .seconds(10))
        self.configuration = readOnly
        (self.parts, self.logger) = (parts, logger)
    }

    /// - Parameter notChecked: receives a line for each thing that this role cannot read.
    func read(_ notChecked: inout [String]) async throws -> DatabaseState {
        try await PostgresDedicated.probe(configuration, logger: logger)
        let pool = PostgresPool(configuration: configuration, logger: logger)
        let running = Task { try await pool.run() }
        return try await withCleanup {
            try await FleetStore(pool: pool).namingTableLock { try await read(pool, &notChecked) }
        } cleanup: {
            await pool.close()
            try await running.value
        }
    }

    private func read(_ pool: PostgresPool, _ notChecked: inout [String]) async throws -> DatabaseState {
        let store = FleetStore(pool: pool)
        do {
            if try await !store.hasSessions(configuration, logger: logger) || configuration.hasDirectURL {
                notChecked.append("the connection pooler: check its pool size and its TLS yourself (docs/scaling.md)")
            }
        } catch let error as PostgresError where configuration.hasDirectURL {
            throw NotReady("\(FleetStore.directSetting): \(error)")
        }
        let schema = try await store.schemaStatus(parts.schemas)
        var state = DatabaseState(
            target: configuration.target, server: try await readServer(pool, &notChecked), schema: schema)
        state.standbys = try await readStandbys(pool, &notChecked)
        if schema == .empty { return state }
        state.roles = try await pool.execute(SQL.roles())
        if schema.needsMigration { return state }
        if state.server.isStandby {
            notChecked.append("workers and dispatchers: a standby cannot tell which of them run")
        } else {
            var fleet = try await LedgerSnapshot(reading: store, parts)
            fleet.workers.removeAll { $0.state != "live" || $0.leaseMilliseconds <= 0 }
            fleet.overview.isDiskFull = try await store.isDiskFull()
            state.fleet = fleet
        }
        return state
    }

    private func readServer(
        _ pool: PostgresPool, _ notChecked: inout [String]
    ) async throws -> DatabaseState.Server {
        let asked = Date()
        let row = try await pool.execute(SQL.server())
        let answered = Date()
        if !row.seesTransactions {
            notChecked.append(
                "transactions of other roles: to check them, grant pg_read_all_stats or use the role gaia_monitor")
        }
        let microseconds = row.clock.microsecondsSinceUnixEpoch
        let clock = Date(timeIntervalSince1970: Double(microseconds) / 1e6)
        return DatabaseState.Server(
            version: row.version, isStandby: row.standby, encoding: row.encoding, fsync: row.fsync,
            fullPageWrites: row.fullPageWrites, synchronousCommit: row.synchronousCommit, autovacuum: row.autovacuum,
            connections: (row.used, row.usable, "max_connections"),
            ownConnections: (row.ownUsed, row.ownLimit, "the database's connection limit"),
            oldestTransaction: row.oldestS.map { .seconds($0) }, vanishedAfter: row.vanishedS.map { .seconds($0) },
            isRemote: row.remote, isEncrypted: row.encrypted,
            clockAhead: ClockReading(shown: clock...clock, asked: asked, answered: answered).ahead)
    }

    private func readStandbys(_ pool: PostgresPool, _ notChecked: inout [String]) async throws -> [DatabaseState
        .Standby]
    {
        let standbys = try await pool.execute(SQL.standbys())
        if standbys.contains(where: { $0.isSynchronous == nil }) {
            notChecked.append(
                "which standbys are synchronous: to check it, grant pg_read_all_stats or use the role gaia_monitor")
        }
        return standbys
    }
}
