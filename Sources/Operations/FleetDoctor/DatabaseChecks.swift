import FleetModel
import FleetStatus
import FleetStore

/// Checks of the database: schema, durability, load and roles.
enum DatabaseChecks {
    static func findings(_ deployment: Deployment) -> [Finding] {
        guard let database = deployment.database else { return [] }
        return schema(database) + server(database.server) + commits(database)
            + load(database.server, deployment.needs.thresholds) + roles(database.roles)
    }

    private static func schema(_ database: DatabaseState) -> [Finding] {
        switch database.schema {
        case .current: []
        case .empty:
            [
                Finding(
                    .schemaBehind, "database", "The database has no schema for the fleet.",
                    remedy: "run gaia migrate as the owner of the schema",
                    advice: "migrate the database as the owner of the schema")
            ]
        case .behind(let names):
            [
                Finding(
                    .schemaBehind, "database",
                    "The schema is older than this program's: \(names.joined(separator: ", ")).",
                    remedy: "run gaia migrate as the owner of the schema",
                    advice: "migrate the database as the owner of the schema")
            ]
        case .ahead(let names):
            [
                Finding(
                    .schemaAhead, "database",
                    "The schema is newer than this program's: \(names.joined(separator: ", ")).",
                    remedy: "upgrade this program; until then it keeps working, because newer schemas are compatible")
            ]
        }
    }

    static let oldestVersion = 150_000

    private static func server(_ server: DatabaseState.Server) -> [Finding] {
        var findings: [Finding] = []
        if server.version < oldestVersion {
            findings.append(
                Finding(
                    .databaseVersion, "database", "The server is PostgreSQL \(server.version / 10_000).",
                    remedy: "upgrade to PostgreSQL 15 or later"))
        }
        if server.isStandby {
            findings.append(
                Finding(
                    .databaseStandby, "database", "The server is in recovery.",
                    remedy: "set GAIA_DATABASE_URL to the primary, or to all hosts with target_session_attrs=read-write"
                )
            )
        }
        if server.encoding != "UTF8" {
            findings.append(
                Finding(
                    .databaseEncoding, "database", "The encoding is \(server.encoding).",
                    remedy: "create the database again: create database … encoding 'UTF8' template template0",
                    advice: "create the database again, with the encoding UTF8"))
        }
        return findings
    }

    // MARK: Commits

    private static func commits(_ database: DatabaseState) -> [Finding] {
        let server = database.server
        var findings: [Finding] = []
        func setting(_ fault: Fault, _ name: String) {
            findings.append(
                Finding(
                    fault, "database", "\(name) is off.", remedy: "set \(name) = on in postgresql.conf and reload"))
        }
        if !server.fsync { setting(.fsyncOff, "fsync") }
        if !server.fullPageWrites { setting(.fullPageWritesOff, "full_page_writes") }
        if !server.autovacuum { setting(.autovacuumOff, "autovacuum") }
        if server.synchronousCommit == "off" {
            findings.append(
                Finding(
                    .synchronousCommitOff, "database", "synchronous_commit is off.",
                    remedy: "set synchronous_commit = on in postgresql.conf; alter database … reset synchronous_commit",
                    advice: "turn it on for the server and the database")
            )
        }
        for role in database.roles where role.commitsAsynchronously {
            findings.append(
                Finding(
                    .synchronousCommitOff, "role \(role.name)", "synchronous_commit is off for this role.",
                    remedy: "run alter role \(role.name) reset synchronous_commit, and the same with in database NAME",
                    advice: "reset it for this role"))
        }
        for standby in database.standbys where standby.isSynchronous == false {
            findings.append(
                Finding(
                    .standbyAsynchronous, "standby \(standby.name)", "Commits do not wait for this standby.",
                    remedy: "name it in synchronous_standby_names and keep synchronous_commit = on, or never promote it"
                ))
        }
        return findings
    }

    // MARK: Load

    private static func load(_ server: DatabaseState.Server, _ thresholds: Thresholds) -> [Finding] {
        var findings: [Finding] = []
        for (usage, what) in [
            (server.connections, "max_connections"), (server.ownConnections, "the database's own limit"),
        ]
        where usage.limit >= 0 && Double(usage.used) > Double(usage.limit) * thresholds.connectionShareMax {
            findings.append(
                Finding(
                    .connectionsNearLimit, "database",
                    "\(usage.used) of \(usage.limit) connections are in use (\(what)).",
                    remedy:
                        "raise the limit, lower database.pool_size, or use PgBouncer (docs/scaling.md)"))
        }
        if let age = server.oldestTransaction, age > thresholds.transactionAgeMax {
            findings.append(
                Finding(
                    .transactionOld, "database", "A transaction has been open for \(age).",
                    remedy:
                        "find it: select pid, usename, query from pg_stat_activity order by xact_start; end it, and set "
                        + "idle_in_transaction_session_timeout",
                    advice: "end it, and set idle_in_transaction_session_timeout"))
        }
        if let time = server.vanishedAfter, time > thresholds.vanishedSessionMax {
            findings.append(
                Finding(
                    .keepaliveSlow, "database",
                    "If a machine disappears, its sessions end only after \(time).",
                    remedy: "set tcp_keepalives_idle = 15, tcp_keepalives_interval = 5 and tcp_keepalives_count = 3 in "
                        + "postgresql.conf and reload; this applies to new connections"))
        }
        return findings
    }

    // MARK: Roles

    private static func roles(_ roles: [DatabaseState.Role]) -> [Finding] {
        Dictionary(grouping: roles, by: \.name).sorted { $0.key < $1.key }.flatMap { name, entries -> [Finding] in
            let place = "role \(name)"
            let part = Set(entries.map(\.part)).sorted().joined(separator: " and ")
            var findings: [Finding] = []
            if Set(entries.map(\.part)).count > 1 {
                findings.append(
                    Finding(
                        .databaseRoleShared, place, "Different kinds of processes are connected as this role: \(part).",
                        remedy:
                            "create separate roles with configs/postgresql/roles.sql, and set GAIA_DATABASE_URL for each"
                    ))
            }
            let wide = Set(entries.flatMap(\.wide)).sorted()
            if !wide.isEmpty {
                findings.append(
                    Finding(
                        .databaseRoleWide, place, "This \(part) role \(wide.joined(separator: ", ")).",
                        remedy: "use a role that does not own the schema: configs/postgresql/roles.sql"))
            }
            let missing = Set(entries.flatMap(\.missing)).sorted()
            if !missing.isEmpty {
                let more = missing.count > 3 ? " and \(missing.count - 3) more" : ""
                findings.append(
                    Finding(
                        .grantMissing, place,
                        "This \(part) role lacks \(missing.prefix(3).joined(separator: ", "))\(more).",
                        remedy: "run configs/postgresql/roles.sql again"))
            }
            return findings
        }
    }
}
