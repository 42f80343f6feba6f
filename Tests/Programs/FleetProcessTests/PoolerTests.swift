import FeatureTestKit
import FleetChaos
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import TestSupport
import Testing

extension TestFleet {
    fileprivate func holds(_ condition: String) async throws -> Bool {
        try await !store.pool.execute(PostgresStatement(name: "test-condition", sql: "select where \(condition)"))
            .isEmpty
    }

    fileprivate func wait(until condition: String) async throws {
        try await eventually(condition) { try await self.holds(condition) }
    }

    fileprivate func runJob(_ key: String) async throws {
        try await store.pool.script("select gaia.enqueue('gaia.noop.v1', '{}', '\(key)')")
        try await wait(until: "(select state = 'succeeded' from gaia.job where key = '\(key)')")
    }

    fileprivate var serverPort: Int { URLComponents(string: place.databaseURL)?.port ?? 0 }

    /// Runs `body` with programs that connect through PgBouncer.
    fileprivate static func behind(
        _ mode: PrivatePooler.Mode, _ body: @Sendable (TestFleet, ProgramGroup) async throws -> Void
    ) async throws {
        try await use(workers: 0) { fleet in
            try await PrivatePooler.with(mode, before: fleet.place.databaseURL) { url in
                var environment = fleet.place.environment.merging(ProgramGroup.endlessLease) { $1 }
                (environment["GAIA_DATABASE_URL"], environment["GAIA_WORKER_SUBSYSTEMS"]) = (url, "gaia")
                try await ProgramGroup.use(environment: environment) { try await body(fleet, $0) }
            }
        }
    }
}

@Suite("A fleet behind PgBouncer", .wholeProduct, .timeLimit(.minutes(30)))
struct PoolerTests {
    private static let direct = "GAIA_DATABASE_DIRECT_URL"
    private static let locks =
        "(select count(*) from gaia.advisory_lock where class in (\(FleetStore.livenessLockClass), \(FleetStore.leaderLockClass)))"

