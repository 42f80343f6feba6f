import FleetModel
import FleetStatus
import FleetStore

/// Checks of the database: schema, durability, load and roles.
extension Checks {
    func database(_ database: DatabaseState) {
        schema(database)
        server(database.server)
        commits(database)
        load(database.server)
        roles(database.roles)
    }

    private func schema(_ database: DatabaseState) {
        func behind(_ message: String) {
            add(
                .schemaBehind, "database", message, remedy: "run gaia migrate as the owner of the schema",
                advice: "migrate the database as the owner of the schema")
        }
        switch database.schema {
        case .current: break
        case .empty: behind("The database has no schema for the fleet.")
        case .behind(let names): behind("The schema is older than this program's: \(names.joined(separator: ", ")).")
        case .ahead(let names):
            add(
                .schemaAhead, "database", "The schema is newer than this program's: \(names.joined(separator: ", ")).",
                remedy: "upgrade this program; until then it keeps working, because newer schemas are compatible")
        }
    }

    private func server(_ server: DatabaseState.Server) {
        if server.version < 150_000 {
            add(
                .databaseVersion, "database", "The server is PostgreSQL \(server.version / 10_000).",
                remedy: "upgrade to PostgreSQL 15 or later")
        }
        if server.encoding != "UTF8" {
            add(
                .databaseEncoding, "database", "The encoding is \(server.encoding).",
                remedy: "create the database again: create database … encoding 'UTF8' template template0",
                advice: "create the database again, with the encoding UTF8")
        }
    }

    // MARK: Commits

    private func commits(_ database: DatabaseState) {
        let server = database.server
        func setting(_ fault: Fault, _ name: String) {
            add(
                fault, "database", "\(name) is off.", remedy: "set \(name) = on in postgresql.conf and reload")
        }
        if !server.fsync { setting(.fsyncOff, "fsync") }
        if !server.fullPageWrites { setting(.fullPageWritesOff, "full_page_writes") }
        if !server.autovacuum { setting(.autovacuumOff, "autovacuum") }
        if server.synchronousCommit == "off" {
            add(
                .synchronousCommitOff, "database", "synchronous_commit is off for the sessions of your applications.",
                remedy: "set synchronous_commit = on in postgresql.conf; alter database … reset synchronous_commit",
                advice: "turn it on for the server and the database")
        }
        for standby in database.standbys where standby.isSynchronous == false {
            add(
                .standbyAsynchronous, "standby \(standby.name)", "Commits do not wait for this standby.",
                remedy: "name it in synchronous_standby_names and keep synchronous_commit = on, or never promote it")
        }
    }

    // MARK: Load

    private func load(_ server: DatabaseState.Server) {
        if let age = server.oldestTransaction, age > thresholds.transactionAgeMax {
            add(
                .transactionOld, "database", "A transaction has been open for \(age).",
                remedy:
                    "find it: select pid, usename, query from pg_stat_activity order by xact_start; end it, and set "
                    + "idle_in_transaction_session_timeout",
                advice: "end it, and set idle_in_transaction_session_timeout")
        }
        if let time = server.vanishedAfter, time > thresholds.vanishedSessionMax {
            add(
                .keepaliveSlow, "database",
                "If a machine disappears, its sessions end only after \(time).",
                remedy: "set tcp_keepalives_idle = 15, tcp_keepalives_interval = 5 and tcp_keepalives_count = 3 in "
                    + "postgresql.conf, or with alter database; this applies to new connections")
        }
    }

    // MARK: Roles

    private func roles(_ roles: [DatabaseState.Role]) {
        // A fleet can have one role for everything. That role must own the schema, but need not be a superuser.
        let hasOneRole = Set(roles.map(\.name)).count == 1
        for (name, entries) in Dictionary(grouping: roles, by: \.name).sorted(by: { $0.key < $1.key }) {
            let place = "role \(name)"
            let part = Set(entries.map(\.part)).sorted().joined(separator: " and ")
            if !hasOneRole, Set(entries.map(\.part)).count > 1 {
                add(
                    .databaseRoleShared, place, "Different kinds of processes are connected as this role: \(part).",
                    remedy:
                        "create separate roles with configs/postgresql/roles.sql, and set GAIA_DATABASE_URL for each")
            }
            let wide = Set(entries.filter { !hasOneRole || $0.isSuperuser }.flatMap(\.wide)).sorted()
            if !wide.isEmpty {
                add(
                    .databaseRoleWide, place, "This \(part) role \(wide.joined(separator: ", ")).",
                    remedy: "use the roles of configs/postgresql/roles.sql (docs/how-to/hardening.md)")
            }
            let missing = Set(entries.flatMap(\.missing)).sorted()
            if !missing.isEmpty {
                let more = missing.count > 3 ? " and \(missing.count - 3) more" : ""
                add(
                    .grantMissing, place,
                    "This \(part) role lacks \(missing.prefix(3).joined(separator: ", "))\(more).",
                    remedy: "run configs/postgresql/roles.sql again")
            }
        }
    }
}
