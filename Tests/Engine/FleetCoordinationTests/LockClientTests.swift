import FleetCoordination
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Synchronization
import TestSupport
import Testing

/// Workers without a broker that only use locks.
private struct TestWorkers: Sendable {
    struct Member: Sendable {
        let client: LockClient
        let owner: WorkerEpoch

        func claimant(_ key: String) -> LockClaimant {
            LockClaimant(job: JobIdentity(subsystem: "test", key: key), token: 1, owner: owner)
        }

        func acquire(_ name: String, as key: String, within limit: Duration = testTimeout) async throws -> Int64 {
            try await client.acquire(name, for: claimant(key), within: limit)
        }

        func release(_ name: String, as key: String) async { await client.release(name, for: claimant(key)) }

        /// Returns when the client has the answers to the requests that it has sent. It handles them in order.
        func awaitAnswers() async throws {
            _ = try await acquire("barrier", as: "barrier")
            await release("barrier", as: "barrier")
        }
    }

    let members: [Member]
    let store: FleetStore
    let pool: PostgresPool

    /// - Parameters:
    ///   - poll: long in tests of notifications.
    ///   - deaf: whether the clients get no notifications.
    static func use(
        _ count: Int = 1, poll: Duration = .seconds(1), deaf: Bool = false, _ body: (TestWorkers) async throws -> Void
    ) async throws {
        try await Isolated.use { place in
            var configuration = FleetStore.keyed(place.database)
            configuration.poolSize = 4
            (configuration.lockTimeout, configuration.statementTimeout) = (noTimeLimit, noTimeLimit)
            var listening = configuration
            listening.applicationName = "gaia locks"
            // A probe would replace LISTEN in pg_stat_activity.
            listening.probeInterval = noTimeLimit
            try await withPool(configuration) { pool in
                let store = FleetStore(pool: pool)
                var members: [Member] = []
                for number in 1...count {
                    let registration = WorkerRegistration(
                        name: "w\(number)", host: "test", processID: 1, subsystems: ["test"], slots: 1)
                    members.append(
                        Member(
                            client: LockClient(store: store, poll: poll, logger: testLogger),
                            owner: try await store.register(registration, lease: .seconds(3_600))))
                }
                let running = Task { [members, listening] in
                    await withDiscardingTaskGroup { group in
                        for member in members {
                            group.addTask { await member.client.run() }
                            if deaf { continue }
                            let listener = PostgresListener(
                                configuration: listening, channels: [FleetStore.lockChannel(of: member.owner.worker)],
                                logger: testLogger)
                            group.addTask { try? await listener.run() }
                            group.addTask {
                                for await notification in listener.notifications { member.client.handle(notification) }
                            }
                        }
                    }
                }
                let result: Result<Void, any Error>
                do {
                    result = .success(try await body(TestWorkers(members: members, store: store, pool: pool)))
                } catch { result = .failure(error) }
                for member in members { member.client.end() }
                running.cancel()
                await running.value
                try result.get()
            }
        }
    }

    func count(_ table: String) async throws -> Int {
        try await pool.execute(PostgresStatement(name: "test-count-\(table)", sql: "select count(*) from \(table)"))
            .single().get(0)
    }

    func awaitWaiters(_ count: Int) async throws {
        try await eventually("\(count) to wait") { try await self.count("gaia.lock_waiter") == count }
    }
}

@Suite("Waiting for locks", .timeLimit(.minutes(30)))
struct LockClientTests {
    /// Records who holds a lock, independently of the database.
    private final class HolderLog: Sendable {
        struct Seen {
            var holders = 0
            var together = 0
            var tokens: [Int64] = []
            var turns: [String: Int] = [:]
            var leastWhenFirstWasDone = 0
        }

        let seen = Mutex(Seen())

        func enter(_ key: String, _ token: Int64, of rounds: Int, among count: Int) {
            seen.withLock { seen in
                seen.holders += 1
                seen.together = max(seen.together, seen.holders)
                seen.tokens.append(token)
                seen.turns[key, default: 0] += 1
                if seen.turns[key] == rounds, seen.leastWhenFirstWasDone == 0 {
                    seen.leastWhenFirstWasDone = seen.turns.count < count ? 0 : seen.turns.values.min() ?? 0
                }
            }
        }

        func leave() { seen.withLock { $0.holders -= 1 } }
    }

    @Test("A cancelled job does not wait for the database to release its lock")
    func cancelledRelease() async throws {
        try await TestWorkers.use { workers in
            let member = workers.members[0]
            _ = try await member.acquire("n", as: "k")
            try await workers.pool.withTransaction { session in
                try await session.script("lock table gaia.lock")
                // The table stays locked until the job has ended.
                let job = Task { await member.release("n", as: "k") }
                job.cancel()
                await job.value
            }
            try await eventually("the lock to be released") { try await workers.count("gaia.lock") == 0 }
        }
    }

