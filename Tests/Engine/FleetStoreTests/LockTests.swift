import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

extension Ledger {
    /// Requests one lock.
    func enter(
        _ name: String, _ request: Int64, wait: Duration = .zero, by owner: WorkerEpoch
    ) async throws -> LockAnswer {
        let question = LockRequest(name: name, request: request, holder: "test/\(request)", wait: wait)
        return try #require(try await store.requestLocks([question], by: owner).first)
    }

    func look(_ name: String, _ request: Int64, by owner: WorkerEpoch) async throws -> LockAnswer {
        try #require(try await store.pollLocks([LockRequestID(name: name, request: request)], by: owner).first)
    }

    @discardableResult
    func leave(_ name: String, _ request: Int64, by owner: WorkerEpoch) async throws -> LockReleaseAnswer {
        try #require(try await store.releaseLocks([LockRequestID(name: name, request: request)], by: owner).first)
    }

    /// Ends a worker's epoch, like a dispatcher that finds it gone.
    func bury(_ owner: WorkerEpoch) async throws {
        let term = try await store.beginTerm(name: "d")
        #expect(try await store.endEpoch(of: owner, term: term))
    }

    func count(_ table: String) async throws -> Int {
        try await pool.execute(PostgresStatement(name: "test-count-\(table)", sql: "select count(*) from \(table)"))
            .single().get(0)
    }
}

extension LockAnswer {
    fileprivate var token: Int64? { if case .held(let token) = self { token } else { nil } }
}

private func sqlState(_ error: (any Error)?) -> String? { (error as? PostgresError)?.sqlState }

@Suite("Locks", .timeLimit(.minutes(30)))
struct LockTests {

    @Test("The end of a worker does not free a lock that has just passed to a new worker")
    func passedDuringSweep() async throws {
        try await Ledger.with { ledger in
            let old = try await ledger.worker("old")
            _ = try await ledger.enter("n", 1, by: old)
            // Stops the sweep after it has taken its snapshot.
            try await ledger.pool.script(
                """
                create function stall() returns trigger language plpgsql as 'begin perform pg_advisory_xact_lock(7); return null; end';
                create trigger stall before delete on gaia.lock when (pg_trigger_depth() > 0) execute function stall()
                """)
            try await ledger.pool.overlap("select pg_advisory_xact_lock(7)") {
                try await ledger.bury(old)
            } meanwhile: {
                let new = try await ledger.worker("new")
                #expect(try await ledger.enter("n", 1, wait: noTimeLimit, by: new) == .waiting)
                try await ledger.leave("n", 1, by: old)
                #expect(try await ledger.look("n", 1, by: new).token != nil)
            }
            #expect(try await ledger.enter("n", 1, by: ledger.worker("third")).token == nil)
        }
    }

    @Test("The tokens of a lock rise after a release, a wait, a crash, a forced release and an expired lease")
    func tokens() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            var tokens: [Int64] = []
            func held(_ answer: LockAnswer, sourceLocation: SourceLocation = #_sourceLocation) throws {
                tokens.append(try #require(answer.token, "\(answer)", sourceLocation: sourceLocation))
            }
            try held(try await ledger.enter("n", 1, by: one))
            try await ledger.leave("n", 1, by: one)
            #expect(try await ledger.count("gaia.lock") == 0, "a free lock has no row")
            try held(try await ledger.enter("n", 2, by: one))
            #expect(try await ledger.enter("n", 3, wait: noTimeLimit, by: two) == .waiting)
            try await ledger.leave("n", 2, by: one)
            try held(try await ledger.look("n", 3, by: two))
            try await ledger.bury(two)
            try held(try await ledger.enter("n", 4, by: one))
            _ = try #require(try await store.forceLock("n"))
            tokens.append(try #require(try await store.tryLock("n", holder: "x", lease: noTimeLimit)))
            try await ledger.pool.script("select fixture.expire('lock lease')")
            try held(try await ledger.enter("n", 5, by: one))
            let number = try await store.queueForLock("n", holder: "x", lease: noTimeLimit, wait: noTimeLimit)
            try await ledger.leave("n", 5, by: one)
            #expect(try await store.holdsLock("n", number: number))
            tokens.append(number)
            #expect(tokens == Set(tokens).sorted(), "\(tokens)")
            #expect(tokens.count == 7)
        }
    }

