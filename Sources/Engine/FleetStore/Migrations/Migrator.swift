import FleetModel
import PostgresClient

extension FleetStore {
    /// Brings these schemas up to date, in this order. Usually the fleet can keep running.
    ///
    /// It first applies the migrations that are due, one by one. Then one transaction creates the missing schemas, and applies the
    /// functions that have changed. Finally it validates constraints that were added as `not valid`. If it is interrupted, the next
    /// call continues. Several processes can call it at the same time, because each step holds a lock.
    ///
    /// If a schema is older than its ``Schema/firstRollingVersion``, the fleet must be stopped. Then all migrations and all functions
    /// share one transaction.
    ///
    /// The pool needs two connections.
    ///
    /// - Parameters:
    ///   - unused: schemas to migrate only if the database has them. The triggers of a feature still run while it is off.
    ///     If you give this list, any further schema in the database is unknown, and is refused unless a newer release has added it.
    ///   - prerelease: needed for a database that no release after 0.1.0 has migrated yet.
    ///   - revertsFunctions: also applies functions that a newer program has replaced. Tables never go back.
    ///   - progress: gets a line before each step that can take long.
    /// - Returns: the names of the schemas whose functions were applied.
    /// - Throws: ``NotReady`` if this program is too old for the database or does not know it, or if a process still runs that
    ///   the migration would break.
    @discardableResult
    package func migrate(
        _ schemas: [Schema], ifPresent unused: [Schema]? = nil, prerelease: Prerelease? = nil,
        revertsFunctions: Bool = false, progress: (String) -> Void = { _ in }
    ) async throws -> [String] {
        _ = try await hasHistory()
        var applied: [String]?
        while applied == nil {
            applied = try await withMigrationLock(progress) { session, history in
                let wanted = try schemas + (unused ?? []).filter { try history.state(of: $0) != .missing }
                try history.refuseNewer(besides: schemas + (unused ?? []))
                if let unused { try history.refuseUnknown(besides: schemas + unused) }
                let states = try wanted.map { try history.state(of: $0) }
                if let name = history.uncheckedSchema {
                    guard let prerelease else {
                        throw NotReady("the schema '\(name)' is out of date; run: gaia migrate")
                    }
                    if try await prerelease.adopt(history, in: session, progress: progress) {
                        return try await migrateAtOnce(wanted, in: session, progress: progress)
                    }
                }
                if wanted.contains(where: history.needsStoppedFleet) {
                    progress("locking the tables")
                    try await session.script(SQL.migrationLockTables)
                    try await refuseAllWorkers(in: session)
                    return try await migrateAtOnce(wanted, in: session, progress: progress)
                }
                let due = zip(wanted, states).filter { $0.1 != .current && ($0.1 != .replaced || revertsFunctions) }
                for case (let schema, .migrating(let number)) in due {
                    progress("applying migration \(number) of \(schema.name)")
                    try await apply(migration: number, of: schema, in: session)
                    return nil
                }
                if !history.isEmpty, !due.isEmpty {
                    progress("locking the tables")
                    try await session.script(SQL.migrationLockTables)
                    try await refuseOldWorkers(for: due.map(\.0), in: session)
                }
                for (schema, state) in due {
                    try await applyFunctions(of: schema, isNew: state == .missing, in: session)
                }
                return due.map { $0.0.name }
            }
        }
        let validations = try await pool.execute(SQL.migrationValidations())
        if !validations.isEmpty { progress("validating constraints") }
        for validation in validations { try await pool.script(validation) }
        return applied ?? []
    }

    /// Applies all due migrations and all functions in one transaction, which has locked the tables of a stopped fleet. So nobody finds
    /// new tables with old functions, and a failure takes everything back. No worker waits for us, so we do not limit the time.
    private func migrateAtOnce(
        _ schemas: [Schema], in session: PostgresSession, progress: (String) -> Void
    ) async throws -> [String] {
        // A migration can fire a deferred trigger. Until that has run, we could neither alter its table nor replace it.
        try await session.script("set constraints all immediate")
        let history = try SchemaHistory(await session.execute(SQL.migrationHistory()))
        let states = try schemas.map { try history.state(of: $0) }
        for case (let schema, .migrating(let next)) in zip(schemas, states) {
            for number in next...schema.version {
                progress("applying migration \(number) of \(schema.name)")
                let script = schema.migrations[number - 2].replacing("index concurrently", with: "index")
                try await session.migrationScript(script)
                try await session.execute(schema.recording(version: number, hasFunctions: false))
            }
        }
        // Also the functions that have not changed, because a migration can have dropped the views and triggers of another schema.
        for (schema, state) in zip(schemas, states) {
            try await applyFunctions(of: schema, isNew: state == .missing, in: session)
        }
        return schemas.map(\.name)
    }

    /// Runs `body` in a transaction that has the lock for migrations. It waits without a limit, because an index can take hours.
    /// Before the commit, all functions get their privileges and their `search_path`, and all counters their defaults. So nobody sees
    /// one without them.
    ///
    /// We must not wait for the lock in a statement. A concurrent index build waits for all older statements, so both would wait forever.
    private func withMigrationLock(
        _ progress: (String) -> Void, _ body: (PostgresSession, SchemaHistory) async throws -> [String]?
    ) async throws -> [String]? {
        var tries = 0
        while true {
            var isLocked = false
            let applied: [String]? = try await pool.withTransaction { session in
                isLocked = try await session.execute(SQL.migrationLock(lock: Self.migrationLock))
                guard isLocked else { return nil }
                try await session.script(SQL.migrationBegin)
                let applied = try await body(session, SchemaHistory(session.execute(SQL.migrationHistory())))
                try await session.script(SQL.migrationProtect)
                return applied
            }
            if isLocked { return applied }
            if tries % 150 == 0 { progress("waiting for another migration; pg_stat_activity shows what it does") }
            tries += 1
            try await Task.sleep(for: .milliseconds(200))
        }
    }

