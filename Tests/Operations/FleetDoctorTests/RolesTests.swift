import AllFeatures
import FeatureTestKit
import FleetBroker
import FleetHost
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// Tests `configs/postgresql/roles.sql` with a real database.
@Suite("Database roles", .wholeProduct, .timeLimit(.minutes(30)))
struct RolesTests {
    @Test("Dispatcher and worker can run jobs with their roles, and a monitor can read the ledger")
    func work() async throws {
        try await LedgerRoles.use { roles in
            let monitor = ["GAIA_DATABASE_URL": try roles.url(.monitor)]
            try await ProgramGroup.use(environment: roles.place.environment) { programs in
                let dispatcher = try await programs.serve(
                    "dispatcher", "dispatcher", ["GAIA_DATABASE_URL": try roles.url(.dispatcher)])
                let worker = try await programs.serve(
                    "worker", "worker", ["GAIA_DATABASE_URL": try roles.url(.worker), "GAIA_WORKER_SUBSYSTEMS": "gaia"])
                for arguments in [["--key", "now"], ["--key", "later", "--delay", "100ms"]] {
                    let run = try await Program.run(
                        try Program.gaia, ["enqueue", "--type", "gaia.noop.v1", "--wait"] + arguments,
                        environment: roles.place.environment)
                    #expect(run.status == .exited(0), "\(run.output)")
                }
                for arguments in [
                    ["status"], ["job", "show", "later"], ["job", "explain", "later"], ["dead", "list"],
                ] {
                    let run = try await Program.run(
                        try Program.gaia, arguments, environment: roles.place.environment.merging(monitor) { $1 })
                    #expect(run.status == .exited(0), "\(arguments): \(run.output)")
                }
                for child in [worker, dispatcher] { #expect(try await child.stop(grace: testTimeout) == .exited(0)) }
            }
        }
    }

    @Test("An operator can pause, limit and cancel jobs, but a monitor cannot")
    func operators() async throws {
        try await LedgerRoles.use { roles in
            for (part, isAllowed) in [(LedgerRoles.Part.monitor, false), (.operator, true)] {
                let environment = roles.place.environment.merging(["GAIA_DATABASE_URL": try roles.url(part)]) { $1 }
                for arguments in [
                    ["pause", "api"], ["limit", "set", "api.host.*", "--rate", "5"],
                    ["job", "cancel", "k", "--subsystem", "api"],
                ] {
                    let run = try await Program.run(try Program.gaia, arguments, environment: environment)
                    #expect((run.status == .exited(0)) == isAllowed, "\(arguments) as \(part): \(run.output)")
                }
            }
        }
    }

    @Test("An application can signal and record steps without any right on tables, and the fleet's roles do the rest")
    func steps() async throws {
        try await LedgerRoles.use { roles in
            // The monitor's role stands in for that of an application.
            try await roles.administer(
                """
                revoke \(roles[.reader]) from \(roles[.monitor]);
                grant \(roles[.signal]), \(roles[.step]) to \(roles[.monitor]);
                select gaia.set_grants('\(roles[.monitor])', 'signal:test', 'work:test');
                """)
            let (application, database) = (try roles.database(.monitor), try roles.database(.worker))
            try await withPool(database) { pool in
                let ledger = Ledger(store: FleetStore(pool: pool), pool: pool, configuration: database)
                let claim = try await ledger.own("k", by: ledger.worker())
                let (steps, id) = (StepStore(ledger.store), ClaimID(Ledger.identity("k"), token: claim.token))
                #expect(try await steps.write(.signal("go", within: nil), step: "wait", of: id) == .waiting)
                let calls = "select gaia.signal('test/k', 'go'), gaia.record_step('test/k', \(claim.token), 'book')"
                #expect(try await !isRefused(Self.writable + calls, application))
                #expect(try await isRefused("select from gaia.signal", application))
                _ = try await ledger.store.followWakes(atMost: 10, term: ledger.store.beginTerm(name: "d"))
                let answers = try await steps.recordedSteps(of: id.identity).values.map { $0.answer }
                #expect(answers.count == 2 && !answers.contains(.waiting))
            }
        }
    }

    @Test("The ledger knows the same internal types as the features")
    func internalTypes() async throws {
        try await LedgerRoles.use { roles in
            let statement = PostgresStatement(
                name: "test-internal", sql: "select scope from gaia.guarded_job where is_internal")
            let known = try await withPool(try roles.database(.monitor)) { pool in
                try await pool.execute(statement).map { try $0.get(0, as: String.self) }
            }
            #expect(Set(known) == Set(Features.standard.all.flatMap(\.internalTypes)))
        }
    }

    @Test("Only the owner can change the schema")
    func noDDL() async throws {
        let parts = [LedgerRoles.Part.worker, .dispatcher, .web, .operator, .monitor]
        try await LedgerRoles.use { roles in
            for part in parts {
                let database = try roles.database(part)
                for sql in [
                    "create table gaia.more (x int)", "create schema more", "drop table gaia.waiter",
                    "alter table gaia.job add column more int", "truncate gaia.waiter",
                    "update gaia.migration set signatures = '{}'",
                    "create or replace function gaia.with_error(errors jsonb, error jsonb) returns jsonb language sql as 'select $1'",
                ] {
                    #expect(try await isRefused(Self.writable + sql, database), "\(part): \(sql)")
                }
            }
        }
    }

    @Test("A monitor cannot write to any table, even if it turns off its read-only transactions")
    func readOnly() async throws {
        try await LedgerRoles.use { roles in
            let monitor = try roles.database(.monitor)
            for sql in [
                "insert into gaia.pause (scope, reason) values ('api', '')", "delete from gaia.worker",
                "update gaia.leader set term = 1", "select gaia.cancel('api', 'k')",
                "select nextval('gaia.lock_number')", "select gaia.signal('api/k', 'go')",
                "select gaia.record_step('api/k', 1, 'book')", "select gaia.cancel_run('nightly')",
                "select gaia.lock_try('n', 'me', '1 minute')", "select gaia.enqueue('gaia.noop.v1', '{}', 'k')",
            ] {
                #expect(
                    try await isRefused(Self.writable + sql, monitor), "\(sql)")
            }
            try await withPool(monitor) { pool in try await pool.script("select count(*) from gaia.job") }
        }
    }

