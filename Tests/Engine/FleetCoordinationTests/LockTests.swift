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

/// Tests `withLock` with workers in this process.
@Suite("Locks in handlers", .timeLimit(.minutes(30)))
struct HandlerLockTests {
    private struct Broken: Error {}

    @Test("Jobs on two workers hold a lock one after another, each with a higher token")
    func exclusive() async throws {
        let inside = ObservedValue((now: 0, most: 0, tokens: [Int64]()))
        let definition = Work.definition(Recorder()) { work, context in
            try await context.withLock("one", within: testTimeout) { lock in
                inside.update {
                    $0.now += 1
                    $0.most = max($0.most, $0.now)
                    $0.tokens.append(lock.token)
                }
                for _ in 0..<20 { await Task.yield() }
                inside.update { $0.now -= 1 }
                return work.text
            }
        }
        try await TestFleet.use(workers: 2, definitions: [definition]) { fleet in
            for number in 0..<30 { try await fleet.enqueue(Work("x"), key: "k\(number)") }
            for number in 0..<30 {
                #expect(try await fleet.mailbox.reply("k\(number)").outcome == "succeeded")
            }
            #expect(try await fleet.store.locks().isEmpty)
        }
        #expect(inside.value.most == 1)
        #expect(inside.value.tokens.count == 30)
        #expect(inside.value.tokens == inside.value.tokens.sorted())
    }

    @Test("Locks are released when a handler throws or runs out of time")
    func released() async throws {
        let recorder = Recorder()
        let run: @Sendable (Work, JobContext) async throws -> String = { work, context in
            try await context.withLock("one", within: testTimeout) { _ in
                if work.text == "throws" { throw Broken() }
                if work.text == "hangs" { try await Gate().pass() }
                return work.text
            }
        }
        try await TestFleet.use(workers: 0) { fleet in
            for text in ["throws", "hangs", "fine"] {
                let timeout = text == "hangs" ? .milliseconds(500) : testTimeout
                let worker = try await fleet.addWorker([
                    Work.definition(recorder, retry: .never, timeout: timeout, run: run)
                ])
                try await fleet.enqueue(Work(text), key: text)
                #expect(try await fleet.mailbox.reply(text).outcome == (text == "fine" ? "succeeded" : "discarded"))
                try await eventually("the lock to be free") { try await fleet.store.locks().isEmpty }
                try await worker.stop()
            }
        }
    }

    @Test(
        "A lock or a permit that a late copy of a failed request has taken is released", .long,
        arguments: [true, false])
    func lateRequest(isLock: Bool) async throws {
        let definition = Work.definition(Recorder(), retry: .never) { work, context in
            if isLock { return try await context.withLock("one", within: testTimeout) { _ in work.text } }
            return try await context.limits.withPermit("one", within: testTimeout) { work.text }
        }
        try await TestFleet.use(workers: 0) { fleet in
            let pool = fleet.store.pool
            try await fleet.store.setLimit("one", rate: nil, concurrency: 1)
            // Only the first request fails, because a sequence is not rolled back.
            let table = isLock ? "gaia.lock" : "gaia.limit_permit"
            try await pool.script(
                """
                create sequence public.tries;
                create function public.fail_once() returns trigger language plpgsql security definer as $$
                begin
                    if nextval('public.tries') = 1 then raise exception 'no answer' using errcode = 'io_error'; end if;
                    return new;
                end $$;
                create trigger fail_once before insert on \(table) for each row execute function public.fail_once()
                """)
            try await fleet.addWorker([definition])
            try await fleet.enqueue(Work("x"), key: "k")
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
            func isFree() async throws -> Bool {
                try await pool.execute(PostgresStatement(name: table, sql: "select from \(table)"), []).isEmpty
            }
            try await eventually("the job to give it back", isFree)
            let late =
                isLock
                ? "gaia.lock_enter(id, epoch, '{one}', '{1}', '{test/k}', '{0}')"
                : "gaia.limit_share(id, epoch, 1, '{one}', '{0}', '{1}')"
            try await pool.script("select \(late) from gaia.worker")
            try await eventually("the worker to give it back", isFree)
        }
    }