    @Test("Waiting requests get the lock in order; dead and expired ones are skipped")
    func order() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            let (dying, hanging) = (try await ledger.worker("dying"), try await ledger.worker("hanging"))
            #expect(try await ledger.enter("n", 1, by: one).token != nil)
            #expect(try await ledger.enter("n", 2, wait: noTimeLimit, by: dying) == .waiting)
            #expect(try await ledger.enter("n", 3, wait: noTimeLimit, by: hanging) == .waiting)
            #expect(try await ledger.enter("n", 4, wait: noTimeLimit, by: two) == .waiting)
            #expect(try await ledger.enter("n", 5, wait: noTimeLimit, by: one) == .waiting)
            #expect(try await ledger.enter("n", 6, wait: noTimeLimit, by: two) == .waiting)
            try await ledger.bury(dying)
            try await ledger.pool.script(
                """
                select fixture.mark_gone('{hanging}');
                select fixture.expire('lock wait', '{4}')
                """)
            #expect(try await ledger.leave("n", 1, by: one) == .passed(request: 5, token: 5))
            #expect(try await ledger.look("n", 2, by: dying) == .gone)
            #expect(try await ledger.look("n", 3, by: hanging) == .gone)
            #expect(try await ledger.look("n", 4, by: two) == .gone)
            #expect(try await ledger.look("n", 6, by: two) == .waiting)
            #expect(try await ledger.leave("n", 5, by: one) == .left, "the lock passed to another worker")
            #expect(try await ledger.look("n", 6, by: two) == .held(token: 6))
            #expect(try await ledger.count("gaia.lock_waiter") == 0)
        }
    }

    @Test("A repeated request gets the same answer, whether it holds the lock or waits")
    func again() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let first = try await ledger.enter("n", 1, by: worker)
            #expect(first.token != nil)
            #expect(try await ledger.enter("n", 1, wait: noTimeLimit, by: worker) == first)
            for _ in 0..<2 { #expect(try await ledger.enter("n", 2, wait: noTimeLimit, by: worker) == .waiting) }
            #expect(try await ledger.count("gaia.lock_waiter") == 1)
            try await ledger.leave("n", 1, by: worker)
            let second = try await ledger.look("n", 2, by: worker)
            #expect(second.token != nil)
            #expect(try await ledger.enter("n", 2, wait: noTimeLimit, by: worker) == second)
        }
    }

    @Test("A new request does not overtake waiting ones, and with a wait of 0 it does not join the queue")
    func noBarging() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            #expect(try await ledger.enter("n", 1, by: one).token != nil)
            #expect(try await ledger.enter("n", 2, by: two) == .refused)
            #expect(try await ledger.store.tryLock("n", holder: "x", lease: noTimeLimit) == nil)
            #expect(try await ledger.count("gaia.lock_waiter") == 0)
            #expect(try await ledger.enter("n", 3, wait: noTimeLimit, by: two) == .waiting)
            // The holder dies, and the waiting worker has not noticed it yet.
            try await ledger.pool.script("select fixture.lose_locks()")
            #expect(try await ledger.store.tryLock("n", holder: "x", lease: noTimeLimit) == nil)
            #expect(try await ledger.look("n", 3, by: two).token != nil)
        }
    }

    @Test("When an epoch ends, its locks are free, its requests are deleted, and the first waiting worker is notified")
    func epochEnds() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            #expect(try await ledger.enter("n", 1, by: one).token == 1)
            #expect(try await ledger.enter("free", 2, by: one).token != nil)
            #expect(try await ledger.enter("n", 3, wait: noTimeLimit, by: one) == .waiting)
            #expect(try await ledger.enter("n", 4, wait: noTimeLimit, by: two) == .waiting)
            let listener = PostgresListener(
                configuration: ledger.configuration, channels: [FleetStore.lockChannel(of: two.worker)],
                logger: Ledger.logger)
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await listener.run() }
                var heard = listener.notifications.makeAsyncIterator()
                #expect(await heard.next() == .reconnected)
                try await ledger.bury(one)
                #expect(
                    await heard.next()
                        == .message(channel: FleetStore.lockChannel(of: two.worker), payload: "4"))
                await listener.close()
                try await group.waitForAll()
            }
            #expect(try await ledger.count("gaia.lock") == 0)
            #expect(try await ledger.count("gaia.lock_waiter") == 1)
            #expect(try await ledger.look("n", 4, by: two).token == 4)
            #expect(try await ledger.enter("free", 5, by: two).token != nil)
            #expect(try await ledger.enter("other", 6, by: one) == .fenced)
            #expect(try await ledger.leave("n", 1, by: one) == .left)
            #expect(try await ledger.look("n", 4, by: two).token == 4, "a worker that lost the lock cannot pass it on")
        }
    }

    @Test("A lock lasts as long as its worker's epoch, even if the database's clock is changed")
    func lastsAsItsEpoch() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            #expect(try await ledger.enter("n", 1, by: one).token != nil)
            #expect(try await ledger.enter("n", 2, wait: noTimeLimit, by: two) == .waiting)
            #expect(try await ledger.look("n", 2, by: two) == .waiting)
            try await ledger.pool.script("select fixture.expire('worker lease', '{one}')")
            #expect(try await ledger.look("n", 2, by: two) == .waiting)
            try await ledger.bury(one)
            #expect(try await ledger.look("n", 2, by: two).token != nil)
        }
    }

    @Test("Only the worker that gets the lock is notified, and not if it made the release itself")
    func hints() async throws {
        try await Ledger.with { ledger in
            let workers = [
                try await ledger.worker("a"), try await ledger.worker("b"), try await ledger.worker("c"),
            ]
            for (index, worker) in workers.enumerated() {
                _ = try await ledger.enter("n", Int64(index), wait: noTimeLimit, by: worker)
            }
            let channels = workers.map { FleetStore.lockChannel(of: $0.worker) }
            let listener = PostgresListener(
                configuration: ledger.configuration, channels: channels, logger: Ledger.logger)
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await listener.run() }
                var heard = listener.notifications.makeAsyncIterator()
                #expect(await heard.next() == .reconnected)
                try await ledger.leave("n", 0, by: workers[0])
                #expect(await heard.next() == .message(channel: channels[1], payload: "1"))
                #expect(try await ledger.enter("n", 7, wait: noTimeLimit, by: workers[2]) == .waiting)
                try await ledger.leave("n", 1, by: workers[1])
                #expect(await heard.next() == .message(channel: channels[2], payload: "2"))
                let passed = try await ledger.leave("n", 2, by: workers[2])
                guard case .passed(request: 7, _) = passed else {
                    Issue.record("\(passed)")
                    return
                }
                try await ledger.pool.script("select pg_notify('\(channels[0])', 'end')")
                #expect(await heard.next() == .message(channel: channels[0], payload: "end"))
                await listener.close()
                try await group.waitForAll()
            }
        }
    }

    @Test(
        "Ten concurrent batches with many locks in different orders do not deadlock, even if a batch requests a lock twice"
    )
    func batches() async throws {
        try await Ledger.with { ledger in
            let names = (0..<100).map { "lock-\($0)" }
            try await withThrowingTaskGroup(of: Int.self) { group in
                for number in 0..<10 {
                    group.addTask {
                        let worker = try await ledger.worker("w\(number)")
                        let questions = names.shuffled().enumerated().map {
                            LockRequest(name: $1, request: Int64($0), holder: "", wait: noTimeLimit)
                        }
                        // On a busy machine another batch can block a name for long. Request it again.
                        var asked = questions
                        var taken = 0
                        while !asked.isEmpty {
                            let answers = try await ledger.store.requestLocks(asked, by: worker)
                            #expect(answers.allSatisfy { $0 == .waiting || $0 == .busy || $0.token != nil })
                            taken += answers.count { $0.token != nil }
                            asked = zip(asked, answers).filter { $1 == .busy }.map(\.0)
                        }
                        var open = questions.map { LockRequestID(name: $0.name, request: $0.request) }
                        try await eventually("all locks to be released") {
                            let left = try await ledger.store.releaseLocks(open, by: worker)
                            open = zip(open, left).filter { $1 == .busy }.map(\.0)
                            return open.isEmpty
                        }
                        return taken
                    }
                }
                try await group.waitForAll()
            }
            #expect(try await ledger.count("gaia.lock") == 0)
            #expect(try await ledger.count("gaia.lock_waiter") == 0)
        }
    }

    @Test("An open transaction blocks its lock, but no other lock of the batch")
    func openTransaction() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            try await ledger.pool.withTransaction { session in
                try await session.script("select gaia.lock_try('a', 'careless', interval '1 hour')")
                let answers = try await ledger.store.requestLocks(
                    ["a", "b"].enumerated().map {
                        LockRequest(name: $1, request: Int64($0), holder: "", wait: noTimeLimit)
                    }, by: worker)
                #expect(answers[0] == .busy)
                #expect(answers[1].token != nil)
                let error = await #expect(throws: PostgresError.self) {
                    _ = try await ledger.store.tryLock("a", holder: "x", lease: noTimeLimit)
                }
                #expect(sqlState(error) == "55P03")
            }
            #expect(try await ledger.enter("a", 9, wait: noTimeLimit, by: worker) == .waiting)
        }
    }

    @Test("The number of waiting requests is limited")
    func crowded() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script(
                "create or replace function gaia.lock_waiters_max() returns integer language sql as 'select 2'")
            let worker = try await ledger.worker()
            #expect(try await ledger.enter("n", 1, by: worker).token != nil)
            for request in 2...3 {
                #expect(try await ledger.enter("n", Int64(request), wait: noTimeLimit, by: worker) == .waiting)
            }
            #expect(try await ledger.enter("n", 4, wait: noTimeLimit, by: worker) == .crowded)
            let error = await #expect(throws: PostgresError.self) {
                _ = try await ledger.store.queueForLock("n", holder: "x", lease: noTimeLimit, wait: noTimeLimit)
            }
            #expect(sqlState(error) == "LK002")
            #expect(try await ledger.count("gaia.lock_waiter") == 2)
        }
    }

    @Test("After a forced release the next request gets the lock, and the old token is invalid")
    func force() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker("w-1"))
            #expect(try await store.forceLock("n") == nil)
            let token = try #require(try await ledger.enter("n", 1, by: worker).token)
            #expect(try await ledger.enter("n", 2, wait: noTimeLimit, by: worker) == .waiting)
            let record = try #require(try await store.locks().first)
            #expect((record.name, record.token, record.holder, record.worker) == ("n", token, "test/1", "w-1"))
            #expect((record.live, record.waiters) == (true, 1))
            #expect(try await store.forceLock("n", token: token + 100) == nil)
            let taken = try #require(try await store.forceLock("n", token: token))
            #expect((taken.token, taken.holder, taken.worker) == (token, "test/1", "w-1"))
            #expect((taken.newHolder, taken.newToken) == ("test/2", token + 1))
            #expect(try await ledger.look("n", 2, by: worker) == .held(token: token + 1))
            #expect(try await ledger.look("n", 1, by: worker) == .gone)
            #expect(try await ledger.leave("n", 1, by: worker) == .left)
            #expect(try await store.locks().map(\.token) == [token + 1])
            #expect(try await store.locks(named: "other").isEmpty)
        }
    }
}