    @Test("A migration can build an index concurrently", arguments: PrivatePooler.Mode.allCases)
    func migration(_ mode: PrivatePooler.Mode) async throws {
        let tables = "create table gaia.thing (id integer);"
        let new = Schema(name: "toy", tables: tables, migrations: ["create index concurrently one on gaia.thing (id);"])
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.migrate([Schema(name: "toy", tables: tables)])
            try await PrivatePooler.with(mode, before: fleet.place.databaseURL) { url in
                let configuration = try PostgresConfiguration(url: url).patient
                try await withPool(configuration) { _ = try await FleetStore(pool: $0).migrate([new]) }
            }
            #expect(try await fleet.holds("(select indisvalid from pg_index where indexrelid = 'gaia.one'::regclass)"))
        }
    }

    @Test(
        "Without a direct URL, leases and polling replace locks and notifications",
        arguments: PrivatePooler.Mode.allCases)
    func fallback(_ mode: PrivatePooler.Mode) async throws {
        try await TestFleet.behind(mode) { fleet, programs in
            let first = try await programs.serve("dispatcher", "one", ["GAIA_DISPATCHER_GRACE_MS": "0"])
            let worker = try await programs.serve("worker", "w")
            try await fleet.runJob("fifo")
            try await fleet.store.setMode(.fair, of: "gaia")
            try await fleet.runJob("fair")
            for process in [first, worker] {
                #expect(try await process.awaitOutput(containing: Self.direct, within: testTimeout))
            }
            #expect(try await fleet.holds("\(Self.locks) = 0 and (select epoch = 1 from gaia.worker)"))
            try await eventually("a leader") { try await fleet.store.leader()?.leads == true }
            // Dispatchers with and without a session can take over.
            _ = try await programs.serve(
                "dispatcher", "two", mode == .session ? [Self.direct: fleet.place.databaseURL] : [:])
            for process in [first, worker] { try process.signal(SIGKILL) }
            try await fleet.wait(until: "(select name = 'two' from gaia.leader)")
            #expect(try await fleet.holds("(select state = 'live' from gaia.worker)"))
            try await fleet.store.pool.script("select fixture.shorten_lease('0')")
            try await fleet.wait(until: "(select state = 'gone' from gaia.worker)")
        }
    }

    @Test("Locks use the direct URL, and the fleet starts and goes on while only that URL fails", .long)
    func directURL() async throws {
        try await TestFleet.behind(.transaction) { fleet, programs in
            let link = try await FaultyLink.start(to: fleet.serverPort)
            let settings = [
                Self.direct: fleet.place.databaseURL.replacing(":\(fleet.serverPort)/", with: ":\(link.port)/")
            ]
            link.setDown(true)
            _ = try await programs.serve("dispatcher", "one", settings)
            let worker = try await programs.serve("worker", "w", settings)
            try await fleet.runJob("before")
            link.setDown(false)
            let usesLocks = "\(Self.locks) = 2 and (select has_lock and not is_leased from gaia.worker, gaia.leader)"
            try await fleet.wait(until: usesLocks)
            link.setDown(true)
            try await fleet.wait(until: "(select not has_lock and is_leased from gaia.worker, gaia.leader)")
            try await fleet.runJob("meanwhile")
            link.setDown(false)
            try await fleet.wait(until: usesLocks)
            try worker.signal(SIGKILL)
            try await fleet.wait(until: "(select state = 'gone' from gaia.worker)")
            try await link.close()
        }
    }

    @Test("A dispatcher leads with a lease while the server has no room for its session", .long)
    func fullServer() async throws {
        try await TestFleet.use(workers: 0) { (fleet: TestFleet) async throws -> Void in
            let role = "limited_\(UInt32.random(in: 0 ... .max))"
            var url = try #require(URLComponents(string: fleet.place.databaseURL))
            (url.user, url.password) = (role, role)
            let settings = ["GAIA_DATABASE_URL": url.string ?? ""]
            try await fleet.store.pool.script("create role \(role) login password '\(role)' in role current_user")
            try await ProgramGroup.use(environment: fleet.place.environment) {
                (programs: ProgramGroup) async throws -> Void in
                _ = try await programs.serve("dispatcher", "one", settings)
                let usesLock = "\(Self.locks) = 1 and (select not is_leased from gaia.leader)"
                try await fleet.wait(until: usesLock)
                try await fleet.store.pool.script("alter role \(role) connection limit 0")
                try await fleet.store.pool.script(
                    "select pg_terminate_backend(pid) from gaia.advisory_lock where class = \(FleetStore.leaderLockClass)"
                )
                try await fleet.wait(until: "(select is_leased from gaia.leader)")
                try await fleet.store.pool.script("alter role \(role) connection limit -1")
                try await fleet.wait(until: usesLock)
            }
            try await fleet.store.pool.script("drop role \(role)")
        }
    }

    @Test("A direct URL that leads to a pooler or to another database is refused", .long)
    func wrongDirectURL() async throws {
        try await TestFleet.behind(.transaction) { fleet, programs in
            let wrong = [
                ("worker", programs.environment["GAIA_DATABASE_URL"] ?? "", "connection pooler"),
                ("dispatcher", fleet.place.stack.databaseURL, "another database"),
            ]
            for (command, url, reason) in wrong {
                let process = try programs.start(command, "p", [Self.direct: url])
                #expect(await process.exitStatus(within: testTimeout) == .exited(69))
                let output = process.capturedOutput
                #expect(output.contains(reason) && output.contains(Self.direct), "\(output)")
            }
        }
    }

    @Test("If PgBouncer loses the server before the answer, the outcome is unknown")
    func lostAnswer() async throws {
        try await TestFleet.use(workers: 0) { (fleet: TestFleet) async throws -> Void in
            let link = try await FaultyLink.start(to: fleet.serverPort)
            let linked = fleet.place.databaseURL.replacing(":\(fleet.serverPort)/", with: ":\(link.port)/")
            try await PrivatePooler.with(.transaction, before: linked) { url in
                try await withPool(try PostgresConfiguration(url: url).patient) { pool in
                    let waiting = Task {
                        _ = try await pool.execute(PostgresStatement(name: "t", sql: "select pg_sleep(3600)"))
                    }
                    try await fleet.wait(
                        until:
                            "exists (select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep')"
                    )
                    link.setDown(true)
                    let error = await #expect(throws: PostgresError.self) { try await waiting.value }
                    #expect(error?.kind == .outcomeUnknown)
                }
            }
            try await link.close()
        }
    }
}
