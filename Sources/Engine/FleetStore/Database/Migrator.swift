import FleetModel
import PostgresClient

extension FleetStore {
    /// Creates the schemas that are missing, in this order, and applies functions that have changed. Other schemas stay as they are.
    ///
    /// Several processes can call this at the same time: one migrates, and the others wait and find nothing to do. All changes are one
    /// transaction, so if one fails, the database stays as it was.
    ///
    /// Constraints that a schema adds as `not valid` are validated afterwards, while the fleet works: on a large table that takes
    /// minutes. If that is interrupted, the next call continues it.
    ///
    /// - Parameter revertsFunctions: also applies functions that a later migration has replaced.
    /// - Returns: the names of the schemas that were applied.
    /// - Throws: ``NotReady`` if the database has other tables than a schema.
    @discardableResult
    package func migrate(_ schemas: [Schema], revertsFunctions: Bool = false) async throws -> [String] {
        let applied: [String] = try await pool.withTransaction { session in
            // Another migration can take longer than the usual limit for locks. The statement's own limit still holds.
            try await session.script("set local lock_timeout = 0; set local client_min_messages = warning")
            _ = try await session.execute(SQL.migrationLock, [.int64(Self.migrationLock)])
            try await session.script("create schema if not exists gaia;\n\(SQL.migrationTable.sql)")
            let history = try SchemaHistory(await session.execute(SQL.migrationHistory))
            let due = try schemas.filter {
                let state = try history.state(of: $0)
                return state != .current && (state != .replaced || revertsFunctions)
            }
            if !history.isEmpty, !due.isEmpty { try await session.script(SQL.migrationLockTables.sql) }
            for schema in due {
                if try history.state(of: schema) == .missing {
                    try await session.script("create schema if not exists \(schema.namespace);\n\(schema.tables)")
                }
                let drops = try await session.execute(
                    SQL.migrationRecord,
                    [
                        .text(schema.name), .text(schema.namespace), .int64(schema.tablesHash),
                        .int64(schema.functionsHash), .text(schema.functions),
                    ])
                for drop in drops { try await session.script(try drop.get(0, as: String.self)) }
                if !schema.functions.isEmpty { try await session.script(schema.functions) }
            }
            return due.map(\.name)
        }
        let validations = try await pool.execute(SQL.migrationValidations).map { try $0.get(0, as: String.self) }
        for validation in validations { try await pool.script(validation) }
        return applied
    }

    /// - Throws: ``NotReady`` if the database has other tables than a schema.
    package func schemaStatus(_ schemas: [Schema] = [.engine]) async throws -> SchemaStatus {
        guard try await pool.execute(SQL.migrationTableExists).single().get(0, as: Bool.self) else { return .empty }
        let history = try SchemaHistory(await pool.execute(SQL.migrationHistory))
        let behind = try schemas.filter { try [.missing, .outdated].contains(history.state(of: $0)) }
        if !behind.isEmpty { return .behind(behind.map(\.name)) }
        let ahead = try schemas.filter { try history.state(of: $0) == .replaced }
        return ahead.isEmpty ? .current : .ahead(ahead.map(\.name))
    }
}

/// The rows of `gaia.migration`. A hash does not say which of two programs is newer, but the order of these rows does.
private struct SchemaHistory {
    enum State { case missing, outdated, current, replaced }

    private var hashes: [String: [(tables: Int64, functions: Int64)]] = [:]

    var isEmpty: Bool { hashes.isEmpty }

    init(_ rows: PostgresRows) throws {
        for row in rows {
            guard let tables = try row.get(1, as: Int64?.self) else { throw Self.incompatible("gaia") }
            hashes[try row.get(0, as: String.self), default: []].append((tables, try row.get(2, as: Int64.self)))
        }
    }

    func state(of schema: Schema) throws -> State {
        guard let applied = hashes[schema.name], let last = applied.last else { return .missing }
        guard last.tables == schema.tablesHash else { throw Self.incompatible(schema.name) }
        if last.functions == schema.functionsHash { return .current }
        return applied.contains { $0.functions == schema.functionsHash } ? .replaced : .outdated
    }

    private static func incompatible(_ name: String) -> NotReady {
        NotReady(
            "an incompatible build created the schema '\(name)': its tables differ from this program's; "
                + "finish its jobs with that build, then run 'gaia migrate' on an empty database")
    }
}