@Suite("Guarded writes", .timeLimit(.minutes(30)))
struct LockGuardTests {
    private static func check(_ ledger: Ledger, _ token: Int64) async throws {
        try await ledger.pool.withTransaction { try await FleetStore.checkLock("n", token: token, on: $0) }
    }

    private static func isStale(_ ledger: Ledger, _ token: Int64) async throws -> Bool {
        do {
            try await check(ledger, token)
            return false
        } catch let error as PostgresError where error.sqlState == FleetStore.staleTokenState {
            return true
        }
    }

    @Test("A token is valid until its lock is released or taken away, its lease expires, or its worker dies")
    func stale() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let released = try #require(try await ledger.store.tryLock("n", holder: "x", lease: noTimeLimit))
            #expect(try await !Self.isStale(ledger, released))
            #expect(try await Self.isStale(ledger, released + 1))
            #expect(try await ledger.store.unlock("n", token: released))
            #expect(try await Self.isStale(ledger, released))
            let expired = try #require(try await ledger.store.tryLock("n", holder: "x", lease: noTimeLimit))
            try await ledger.pool.script("select fixture.expire('lock lease')")
            #expect(try await Self.isStale(ledger, expired))
            let crashed = try #require(try await ledger.enter("n", 1, by: worker).token)
            #expect(try await !Self.isStale(ledger, crashed))
            // Nobody has requested it yet.
            try await ledger.pool.script("select fixture.mark_gone()")
            #expect(try await Self.isStale(ledger, crashed))
            let forced = try #require(try await ledger.store.tryLock("n", holder: "x", lease: noTimeLimit))
            _ = try await ledger.store.forceLock("n")
            #expect(try await Self.isStale(ledger, forced))
        }
    }

    @Test("Nobody else gets the lock before a guarded write commits, even if the holder died or lost the lock")
    func outlasting() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            let token = try #require(try await ledger.enter("n", 1, by: one).token)
            #expect(try await ledger.enter("n", 2, wait: noTimeLimit, by: two) == .waiting)
            try await withThrowingTaskGroup(of: RevokedLock?.self) { group in
                try await ledger.pool.withTransaction { session in
                    try await FleetStore.checkLock("n", token: token, on: session)
                    try await ledger.bury(one)
                    #expect(try await ledger.look("n", 2, by: two) == .waiting)
                    #expect(try await ledger.enter("n", 3, by: two) == .refused)
                    #expect(try await ledger.leave("n", 1, by: one) == .busy)
                    #expect(try await ledger.store.locks().map(\.live) == [false])
                    group.addTask { try await ledger.store.forceLock("n", token: token) }
                    try await eventually("the other to wait") {
                        try await ledger.count(
                            """
                            pg_stat_activity
                            where datname = current_database() and wait_event_type = 'Lock' and query like '%lock_force%'
                            """) == 1
                    }
                }
                let taken = try #require(try await group.next() ?? nil)
                #expect((taken.token, taken.newHolder) == (token, "test/2"))
            }
            #expect(try await ledger.look("n", 2, by: two).token == token + 1)
        }
    }

    @Test("A lease can be renewed during a guarded write")
    func renewal() async throws {
        try await Ledger.with { ledger in
            let token = try #require(try await ledger.store.tryLock("n", holder: "x", lease: noTimeLimit))
            try await ledger.pool.withTransaction { session in
                try await FleetStore.checkLock("n", token: token, on: session)
                #expect(try await ledger.store.renewLock("n", token: token, lease: .seconds(600)))
            }
        }
    }
}

