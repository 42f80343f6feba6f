import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Migrations")
struct MigrationTests {
    /// The schema of a feature, with these definitions.
    private static func toy(_ functions: String...) -> Schema {
        Schema(name: "toy", namespace: "toy", tables: "create table toy.thing (id integer);", functions: functions)
    }

    private static func answer(_ value: Int, returns type: String = "integer") -> String {
        "create or replace function toy.answer() returns \(type) language sql as $$ select \(value) $$;"
    }

    private static func number(_ sql: String, _ ledger: Ledger) async throws -> Int {
        let statement = PostgresStatement(name: "test-\(sql.hashValue)", sql: "select (\(sql))::int8")
        return try await ledger.pool.execute(statement).single().get(0)
    }

    @Test("If eight processes migrate at once, one applies all schemas and the others find nothing to do")
    func together() async throws {
        let schemas = [.engine, Self.toy()]
        try await Ledger.with(migrated: false) { ledger in
            #expect(try await ledger.store.schemaStatus([.engine]) == .empty)
            let taken = try await withThrowingTaskGroup(of: [String].self) { group in
                for _ in 0..<8 { group.addTask { try await ledger.store.migrate(schemas) } }
                return try await group.reduce(into: [[String]]()) { $0.append($1) }
            }
            #expect(taken.filter { !$0.isEmpty } == [["engine", "toy"]])
            #expect(try await ledger.store.schemaStatus(schemas) == .current)
            #expect(try await Self.number("select count(*) from gaia.migration", ledger) == 2)
            #expect(try await ledger.store.migrate(schemas) == [])
        }
    }

    @Test("If a schema fails, the schemas before it are rolled back too")
    func failing() async throws {
        try await Ledger.with(migrated: false) { (ledger: Ledger) async throws -> Void in
            let broken = Self.toy("select 1 / 0;")
            let error = await #expect(throws: PostgresError.self) { try await ledger.store.migrate([.engine, broken]) }
            #expect(error?.sqlState == "22012")
            #expect(try await ledger.store.schemaStatus([.engine]) == .empty)
            #expect(try await Self.number("select count(*) from pg_tables where schemaname = 'gaia'", ledger) == 0)
            #expect(try await ledger.store.migrate([.engine]) == ["engine"])
            await #expect(throws: PostgresError.self) { try await ledger.store.migrate([.engine, broken]) }
            #expect(try await ledger.store.schemaStatus([.engine, broken]) == .behind(["toy"]))
        }
    }

    @Test("Without a schema a program does not start, and says what to run; the next migration adds only that schema")
    func readiness() async throws {
        let schemas = [.engine, Self.toy()]
        try await Ledger.with(migrated: false) { ledger in
            for count in 1...schemas.count {
                let error = await #expect(throws: NotReady.self) { try await Self.start(schemas, ledger) }
                #expect(error?.description.contains("run: gaia migrate") == true)
                #expect(try await ledger.store.migrate(Array(schemas.prefix(count))) == [schemas[count - 1].name])
            }
            try await Self.start(schemas, ledger)
        }
    }

    private static func start(_ schemas: [Schema], _ ledger: Ledger) async throws {
        try await ledger.store.awaitReady(
            ledger.configuration, schemas: schemas, limit: .seconds(20), logger: Ledger.logger)
    }