    @Test("100 jobs of four workers hold a lock one at a time, with rising tokens, and none starves")
    func contention() async throws {
        let (count, rounds) = (100, 5)
        let witness = HolderLog()
        try await TestWorkers.use(4) { workers in
            try await withThrowingTaskGroup(of: Void.self) { group in
                for number in 0..<count {
                    let (member, key) = (workers.members[number % 4], "job-\(number)")
                    group.addTask {
                        for _ in 0..<rounds {
                            let token = try await member.acquire("n", as: key)
                            witness.enter(key, token, of: rounds, among: count)
                            // A slow worker must not miss whole rounds because its requests are late.
                            let waitsForAll = witness.seen.withLock {
                                $0.tokens.count % 10 == 1 && $0.leastWhenFirstWasDone == 0
                            }
                            if waitsForAll { try await workers.awaitWaiters(count - 1) }
                            // Gives another job a chance to get in, if that were possible.
                            for _ in 0..<10 { await Task.yield() }
                            witness.leave()
                            await member.release("n", as: key)
                        }
                    }
                }
                try await group.waitForAll()
            }
            #expect(try await workers.count("gaia.lock") == 0)
            #expect(try await workers.count("gaia.lock_waiter") == 0)
        }
        let seen = witness.seen.withLock { $0 }
        #expect(seen.together == 1)
        #expect(seen.tokens.count == count * rounds)
        #expect(seen.tokens == Set(seen.tokens).sorted())
        // In a fair queue all jobs get the lock equally often, except those that requested it a little later.
        #expect(seen.leastWhenFirstWasDone >= rounds - 2)
    }

