import FleetModel
import PostgresClient

/// One step of the schema. New steps are added at the end. Once a step has been released, it never changes.
package struct Migration: Sendable, Equatable {
    package let version: Int32
    package let name: String
    let sql: String

    package init(version: Int32, name: String, sql: String) {
        self.version = version
        self.name = name
        self.sql = sql
    }

    package static let all: [Migration] = [
        step(1, "timeline and workers", EmbeddedText.m0000_timeline_sql + EmbeddedText.m0001_workers_sql),
        step(2, "jobs", EmbeddedText.m0002_jobs_sql),
        step(3, "job-types", EmbeddedText.m0003_job_types_sql),
        step(4, "job-functions", EmbeddedText.m0004_job_functions_sql),
        step(5, "locks", EmbeddedText.m0005_locks_sql),
        step(6, "limits", EmbeddedText.m0006_limits_sql),
        step(7, "dispatchers", EmbeddedText.m0007_dispatchers_sql),
        step(8, "pull-workers", EmbeddedText.m0008_pull_workers_sql),
        step(9, "offers", EmbeddedText.m0009_offers_sql),
        step(10, "pull-functions", EmbeddedText.m0010_pull_functions_sql),
        step(11, "dashboard", EmbeddedText.m0011_dashboard_sql),
        step(12, "outbox", EmbeddedText.m0012_outbox_sql),
        step(13, "usability", EmbeddedText.m0013_usability_sql),
        step(14, "usability-functions", EmbeddedText.m0014_usability_functions_sql),
        step(15, "gateway", EmbeddedText.m0015_gateway_sql),
        step(16, "memory", EmbeddedText.m0016_memory_sql),
        step(17, "workflows", EmbeddedText.m0017_workflows_sql),
        step(18, "releases", EmbeddedText.m0018_releases_sql),
        step(19, "failed upstreams", EmbeddedText.m0019_failed_upstreams_sql),
    ]

    private static func step(_ version: Int32, _ name: String, _ sql: String) -> Migration {
        Migration(version: version, name: name, sql: sql)
    }
}

/// The version of the database's schema, compared with the version that this program needs.
package enum SchemaStatus: Sendable, Equatable {
    case current(version: Int32)
    /// `gaia migrate` must run first.
    case behind(version: Int32, needed: Int32)
    /// A newer program has migrated the schema. Migrations only add, so this program can still use it.
    case ahead(version: Int32, known: Int32)
}

extension FleetStore {
    /// Brings the schema up to date. Several processes can call this at the same time: one migrates, and the others wait and find
    /// nothing to do. All steps are one transaction, so if one fails, the schema stays as it was.
    ///
    /// Constraints that a step adds as `not valid` are validated afterwards, while the fleet works: on a large table that takes
    /// minutes. If that is interrupted, the next call continues it.
    ///
    /// - Returns: the steps that were applied.
    @discardableResult
    package func migrate() async throws -> [Migration] {
        let applied = try await migrate(Migration.all)
        let validations = try await pool.execute(Self.openValidations).map { try $0.get(0, as: String.self) }
        for validation in validations { try await pool.script(validation) }
        return applied
    }

    @discardableResult
    package func migrate(_ steps: [Migration]) async throws -> [Migration] {
        try await pool.withTransaction { session in
            // Another migration can take longer than the usual limit for locks. The statement's own limit still holds.
            try await session.script("set local lock_timeout = 0")
            _ = try await session.execute(Self.migrationLockStatement, [.int64(Self.migrationLock)])
            try await session.script(
                """
                set local client_min_messages = warning;
                create schema if not exists gaia;
                create table if not exists gaia.migration (
                    version integer primary key,
                    name text not null,
                    applied_at timestamptz not null default now()
                );
                """)
            let applied = try Self.version(await session.execute(Self.appliedMigrations))
            let missing = steps.filter { $0.version > applied }
            if applied > 0, !missing.isEmpty {
                try await session.script(EmbeddedText.lock_tables_sql)
            }
            for migration in missing {
                try await session.script(migration.sql)
                _ = try await session.execute(
                    Self.recordMigration, [.int32(migration.version), .text(migration.name)])
            }
            return missing
        }
    }

    package func schemaStatus() async throws -> SchemaStatus {
        let needed = Migration.all.last?.version ?? 0
        let exists = try await pool.execute(Self.migrationTableExists)
        let version: Int32 =
            try exists.first?.get(0, as: Bool.self) == true
            ? try Self.version(await pool.execute(Self.appliedMigrations)) : 0
        if version < needed { return .behind(version: version, needed: needed) }
        return version > needed ? .ahead(version: version, known: needed) : .current(version: version)
    }

    /// The last of the applied steps.
    ///
    /// - Throws: ``NotReady`` if they are not the steps of this program. Then the version says nothing about the schema.
    private static func version(_ applied: PostgresRows) throws -> Int32 {
        var last: Int32 = 0
        for row in applied {
            last = try row.get(0)
            let name: String = try row.get(1)
            guard let step = Migration.all.first(where: { $0.version == last }), step.name != name else { continue }
            throw NotReady(
                "an incompatible build created this schema: its migration \(last) is '\(name)', not '\(step.name)'; "
                    + "finish its jobs with that build, then run 'gaia migrate' on an empty database")
        }
        return last
    }

    private static let migrationLockStatement = PostgresStatement(
        name: "gaia-migration-lock", sql: "select pg_advisory_xact_lock($1::int8)")
    /// Validates all new constraints of a table in one scan.
    private static let openValidations = PostgresStatement(
        name: "gaia-migration-validations",
        sql: """
            select format('alter table %s %s', conrelid::regclass,
                string_agg(format('validate constraint %I', conname), ', ' order by conname))
            from pg_constraint where connamespace = 'gaia'::regnamespace and not convalidated group by conrelid
            """)
    private static let migrationTableExists = PostgresStatement(
        name: "gaia-migration-exists", sql: "select to_regclass('gaia.migration') is not null")
    private static let appliedMigrations = PostgresStatement(
        name: "gaia-migration-applied", sql: "select version, name from gaia.migration order by version")
    private static let recordMigration = PostgresStatement(
        name: "gaia-migration-record", sql: "insert into gaia.migration (version, name) values ($1, $2)")
}