    @Test("An older program starts with newer functions, and puts its own back only if asked")
    func rollingDeploy() async throws {
        let (old, new) = ([Self.toy(Self.answer(1))], [Self.toy(Self.answer(2))])
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate(old)
            #expect(try await ledger.store.schemaStatus(new) == .behind(["toy"]))
            #expect(try await ledger.store.migrate(new) == ["toy"])
            #expect(try await ledger.store.schemaStatus(old) == .ahead(["toy"]))
            try await Self.start(old, ledger)
            #expect(try await ledger.store.migrate(old) == [])
            #expect(try await Self.number("toy.answer()", ledger) == 2)
            #expect(try await ledger.store.migrate(old, revertsFunctions: true) == ["toy"])
            #expect(try await Self.number("toy.answer()", ledger) == 1)
            #expect(try await ledger.store.schemaStatus(old) == .current)
        }
    }

    @Test("A function is replaced in place; what was removed or has another signature is dropped")
    func replacing() async throws {
        let others = """
            create or replace view toy.answers as select toy.answer();
            create or replace function toy.note() returns trigger language plpgsql as $$ begin return new; end $$;
            create or replace trigger noted before insert on toy.thing for each row execute function toy.note();
            """
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy(Self.answer(1), others)])
            let id = try await Self.number("'toy.answer'::regproc::oid", ledger)
            try await ledger.store.migrate([Self.toy(Self.answer(2), others)])
            #expect(try await Self.number("'toy.answer'::regproc::oid", ledger) == id)
            try await ledger.store.migrate([Self.toy(Self.answer(3, returns: "bigint"))])
            #expect(try await Self.number("toy.answer()", ledger) == 3)
            #expect(
                try await Self.number("select count(*) from pg_proc where pronamespace = 'toy'::regnamespace", ledger)
                    == 1)
            #expect(try await Self.number("select count(*) from pg_views where schemaname = 'toy'", ledger) == 0)
        }
    }

    @Test("The functions of the engine can be applied again")
    func again() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script("update gaia.migration set functions_hash = 0")
            #expect(try await ledger.store.migrate([.engine]) == ["engine"])
            #expect(try await ledger.store.schemaStatus([.engine]) == .current)
        }
    }

    private static let column = "alter table toy.thing add column note text;"
    private static let index = "-- Notes are unique.\ncreate unique index concurrently thing_note on toy.thing (note);"

    /// A later release of ``toy(_:)``, whose function returns `answer`.
    private static func later(
        _ migrations: [String], answer: Int = 2, release: String = "90.9.0", oldest: String = "0.0.0"
    ) -> [Schema] {
        let tables = "create table toy.thing (id integer, note text);"
        return [
            Schema(
                name: "toy", namespace: "toy", tables: tables, migrations: migrations, functions: [Self.answer(answer)],
                release: release, oldestRelease: oldest)
        ]
    }

    private static func hasIndex(_ ledger: Ledger) async throws -> Bool {
        try await number("select indisvalid::int from pg_index where indexrelid = 'toy.thing_note'::regclass", ledger)
            == 1
    }

    @Test("A new database gets the current tables, and later only the migrations that follow")
    func fresh() async throws {
        try await Ledger.with(migrated: false) { (ledger: Ledger) async throws -> Void in
            #expect(try await ledger.store.migrate([], ifPresent: Self.later([Self.column])) == [])
            #expect(try await ledger.store.migrate(Self.later([Self.column])) == ["toy"])
            let next = Self.later([Self.column, Self.index])
            #expect(try await ledger.store.schemaStatus(next) == .behind(["toy"]))
            #expect(try await ledger.store.migrate([], ifPresent: next) == ["toy"])
            #expect(try await Self.hasIndex(ledger))
        }
    }

    @Test("If six processes migrate at once, each migration runs once, also one that builds an index")
    func migratingTogether() async throws {
        let new = Self.later([Self.column, Self.index, "insert into toy.thing (id) values (1);"])
        try await Ledger.with(migrated: false) { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy()])
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<6 { group.addTask { _ = try await ledger.store.migrate(new) } }
                try await group.waitForAll()
            }
            #expect(try await Self.number("select count(*) from toy.thing", ledger) == 1)
            #expect(try await Self.hasIndex(ledger))
            #expect(try await ledger.store.schemaStatus(new) == .current)
        }
    }

    @Test("After a failed index build, the old program still starts, and the next migration builds the index again")
    func interrupted() async throws {
        let (old, new) = ([Self.toy(Self.answer(1))], Self.later([Self.column, Self.index]))
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate(old)
            try await ledger.pool.script("insert into toy.thing values (1), (2)")
            let repeating = Self.later([Self.column + "update toy.thing set note = 'same';", Self.index])
            await #expect(throws: PostgresError.self) { try await ledger.store.migrate(repeating) }
            #expect(try await Self.hasIndex(ledger) == false)
            try await Self.start(old, ledger)
            #expect(try await ledger.store.migrate(old) == [])
            #expect(try await ledger.store.schemaStatus(new) == .behind(["toy"]))
            try await ledger.pool.script("delete from toy.thing where id = 2")
            #expect(try await ledger.store.migrate(new) == ["toy"])
            #expect(try await Self.hasIndex(ledger))
        }
    }

    @Test("A failed index build is also repeated for the table of workers, which the migration itself reads")
    func interruptedOnWorkers() async throws {
        let index = "create unique index concurrently worker_release on gaia.worker (version);"
        let new = [Schema(name: "toy", tables: "", migrations: [index])]
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Schema(name: "toy", tables: "")])
            for name in ["a", "b"] { _ = try await ledger.worker(name) }
            await #expect(throws: PostgresError.self) { try await ledger.store.migrate(new) }
            try await ledger.pool.script("delete from gaia.worker")
            try await ledger.store.migrate(new)
            #expect(try await ledger.store.schemaStatus(new) == .current)
        }
    }

    @Test("If the server still builds the index of a killed migration, the next one waits and keeps that index")
    func orphanedBuild() async throws {
        let building = "select count(*) from pg_stat_progress_create_index where datname = current_database()"
        try await Ledger.with(migrated: false) { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate(Self.later([Self.column]))
            let tasks: [Task<Void, any Error>] = try await ledger.pool.withTransaction { session in
                // The build waits for this transaction.
                try await session.script("insert into toy.thing values (1)")
                let build = Task<Void, any Error> { try await ledger.pool.script(Self.index) }
                try await eventually("the build") { try await Self.number(building, ledger) == 1 }
                let new = Self.later([Self.column, Self.index])
                let (lines, progress) = AsyncStream<String>.makeStream()
                let next = Task<Void, any Error> {
                    defer { progress.finish() }
                    _ = try await ledger.store.migrate(new, progress: { progress.yield($0) })
                }
                let line = await lines.first { _ in true }
                #expect(line?.hasPrefix("waiting for another migration") == true)
                return [build, next]
            }
            for task in tasks { try await task.value }
            #expect(try await Self.hasIndex(ledger))
        }
    }

    @Test("While a migration waits for a long transaction, other statements go on")
    func waiting() async throws {
        let waiting = "select count(*) from pg_locks where relation = 'toy.thing'::regclass and not granted"
        try await Ledger.with(migrated: false) { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy()])
            let task: Task<[String], any Error> = try await ledger.pool.withTransaction { session in
                try await session.script("select from toy.thing")
                let task = Task<[String], any Error> { try await ledger.store.migrate(Self.later([Self.column])) }
                try await eventually("the migration waits") { try await Self.number(waiting, ledger) > 0 }
                try await ledger.pool.script("insert into toy.thing (id) values (1)")
                return task
            }
            #expect(try await task.value == ["toy"])
        }
    }

    @Test("An older release leaves a newer schema alone, also if the database never had it; a rollback can be undone")
    func rollback() async throws {
        let old = Self.later([], answer: 1, release: "90.9.0")
        let new = Self.later([Self.column], release: "90.10.0-rc.1", oldest: "90.9.0")
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate(new)
            try await Self.start(old, ledger)
            #expect(try await ledger.store.migrate(old) == [])
            #expect(try await ledger.store.migrate(old, revertsFunctions: true) == ["toy"])
            #expect(try await Self.number("toy.answer()", ledger) == 1)
            #expect(try await ledger.store.schemaStatus(new) == .behind(["toy"]))
            #expect(try await ledger.store.migrate(new) == ["toy"])
            #expect(try await Self.number("toy.answer()", ledger) == 2)
        }
    }

    @Test("A release that is too old for the database says so, and changes nothing")
    func tooOld() async throws {
        let old = [Schema.engine, Self.toy(Self.answer(1))]
        try await Ledger.with(migrated: false) { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate(Self.later([Self.column], oldest: "90.8.0"))
            let error = await #expect(throws: NotReady.self) { try await Self.start(old, ledger) }
            #expect(error?.description.contains("install 90.8.0 or later") == true)
            await #expect(throws: NotReady.self) { try await ledger.store.migrate(old, revertsFunctions: true) }
            #expect(try await Self.number("select count(*) from gaia.migration", ledger) == 1)
        }
    }

    @Test(
        "A migration changes nothing while a live worker is too old for it",
        arguments: [[], [Self.column]],
        ["state = 'gone'", "lease_until = now()", "version = '90.8.0'", "mode = 'remote'"])
    func oldWorker(migrations: [String], change: String) async throws {
        let new = Self.later(migrations, oldest: "90.8.0")
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy(Self.answer(1))])
            _ = try await ledger.worker("forgotten")
            let error = await #expect(throws: NotReady.self) { try await ledger.store.migrate(new) }
            #expect(error?.description.contains("the worker 'forgotten'") == true)
            #expect(try await Self.number("select count(*) from gaia.migration where name = 'toy'", ledger) == 1)
            try await ledger.pool.script("update gaia.worker set \(change)")
            #expect(try await ledger.store.migrate(new) == ["toy"])
        }
    }

    @Test(
        "A migration also notices an old worker that starts while it waits for the tables",
        arguments: [[], [Self.column]])
    func lateWorker(migrations: [String]) async throws {
        let new = Self.later(migrations, oldest: "90.8.0")
        let waiting = "select count(*) from pg_locks where relation = 'toy.thing'::regclass and not granted"
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy(Self.answer(1))])
            let task: Task<[String], any Error> = try await ledger.pool.withTransaction { session in
                try await session.script("select from toy.thing")
                let task = Task<[String], any Error> { try await ledger.store.migrate(new) }
                try await eventually("the migration waits") { try await Self.number(waiting, ledger) > 0 }
                _ = try await ledger.worker("late")
                return task
            }
            await #expect(throws: NotReady.self) { try await task.value }
        }
    }

    /// A later release of ``toy(_:)``, whose last migration needs a stopped fleet.
    private static func stopping(_ migrations: [String], functions: String) -> [Schema] {
        [
            Schema(
                name: "toy", namespace: "toy", tables: "", migrations: migrations,
                firstRollingVersion: migrations.count + 1, functions: [functions])
        ]
    }

    @Test("With a stopped fleet, all migrations and functions commit together, and no statement is limited to 5 s")
    func stoppedFleet() async throws {
        let migrations = [Self.column, Self.index, "select 1 / (current_setting('statement_timeout') <> '5s')::int;"]
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy(Self.answer(1))])
            let broken = Self.stopping(migrations, functions: "select toy.missing();")
            let error = await #expect(throws: PostgresError.self) { try await ledger.store.migrate(broken) }
            #expect(error?.sqlState == "42883")
            #expect(try await Self.number("select count(*) from gaia.migration where name = 'toy'", ledger) == 1)
            let new = Self.stopping(migrations, functions: Self.answer(2))
            #expect(try await ledger.store.migrate(new) == ["toy"])
            #expect(try await Self.hasIndex(ledger))
            #expect(try await Self.number("toy.answer()", ledger) == 2)
            #expect(try await ledger.store.schemaStatus(new) == .current)
        }
    }

    @Test("A migration that needs a stopped fleet refuses a worker of its own release, before all earlier migrations")
    func runningFleet() async throws {
        let new = Self.stopping([Self.column, Self.index], functions: Self.answer(2))
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.migrate([Self.toy(Self.answer(1))])
            _ = try await ledger.worker("forgotten")
            let error = await #expect(throws: NotReady.self) { try await ledger.store.migrate(new) }
            #expect(error?.description.contains("needs a stopped fleet, but 'forgotten'") == true)
            #expect(try await Self.number("select count(*) from gaia.migration where name = 'toy'", ledger) == 1)
        }
    }

    @Test("Constraints that a migration left unvalidated are validated by the next call")
    func validation() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.migrate([Self.toy()])
            // A migration leaves this if the process dies before the validation.
            try await ledger.pool.script(
                """
                insert into gaia.pause (scope) values ('a');
                alter table gaia.pause add constraint pause_scope check (scope <> '') not valid,
                    add constraint pause_reason check (reason <> 'none') not valid;
                alter table toy.thing add constraint thing_id check (id > 0) not valid;
                """)
            let unchecked = PostgresStatement(
                name: "test-unchecked", sql: "select 1 from pg_constraint where not convalidated")
            #expect(try await ledger.pool.execute(unchecked).count == 3)
            #expect(try await ledger.store.migrate([.engine]) == [])
            #expect(try await ledger.pool.execute(unchecked).isEmpty)
        }
    }
}