@Suite("Locks for other services", .timeLimit(.minutes(30)))
struct ForeignLockTests {
    @Test("A service can renew its lease and release the lock once; without a renewal the lease expires")
    func lease() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            let token = try #require(try await store.tryLock("n", holder: "billing", lease: noTimeLimit))
            #expect(try await store.renewLock("n", token: token, lease: .seconds(600)))
            #expect(try await store.locks().map(\.holder) == ["billing"])
            #expect(try await !store.renewLock("n", token: token + 1, lease: noTimeLimit))
            try await ledger.pool.script("select fixture.expire('lock lease')")
            #expect(
                try await !store.renewLock("n", token: token, lease: noTimeLimit), "an expired lease cannot be renewed"
            )
            let next = try #require(try await store.tryLock("n", holder: "billing", lease: noTimeLimit))
            #expect(try await !store.unlock("n", token: token))
            #expect(try await store.unlock("n", token: next))
            #expect(try await !store.unlock("n", token: next))
        }
    }

    @Test("A service waits in the same queue as the fleet's jobs, is notified, and can leave the queue")
    func line() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            #expect(try await ledger.enter("n", 1, by: worker).token != nil)
            let first = try await store.queueForLock("n", holder: "x", lease: noTimeLimit, wait: noTimeLimit)
            let second = try await store.queueForLock("n", holder: "y", lease: noTimeLimit, wait: noTimeLimit)
            #expect(try await !store.holdsLock("n", number: first))
            #expect(try await store.unlock("n", token: first), "a waiting request is withdrawn like a lock is released")
            let error = await #expect(throws: PostgresError.self) { _ = try await store.holdsLock("n", number: first) }
            #expect(sqlState(error) == "LK001")
            let listener = PostgresListener(
                configuration: ledger.configuration, channels: ["gaia_lock"], logger: Ledger.logger)
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await listener.run() }
                var heard = listener.notifications.makeAsyncIterator()
                #expect(await heard.next() == .reconnected)
                try await ledger.leave("n", 1, by: worker)
                #expect(await heard.next() == .message(channel: "gaia_lock", payload: "\(second)"))
                await listener.close()
                try await group.waitForAll()
            }
            #expect(try await store.holdsLock("n", number: second))
            #expect(try await store.renewLock("n", token: second, lease: noTimeLimit))
        }
    }

    @Test("Invalid calls fail with an SQLSTATE")
    func refusals() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            func state(_ body: () async throws -> Void) async -> String? {
                do {
                    try await body()
                    return nil
                } catch { return sqlState(error) }
            }
            for name in ["", String(repeating: "n", count: 201)] {
                #expect(await state { _ = try await store.tryLock(name, holder: "x", lease: .seconds(1)) } == "22023")
            }
            for lease in [Duration.zero, .milliseconds(99), .seconds(86_401)] {
                #expect(await state { _ = try await store.tryLock("n", holder: "x", lease: lease) } == "22023")
            }
            let snapshot = await state {
                try await ledger.pool.withTransaction(isolation: .repeatableRead) { session in
                    try await session.script("select gaia.lock_try('n', 'x', interval '1 s')")
                }
            }
            #expect(snapshot == "LK003")
            #expect(try await ledger.count("gaia.lock") == 0)
        }
    }

    @Test("A service needs only the documented functions and a grant for the name")
    func rights() async throws {
        try await Ledger.with { ledger in
            let role = "service_" + String(UInt64.random(in: 0 ... .max), radix: 36)
            try await ledger.pool.script(
                """
                create role \(role);
                grant usage on schema gaia to \(role);
                grant execute on function
                    gaia.lock_try, gaia.lock_queue, gaia.lock_poll, gaia.lock_renew, gaia.lock_release, gaia.lock_check to \(role);
                select gaia.set_grants('\(role)', 'lock:n');
                """)
            try await ledger.pool.withConnection { session in
                try await session.script(
                    """
                    set role \(role);
                    do $$ declare number bigint; begin
                        number := gaia.lock_try('n', 'x', interval '1 minute');
                        perform gaia.lock_check('n', number), gaia.lock_renew('n', number, interval '1 minute');
                        perform gaia.lock_queue('n', 'y', interval '1 minute', interval '1 minute');
                        perform gaia.lock_poll('n', number), gaia.lock_release('n', number);
                    end $$;
                    """)
                for forbidden in ["gaia.lock", "gaia.lock_force('n', null)", "gaia.lock_leave(1, 1, '{n}', '{1}')"] {
                    let error = await #expect(throws: PostgresError.self) {
                        try await session.script("select * from \(forbidden)")
                    }
                    #expect(sqlState(error) == "42501", "\(forbidden)")
                }
                try await session.script("reset role")
            }
            try await ledger.pool.script("drop owned by \(role); drop role \(role)")
        }
    }
}