    @Test("A job that does not get its lock in time is postponed without losing an attempt")
    func busy() async throws {
        let definition = Work.definition(Recorder(), retry: RetryPolicy(attemptsMax: 1)) { work, context in
            try await context.withLock("one", within: .milliseconds(200)) { _ in work.text }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            let token = try #require(try await fleet.store.tryLock("one", holder: "test", lease: .seconds(600)))
            try await fleet.enqueue(Work("x"), key: "k")
            try await eventually("the job to be tried again") { () -> Bool in
                guard let job = try await fleet.job("k") else { return false }
                return job.errors.contains("lock.busy") && job.token >= 2
            }
            // It fails if a request of the job blocks the name for 200 ms.
            try await eventually("the release") { (try? await fleet.store.unlock("one", token: token)) == true }
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "succeeded")
            #expect(reply.attempt == 1)
        }
    }

    @Test("A handler that ignores cancellation keeps its lock until it ends")
    func stubborn() async throws {
        let (holds, gate) = (Gate(), Gate())
        let definition = Work.definition(Recorder()) { work, context in
            try await context.withLock("one", within: testTimeout) { _ in
                holds.open()
                await gate.passIgnoringCancellation()
                return work.text
            }
        }
        try await TestFleet.use(definitions: [definition]) { fleet in
            try await fleet.enqueue(Work("x"), key: "k")
            try await holds.pass()
            _ = try await fleet.store.cancel(JobIdentity(subsystem: "test", key: "k"), reason: "")
            try await eventually("the worker to report the handler") {
                try await fleet.store.workers().flatMap(\.notStopping) == ["test/k"]
            }
            #expect(try await fleet.store.locks().map(\.holder) == ["test/k"])
            gate.open()
            try await eventually("the lock to be free") { try await fleet.store.locks().isEmpty }
        }
    }

    @Test("Jobs on a draining worker still get their locks, and release them", .long)
    func drained() async throws {
        let recorder = Recorder()
        let definition = Work.definition(recorder) { work, context in
            try await context.withLock("one", within: testTimeout) { _ in work.text }
        }
        // Its state is written when it renews its lease.
        try await TestFleet.use(definitions: [definition], configure: { $0.drain = testTimeout }) { fleet in
            let token = try #require(try await fleet.store.tryLock("one", holder: "test", lease: .seconds(600)))
            try await fleet.enqueue(Work("x"), key: "k")
            try await eventually("the job to wait") { try await fleet.store.locks().map(\.waiters) == [1] }
            try await withThrowingTaskGroup(of: Int.self) { group in
                group.addTask { try await fleet.leftover() }
                try await eventually("the worker to drain") {
                    try await fleet.store.workers().map(\.state) == ["draining"]
                }
                try await fleet.store.unlock("one", token: token)
                #expect(try await group.next() == 0)
            }
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
            #expect(try await fleet.store.locks().isEmpty)
        }
    }
}

/// Runs the examples from docs/how-to/locks.md and docs/examples exactly as they are written.
@Suite("Examples of locks", .long, .timeLimit(.minutes(30)))
struct LockExampleTests {
    @Test("The psql session in docs/how-to/locks.md works, and its write is guarded")
    func session() async throws {
        let page = try String(contentsOfFile: "\(Program.root)/docs/how-to/locks.md", encoding: .utf8)
        let blocks = page.components(separatedBy: "```sql\n").dropFirst().compactMap {
            $0.components(separatedBy: "```").first
        }
        #expect(blocks.count == 1)
        try await Isolated.use { (place: Isolated) async throws -> Void in
            let file = "\(temporaryDirectory("docs")).sql"
            defer { unlink(file) }
            func run(_ script: String) async throws -> (status: ChildProcess.ExitStatus, output: String) {
                try script.write(toFile: file, atomically: true, encoding: .utf8)
                return try await Program.run("psql", [place.databaseURL, "-X", "-v", "ON_ERROR_STOP=1", "-f", file])
            }
            let table = "create table report (month text, total integer);\n"
            let good = try await run(table + blocks.joined())
            #expect(good.status == .exited(0), "\(good.output)")
            try await place.withPool { (pool: PostgresPool) async throws -> Void in
                let rows = try await pool.execute(
                    PostgresStatement(name: "test-report", sql: "select count(*) from report"))
                #expect(try rows.single().get(0, as: Int64.self) == 1)
            }
            // Another session takes the lock before the write.
            let forced = blocks.joined().replacing(
                "begin;", with: "select * from gaia.lock_force('report/2024-11', null);\nbegin;")
            let stale = try await run(forced)
            #expect(stale.status == .exited(3))
            #expect(stale.output.contains("the lock 'report/2024-11' is not held with token"))
        }
    }

    @Test("Commands with docs/examples/with-lock.sh run one after another, with rising tokens, and leave no lock")
    func script() async throws {
        try await Isolated.use { (place: Isolated) async throws -> Void in
            let directory = temporaryDirectory("script")
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
            // If two commands ran at the same time, the second one would find the directory of the first.
            let command =
                "mkdir \(directory)/inside && echo token $GAIA_LOCK_TOKEN && sleep 0.2 && rmdir \(directory)/inside"
            let outputs = try await withThrowingTaskGroup(of: String.self) { group in
                for _ in 0..<4 {
                    group.addTask {
                        let run = try await Program.run(
                            "bash", ["\(Program.root)/docs/examples/with-lock.sh", "it's one", "sh", "-c", command],
                            environment: ["GAIA_DATABASE_URL": place.databaseURL])
                        #expect(run.status == .exited(0), "\(run.output)")
                        return run.output
                    }
                }
                return try await group.reduce(into: [String]()) { $0.append($1) }
            }
            try FileManager.default.removeItem(atPath: directory)
            #expect(Set(outputs).count == 4, "\(outputs)")
            #expect(outputs.allSatisfy { $0.hasPrefix("token ") })
            try await place.withStore { (store: FleetStore) async throws -> Void in
                #expect(try await store.locks().isEmpty)
            }
            let failed = try await Program.run(
                "bash", ["\(Program.root)/docs/examples/with-lock.sh", "other", "sh", "-c", "exit 7"],
                environment: ["GAIA_DATABASE_URL": place.databaseURL])
            #expect(failed.status == .exited(7))
        }
    }
}