    @Test("A wait that times out leaves no request behind")
    func timeout() async throws {
        try await TestWorkers.use(2) { workers in
            let (one, two) = (workers.members[0], workers.members[1])
            _ = try await one.acquire("n", as: "holder")
            try await withRisingLimit(from: .milliseconds(700), until: "the database to answer") { limit in
                let begin = ContinuousClock.now
                let error = await #expect(throws: LockError.self) {
                    _ = try await two.acquire("n", as: "late", within: limit)
                }
                #expect(ContinuousClock.now - begin >= limit)
                guard case .busy("n", _) = error else { return false }
                return true
            }
            // Its answer follows that of the late request, which may still be on its way.
            await #expect(throws: LockError.self) { _ = try await two.acquire("n", as: "now", within: .zero) }
            try await workers.awaitWaiters(0)
            await one.release("n", as: "holder")
            _ = try await two.acquire("n", as: "now", within: .zero)
        }
    }

    @Test("A job that is cancelled while it waits does not get the lock and leaves no request behind")
    func cancelled() async throws {
        try await TestWorkers.use { workers in
            let member = workers.members[0]
            _ = try await member.acquire("n", as: "holder")
            let waiting = Task { try await member.acquire("n", as: "cancelled") }
            try await workers.awaitWaiters(1)
            waiting.cancel()
            await #expect(throws: CancellationError.self) { _ = try await waiting.value }
            try await workers.awaitWaiters(0)
            await member.release("n", as: "holder")
            #expect(try await workers.count("gaia.lock") == 0)
        }
    }

    @Test("100 jobs that are cancelled at random times leave neither a lock nor a request behind")
    func cancelledAnytime() async throws {
        try await TestWorkers.use(2) { workers in
            try await withThrowingTaskGroup(of: Void.self) { group in
                for number in 0..<100 {
                    let (member, key) = (workers.members[number % 2], "job-\(number)")
                    let task = Task {
                        _ = try await member.acquire("n", as: key)
                        await member.release("n", as: key)
                    }
                    group.addTask {
                        for _ in 0..<(number * 20) { await Task.yield() }
                        task.cancel()
                        do { try await task.value } catch is CancellationError {}
                    }
                }
                try await group.waitForAll()
            }
            _ = try await workers.members[0].acquire("n", as: "after")
            try await workers.awaitWaiters(0)
        }
    }

    @Test("A notification tells a waiting job that it has the lock, long before the next poll")
    func hint() async throws {
        try await TestWorkers.use(2, poll: .seconds(3_600)) { workers in
            let (one, two) = (workers.members[0], workers.members[1])
            for round in 0..<5 {
                _ = try await one.acquire("n", as: "holder")
                let waiting = Task { try await two.acquire("n", as: "waiter-\(round)") }
                try await workers.awaitWaiters(1)
                // The listener may not be connected yet. When it is, it polls only for requests that are known to wait.
                if round == 0 { try await two.awaitAnswers() }
                await one.release("n", as: "holder")
                _ = try await waiting.value
                await two.release("n", as: "waiter-\(round)")
            }
        }
    }

    @Test("Two jobs of one worker pass a lock on without a notification")
    func within() async throws {
        try await TestWorkers.use(poll: .seconds(3_600), deaf: true) { workers in
            let member = workers.members[0]
            _ = try await member.acquire("n", as: "a")
            let waiting = Task { try await member.acquire("n", as: "b") }
            try await workers.awaitWaiters(1)
            await member.release("n", as: "a")
            #expect(try await waiting.value > 0)
        }
    }

    @Test("Without notifications a waiting job gets its lock by polling")
    func deaf() async throws {
        try await TestWorkers.use(2, poll: .milliseconds(200), deaf: true) { workers in
            let (one, two) = (workers.members[0], workers.members[1])
            _ = try await one.acquire("n", as: "holder")
            let waiting = Task { try await two.acquire("n", as: "waiter") }
            try await workers.awaitWaiters(1)
            await one.release("n", as: "holder")
            _ = try await waiting.value
        }
    }

    @Test("After a lost connection the client listens again and polls for missed notifications")
    func cut() async throws {
        try await TestWorkers.use(2, poll: .seconds(3_600)) { workers in
            let (one, two) = (workers.members[0], workers.members[1])
            _ = try await one.acquire("n", as: "holder")
            let waiting = Task { try await two.acquire("n", as: "waiter") }
            let listeners = "pg_stat_activity where datname = current_database() and query like 'LISTEN%'"
            try await workers.awaitWaiters(1)
            try await two.awaitAnswers()
            try await eventually("both to listen") { try await workers.count(listeners) == 2 }
            // Both in one script, so that the notification is sent while nobody listens.
            try await workers.pool.script(
                """
                select pg_terminate_backend(pid) from \(listeners);
                select * from gaia.lock_leave(\(one.owner.worker), \(one.owner.epoch), '{n}', '{1}');
                """)
            _ = try await waiting.value
        }
    }

    @Test("A job that requests a lock it already holds gets an error; another job of the same worker waits")
    func nested() async throws {
        try await TestWorkers.use { workers in
            let member = workers.members[0]
            let first = try await member.acquire("n", as: "a")
            await #expect(throws: LockError.nested(name: "n")) { _ = try await member.acquire("n", as: "a") }
            let other = Task { try await member.acquire("n", as: "b") }
            try await workers.awaitWaiters(1)
            await member.release("n", as: "a")
            #expect(try await other.value > first)
        }
    }

    @Test("After the end of its epoch a worker gets an error instead of a lock")
    func fenced() async throws {
        try await TestWorkers.use { workers in
            let member = workers.members[0]
            let waiting = try await {
                _ = try await member.acquire("n", as: "a")
                return Task { try await member.acquire("n", as: "b") }
            }()
            try await workers.awaitWaiters(1)
            _ = try await workers.store.beginEpoch(worker: member.owner.worker, lease: .seconds(60))
            await #expect(throws: LockError.fenced(name: "n")) { _ = try await waiting.value }
            await #expect(throws: LockError.fenced(name: "m")) { _ = try await member.acquire("m", as: "a") }
        }
    }

    @Test("An outage of the database loses neither locks nor waiting requests, and leaves no lock behind")
    func outage() async throws {
        try await TestWorkers.use(2) { workers in
            let (one, two) = (workers.members[0], workers.members[1])
            _ = try await one.acquire("n", as: "holder")
            let waiting = Task { try await two.acquire("n", as: "waiter") }
            try await workers.awaitWaiters(1)
            let cutting = Task {
                for _ in 0..<10 {
                    _ = try? await workers.pool.script(
                        """
                        select pg_terminate_backend(pid) from pg_stat_activity
                        where datname = current_database() and pid <> pg_backend_pid()
                        """)
                }
            }
            await one.release("n", as: "holder")
            _ = try await waiting.value
            await cutting.value
            await two.release("n", as: "waiter")
            try await eventually("nothing to be held") {
                (try? await workers.count("gaia.lock")) == 0
            }
        }
    }

    @Test(
        "After lost commits, a worker releases its old locks again, and finds the jobs whose locks the ledger does not have"
    )
    func lostCommits() async throws {
        try await TestWorkers.use { workers in
            let member = workers.members[0]
            for name in ["kept", "lost", "handed-over", "released"] { _ = try await member.acquire(name, as: name) }
            try await workers.pool.script("create table backup as select * from gaia.lock")
            await member.release("released", as: "released")
            try await workers.pool.script(
                """
                insert into gaia.lock select * from backup where name = 'released';
                insert into gaia.lock_waiter (name, number, holder, worker, epoch, request, until)
                select name, token, holder, worker, epoch, request, now() from backup where name = 'handed-over';
                select fixture.lose_locks('{lost,handed-over}');
                """)
            let lost = try await member.client.compareWithLedger(member.owner)
            #expect(lost.map(\.job.key).sorted() == ["handed-over", "lost"])
            try await eventually("the release") { try await workers.store.locks().map(\.name) == ["kept"] }
        }
    }
}
