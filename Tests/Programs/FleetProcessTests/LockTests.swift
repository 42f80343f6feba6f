import FeatureTestKit
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import FleetWorker
import Foundation
import Glibc
import PostgresClient
import TestSupport
import Testing

/// Worker processes that are killed or paused while their jobs hold locks.
@Suite("Locks of processes that end", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct LockCrashTests {
    private struct Effect: Equatable {
        var key: String
        var token: Int64
        var refused: Bool
    }

    /// The test's view of the locking service.
    private struct Scene: Sendable {
        let fleet: TestFleet
        let pool: PostgresPool

        func make() async throws {
            try await pool.script(
                """
                create table public.held (id bigint generated always as identity, key text, token bigint);
                create table public.gate (key text);
                create table public.effect (id bigint generated always as identity, key text, token bigint, refused text);
                """)
        }

        func enqueue(_ key: String, _ type: JobType = "test.guarded.v1") async throws {
            try await fleet.enqueue([
                Job(
                    type: type, key: key, payload: Array(#"{"lock":"ledger"}"#.utf8),
                    replyTo: fleet.mailbox.replyQueue)
            ])
        }

        func open(_ key: String) async throws { try await pool.script("insert into public.gate values ('\(key)')") }

        /// The token of the lock when the job holds it for the `times`th time.
        func held(_ key: String, times: Int = 1) async throws -> Int64 {
            try await eventually("\(key) to hold the lock, time \(times)") {
                let rows = try await pool.execute(
                    PostgresStatement(
                        name: "test-held", sql: "select token from public.held where key = $1 order by id"),
                    [.text(key)])
                return rows.count >= times ? try rows[times - 1].get(0, as: Int64.self) : nil
            }
        }

        func effects() async throws -> [Effect] {
            try await pool.execute(
                PostgresStatement(
                    name: "test-effects", sql: "select key, token, refused is not null from public.effect order by id")
            ).map { Effect(key: try $0.get(0), token: try $0.get(1), refused: try $0.get(2)) }
        }

        func waiters(_ count: Int) async throws {
            try await eventually("\(count) to wait") { try await fleet.store.locks().first?.waiters == count }
        }
    }

    private func service(
        _ fleet: TestFleet, _ name: String, _ settings: [String: String] = [:]
    ) async throws -> ChildProcess {
        let process = try Program.start(
            try Program.path("locking-service"), [],
            environment: fleet.place.environment.merging(["GAIA_WORKER_NAME": name]) { $1 }.merging(settings) { $1 })
        let isReady = try await process.awaitOutput(containing: "\(name) serves", within: testTimeout)
        try #require(isReady, "\(process.capturedOutput)")
        return process
    }

    private func play(_ body: (Scene, ProgramGroup) async throws -> Void) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.place.withPool { pool in
                let scene = Scene(fleet: fleet, pool: pool)
                try await scene.make()
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    _ = try await programs.serve("dispatcher", "dispatcher")
                    try await body(scene, programs)
                }
            }
        }
    }

    @Test("When a worker is killed, the next waiter gets its lock before the lease is over, with a higher token")
    func killed() async throws {
        try await play { scene, _ in
            let first = try await service(
                scene.fleet, "first", ProgramGroup.endlessLease.merging(["GAIA_WORKER_SUBSYSTEMS": "test"]) { $1 })
            try await scene.enqueue("a")
            let lost = try await scene.held("a")
            let second = try await service(scene.fleet, "second")
            try await scene.enqueue("b", "other.guarded.v1")
            try await scene.waiters(1)
            try first.signal(SIGKILL)
            let token = try await scene.held("b")
            #expect(token > lost)
            for key in ["b", "a"] {
                try await scene.open(key)
                #expect(try await scene.fleet.mailbox.reply(key).outcome == "succeeded")
            }
            let effects = try await scene.effects()
            #expect(effects.map(\.key) == ["b", "a"])
            #expect(effects[1].token > token && !effects.contains(where: \.refused))
            #expect(try await second.stop(grace: testTimeout) == .exited(0))
            #expect(try await scene.fleet.store.locks().isEmpty)
        }
    }

    @Test("A worker that was paused for longer than its lease cannot write with its old lock token")
    func stalled() async throws {
        try await play { scene, _ in
            let first = try await service(
                scene.fleet, "first",
                scene.fleet.settingsOfWorkerToStall.merging(["GAIA_WORKER_SUBSYSTEMS": "test"]) { $1 })
            try await scene.enqueue("a")
            let stale = try await scene.held("a")
            let second = try await service(scene.fleet, "second")
            try await scene.enqueue("b", "other.guarded.v1")
            try await scene.waiters(1)
            try await scene.fleet.stall(first, named: "first")
            let token = try await scene.held("b")
            #expect(token > stale)
            try await scene.open("a")
            try first.signal(SIGCONT)
            try await eventually("the stale write") { try await !scene.effects().isEmpty }
            #expect(try await scene.effects() == [Effect(key: "a", token: stale, refused: true)])
            try await scene.open("b")
            for key in ["b", "a"] {
                #expect(try await scene.fleet.mailbox.reply(key).outcome == "succeeded")
            }
            let effects = try await scene.effects()
            #expect(effects.filter { !$0.refused }.map(\.key) == ["b", "a"])
            #expect(effects.filter { !$0.refused }.map(\.token).min() == token)
            for process in [first, second] { #expect(try await process.stop(grace: testTimeout) == .exited(0)) }
            #expect(try await scene.fleet.store.locks().isEmpty)
        }
    }

    @Test("After an operator breaks a lock, its holder cannot write with the old token", .long)
    func forced() async throws {
        try await play { scene, _ in
            func gaia(_ arguments: String...) async throws -> (status: ChildProcess.ExitStatus, output: String) {
                try await Program.run(
                    try Program.gaia, ["lock"] + arguments, environment: scene.fleet.place.environment)
            }
            #expect(try await gaia("list").output == "no locks are held\n")
            #expect(try await gaia("release", "ledger").status == .exited(66))
            let service = try await service(scene.fleet, "first")
            try await scene.enqueue("a")
            let token = try await scene.held("a")
            try await scene.enqueue("b")
            try await scene.waiters(1)

            let list = try JSONValue(Array(try await gaia("list", "--json").output.utf8))
            #expect(list[0]?["name"] == .string("ledger"))
            #expect(list[0]?["token"]?.int.map(Int64.init) == token)
            #expect(list[0]?["holder"] == .string("test/a"))
            #expect(list[0]?["worker"] == .string("first"))
            #expect(list[0]?["waiters"]?.int == 1)
            #expect(list[0]?["live"] == .bool(true))
            let table = try await gaia("list").output
            #expect(table.contains("ledger") && table.contains("test/a") && table.contains("WAITERS"))
            let wrong = try await gaia("release", "ledger", "--token", "\(token + 1)")
            #expect(wrong.status == .exited(66) && wrong.output.contains("test/a holds it with token \(token)"))

            let release = try await gaia("release", "ledger", "--token", "\(token)")
            #expect(release.status == .exited(0))
            #expect(release.output.contains("taken from test/a on first: token \(token)"))
            #expect(release.output.contains("now held by test/b"))
            #expect(try await scene.held("b") > token)
            try await scene.open("a")
            try await eventually("the stale write") { try await !scene.effects().isEmpty }
            #expect(try await scene.effects() == [Effect(key: "a", token: token, refused: true)])
            try await scene.open("b")
            #expect(try await scene.fleet.mailbox.reply("b").outcome == "succeeded")
            #expect(try await scene.fleet.mailbox.reply("a").outcome == "succeeded")
            #expect(try await service.stop(grace: testTimeout) == .exited(0))
        }
    }
}