    @Test(
        "The roles get privileges on new tables without running the file again, and running it again changes nothing",
        .long)
    func later() async throws {
        try await LedgerRoles.use { roles in
            try await withPool(try roles.database(.owner)) { pool in
                try await pool.script(
                    """
                    create table gaia.later (x int generated always as identity, y int);
                    create function gaia.later() returns int language sql as 'select 1';
                    """)
            }
            let sql = "insert into gaia.later (y) values (gaia.later())"
            for _ in 1...2 {
                #expect(try await !isRefused(sql, roles.database(.worker)))
                #expect(
                    try await isRefused(
                        Self.writable + sql, roles.database(.monitor)))
                #expect(try await !isRefused("select * from gaia.later", roles.database(.monitor)))
                try await roles.run()
            }
        }
    }

    @Test("The owner can apply migrations, and the other roles can use what they add", .long)
    func laterTables() async throws {
        let migrations = [
            "create table gaia.later (id bigserial primary key);",
            "create index concurrently later_id on gaia.later (id);",
        ]
        try await LedgerRoles.use { roles in
            try await withPool(try roles.database(.owner)) { pool in
                let store = FleetStore(pool: pool)
                try await store.migrate([Schema(name: "later", tables: "select;")])
                try await store.migrate([Schema(name: "later", tables: "select;", migrations: migrations)])
            }
            #expect(try await isRefused("insert into gaia.later default values", roles.database(.worker)) == false)
            #expect(try await isRefused("select from gaia.later", roles.database(.monitor)) == false)
        }
    }

    @Test("The file changes the owner of a schema that another role has created", .long)
    func handedOver() async throws {
        try await LedgerRoles.use { roles in
            // Give the schema back to the superuser, as in a fleet without roles.
            try await roles.administer("reassign owned by \(roles[.owner]) to current_user")
            #expect(try await isRefused("alter table gaia.job add column more int", roles.database(.owner)))
            try await roles.run()
            try await withPool(try roles.database(.owner)) { pool in
                try await pool.script(
                    "alter table gaia.job add column more int; alter sequence gaia.lock_number cache 1")
                #expect(try await FleetStore(pool: pool).migrate(Features.standard.schemas) == [])
            }
        }
    }

    /// Turns off the read-only transactions of a monitor.
    private static let writable = "set default_transaction_read_only = off; commit; "

    /// Whether PostgreSQL refuses the statement because of a missing privilege.
    private func isRefused(_ sql: String, _ database: PostgresConfiguration) async throws -> Bool {
        try await withPool(database) { pool in
            do {
                try await pool.script(sql)
                return false
            } catch let error as PostgresError where error.sqlState == "42501" {
                return true
            }
        }
    }
}
