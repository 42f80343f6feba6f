import PostgresClient
import TestSupport
import Testing

@Suite("Transactions")
struct TransactionTests {
    private struct Refused: Error {}
    private let insert = PostgresStatement(name: "insert", sql: "insert into t values ($1)")
    private let count = PostgresStatement(name: "count", sql: "select count(*) from t")

    @Test("A transaction is committed if the body returns and rolled back if it throws")
    func commitAndRollback() async throws {
        try await withDatabase(size: 1) { pool, _ in
            try await pool.script("create table t (id int primary key)")
            let value = try await pool.withTransaction { session in
                try await session.execute(insert, [.int32(1)])
                try await session.script("insert into t values (2); insert into t values (3)")
                return "done"
            }
            #expect(value == "done")
            #expect(try await pool.execute(count).single().get(0) == 3)
            await #expect(throws: Refused.self) {
                try await pool.withTransaction { session in
                    try await session.script("insert into t values (4)")
                    try await session.execute(insert, [.int32(5)])
                    throw Refused()
                }
            }
            #expect(try await pool.execute(count).single().get(0) == 3)
            try await pool.withTransaction { _ in }
        }
    }

    @Test("A query can commit its first part, also if the second fails, but not inside a transaction")
    func twoTransactions() async throws {
        try await withDatabase(size: 1) { pool, _ in
            try await pool.script("create table t (id int primary key)")
            func adding(_ first: Int32, _ second: Int32) -> PostgresQuery<(Int, Int)> {
                insert.count([.int32(first)]).commit(then: insert.count([.int32(second)]))
            }
            #expect(try await pool.execute(adding(1, 2)) == (1, 1))
            #expect(try await failure { try await pool.execute(adding(3, 1)) }.sqlState == "23505")
            #expect(try await failure { try await pool.execute(adding(1, 4)) }.sqlState == "23505")
            let nested = try await failure { try await pool.withTransaction { try await $0.execute(adding(5, 6)) } }
            #expect(nested.sqlState == "25001")
            #expect(try await pool.execute(count).single().get(0) == 3)
        }
    }

    @Test("If the body ignores a failed statement, the transaction throws because nothing was committed")
    func swallowedFailure() async throws {
        try await withDatabase(size: 1) { pool, _ in
            try await pool.script("create table t (id int primary key)")
            let error = try await failure {
                try await pool.withTransaction { session in
                    try await session.execute(insert, [.int32(1)])
                    _ = await Result { () async throws in try await session.execute(insert, [.int32(1)]) }
                }
            }
            #expect(error.sqlState == "25P02")
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    @Test("If the first statement was never sent, later ones do not run outside the transaction")
    func firstStatementCancelled() async throws {
        try await withDatabase(size: 1) { pool, _ in
            try await pool.script("create table t (id int primary key)")
            let error = try await failure {
                try await pool.withTransaction { session in
                    let first = Task {
                        withUnsafeCurrentTask { $0?.cancel() }
                        return try await session.execute(sql("select 1"))
                    }
                    #expect(try await failure { try await first.value }.kind == .cancelled)
                    try await session.execute(insert, [.int32(1)])
                }
            }
            #expect(error.sqlState == "25P01")
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    @Test("The transaction has the requested isolation level", arguments: PostgresIsolation.allCases)
    func isolation(level: PostgresIsolation) async throws {
        try await withPool(try sharedServerURL(), size: 1) { pool in
            let set: String = try await pool.withTransaction(isolation: level) { session in
                try await session.execute(sql("select current_setting('transaction_isolation')")).single().get(0)
            }
            #expect(set.uppercased() == level.rawValue)
        }
    }

    @Test("Cancelling a task rolls back its transaction and frees the connection")
    func cancelled() async throws {
        try await withDatabase(size: 1) { pool, _ in
            try await pool.script("create table t (id int primary key)")
            let inserted = Signal()
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask {
                    let error = try await failure {
                        try await pool.withTransaction { session in
                            try await session.execute(insert, [.int32(1)])
                            inserted.set()
                            try await session.execute(sql("select pg_sleep(3600)"))
                        }
                    }
                    #expect(error.kind == .cancelled)
                }
                await inserted.wait()
                group.cancelAll()
                try await group.waitForAll()
            }
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    /// A table whose commits wait for the advisory lock 77, so that a test can act during a commit.
    private static let slowCommit = """
        create table t (id int primary key);
        create function wait() returns trigger language plpgsql as $$ begin perform pg_advisory_xact_lock(77); return null; end $$;
        create constraint trigger slow after insert on t deferrable initially deferred for each row execute function wait();
        """

    @Test(
        "If the backend dies during a COMMIT, the outcome is unknown"
    )
    func lostCommit() async throws {
        try await withDatabase(size: 3, { $0.lockTimeout = .zero }) { pool, _ in
            try await pool.script(Self.slowCommit)
            try await pool.withConnection { holder in
                try await holder.execute(sql("select pg_advisory_lock(77)"))
                let process = Signal.Value<Int32>()
                async let transaction = failure {
                    try await pool.withTransaction { session in
                        process.set(session.backendProcessID())
                        try await session.execute(insert, [.int32(1)])
                    }
                }
                try await eventually("the commit waits") { try await pool.someoneWaits(forLock: 77) }
                try await pool.terminate(try #require(process.value))
                #expect(try await transaction.kind == .outcomeUnknown)
                try await holder.execute(sql("select pg_advisory_unlock(77)"))
            }
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    @Test("The same is true for a single statement outside a transaction")
    func lostAutocommit() async throws {
        try await withDatabase(size: 3, { $0.lockTimeout = .zero }) { pool, _ in
            try await pool.script(Self.slowCommit)
            try await pool.withConnection { holder in
                try await holder.execute(sql("select pg_advisory_lock(77)"))
                async let statement = failure { try await pool.execute(insert, [.int32(1)]) }
                try await eventually("the commit waits") { try await pool.someoneWaits(forLock: 77) }
                try await pool.execute(
                    sql(
                        "select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'"
                    ))
                #expect(try await statement.kind == .outcomeUnknown)
                try await holder.execute(sql("select pg_advisory_unlock(77)"))
            }
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    @Test("A statement that fails at its commit causes an ordinary error")
    func refusedAtCommit() async throws {
        try await withDatabase(size: 1) { pool, _ in
            try await pool.script(
                "create table p (id int primary key); create table t (id int references p deferrable initially deferred)"
            )
            let alone = try await failure { try await pool.execute(insert, [.int32(1)]) }
            #expect(alone.sqlState == "23503")
            let together = try await failure {
                try await pool.withTransaction { try await $0.execute(insert, [.int32(1)]) }
            }
            #expect(together.sqlState == "23503")
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    @Test("If the backend dies in the middle of a transaction, nothing was applied")
    func lostInside() async throws {
        try await withDatabase(size: 2) { pool, _ in
            try await pool.script("create table t (id int primary key)")
            let error = try await failure {
                try await pool.withTransaction { session in
                    try await session.execute(insert, [.int32(1)])
                    try await pool.terminate(session.backendProcessID())
                    try await eventually("the connection is lost") {
                        try await session.execute(sql("select 1"))
                        return false
                    }
                }
            }
            #expect([.connectionLost, .server(sqlState: "57P01")].contains(error.kind), "\(error)")
            #expect(error.isTransient)
            #expect(try await pool.execute(count).single().get(0) == 0)
        }
    }

    @Test("A statement that loses a deadlock is repeated automatically")
    func deadlock() async throws {
        try await withDatabase(size: 4, { $0.sessionSettings["deadlock_timeout"] = "20ms" }) { pool, _ in
            try await pool.script("create table t (id int primary key, n int); insert into t values (1, 0), (2, 0)")
            let both = sql(
                """
                with turn as (select pg_advisory_xact_lock(79)),
                     second as (update t set n = n + 1 where id = 2 and (select count(*) from turn) = 1 returning 1),
                     gate as (select pg_advisory_xact_lock(78) from second)
                update t set n = n + 1 where id = 1 and (select count(*) from gate) = 1
                """)
            let waiting = sql(
                "select 1 from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'")
            // A session looks for a deadlock only once in each wait. So the statement must be the last one to begin its wait.
            let tasks = try await pool.withTransaction { gate in
                try await gate.script("select pg_advisory_xact_lock(78)")
                let statement = Task { _ = try await pool.execute(both) }
                try await eventually("the statement to hold its first row") { try await pool.someoneWaits(forLock: 78) }
                let other = Task {
                    try await pool.withTransaction { session in
                        try await session.script(
                            "set local deadlock_timeout = '1h'; update t set n = n + 1 where id = 1")
                        // Unlike a row lock, this one goes to its waiter at once, so the repeat cannot overtake.
                        try await session.script("select pg_advisory_xact_lock(79)")
                        try await session.script("update t set n = n + 1 where id = 2")
                    }
                }
                try await eventually("both to wait") { try await pool.execute(waiting).count == 2 }
                return [statement, other]
            }
            for task in tasks { try await task.value }
            #expect(try await pool.execute(sql("select sum(n) from t")).single().get(0) == 4)
        }
    }
}