    /// A worker checks the schema only when it gets a lease. So the migration must look for live workers that it would break.
    private func refuseOldWorkers(for schemas: [Schema], in session: PostgresSession) async throws {
        guard try await session.execute(SQL.migrationTableExists(name: "worker")) else { return }
        for row in try await session.execute(SQL.migrationWorkers()) {
            let (name, release) = (row.name, row.version)
            let needed = schemas.map(\.oldestRelease).first { SchemaHistory.isOlder(release, than: $0) }
            guard let needed else { continue }
            let advice = "first stop or upgrade all processes that are older than \(needed)"
            throw NotReady("the worker '\(name)' (\(release)) is too old for the new schema; \(advice)")
        }
    }

    /// We refuse workers of any release, because a development build has the version of its next release, but older statements.
    private func refuseAllWorkers(in session: PostgresSession) async throws {
        guard let worker = try await session.execute(SQL.migrationWorkers()).first else { return }
        throw NotReady(
            "this migration needs a stopped fleet, but '\(worker.name)' (\(worker.version)) still has a lease; stop all Swift "
                + "workers, dispatchers and web servers, and run gaia migrate again. If that process was killed, wait until its "
                + "lease has ended")
    }

    private func apply(migration number: Int, of schema: Schema, in session: PostgresSession) async throws {
        let script = schema.migrations[number - 2]
        if let index = try await session.execute(SQL.migrationIndex(namespace: schema.namespace, migration: script)) {
            // In another transaction, because the removal of an index on the table of workers would wait for ours forever.
            try await pool.withTransaction { try await refuseOldWorkers(for: [schema], in: $0) }
            // The build runs on a second connection, while this one keeps the lock. It would wait for the snapshot of our last
            // statement, which stays open until we send a script.
            try await session.script("set local idle_in_transaction_session_timeout = 0")
            // A crash can leave a finished index or an invalid one.
            if !index.isValid {
                if let removal = index.removal { try await pool.script(removal) }
                try await pool.script(script)
            }
        } else {
            try await session.script(SQL.migrationLockTables)
            try await refuseOldWorkers(for: [schema], in: session)
            // The whole fleet waits now. So a migration must fail if it reads or rewrites a large table.
            try await session.script("set local statement_timeout = '5s'")
            try await session.migrationScript(script)
        }
        try await session.execute(schema.recording(version: number, hasFunctions: false))
    }

    private func applyFunctions(of schema: Schema, isNew: Bool, in session: PostgresSession) async throws {
        if isNew {
            let exists = try await session.execute(SQL.migrationSchemaExists(schema: schema.namespace))
            try await session.script((exists ? "" : "create schema \(schema.namespace);\n") + schema.tables)
        }
        let drops = try await session.execute(schema.recording(version: schema.version, hasFunctions: true))
        for drop in drops { try await session.script(drop) }
        if !schema.functions.isEmpty { try await session.script(schema.functions) }
    }

    /// - Throws: ``NotReady`` if the database has tables of the fleet, but no record of their versions.
    private func hasHistory() async throws -> Bool {
        let found = try await pool.execute(SQL.migrationLayout())
        if found.hasHistory || !found.hasTables { return found.hasHistory }
        throw NotReady(
            "the schema gaia has tables, but gaia.migration does not say which version they have; restore that table if it is lost. "
                + "If a development build before commit cd6d4786 has made them, they cannot be migrated: let that build finish its "
                + "jobs, and give this program a new database")
    }

    /// - Throws: ``NotReady`` if this program is too old for the database, or does not know the version of one of these schemas.
    package func schemaStatus(_ schemas: [Schema]) async throws -> SchemaStatus {
        guard try await hasHistory() else { return .empty }
        let history = try SchemaHistory(await pool.execute(SQL.migrationHistory()))
        try history.refuseNewer(besides: schemas)
        let behind = try schemas.filter { try ![.current, .replaced].contains(history.state(of: $0)) }
        if !behind.isEmpty { return .behind(behind.map(\.name)) }
        let ahead = try schemas.filter { try history.state(of: $0) == .replaced }
        return ahead.isEmpty ? .current : .ahead(ahead.map(\.name))
    }
}

extension PostgresSession {
    /// Runs a script that can refuse the database with the SQLSTATE `GA100`. Its message says why, and its hint says what to do.
    func migrationScript(_ sql: String) async throws {
        do {
            try await script(sql)
        } catch {
            guard error.sqlState == "GA100" else { throw error }
            throw NotReady("\(error.message); \(error.hint ?? "")")
        }
    }
}

extension Schema {
    /// Adds a row to `gaia.migration`, and returns the statements that drop the functions that are gone.
    fileprivate func recording(version: Int, hasFunctions: Bool) -> PostgresQuery<[String]> {
        SQL.migrationRecord(
            name: name, namespace: namespace, version: version, release: release, oldestRelease: oldestRelease,
            functionsHash: hasFunctions ? functionsHash : nil, functions: hasFunctions ? functions : nil)
    }
}
