import FleetStore
import PostgresClient
import TestSupport

extension PostgresPool {
    /// Runs `sql` in a transaction, and then `other`. When `other` waits for a lock or has ended, `meanwhile` runs, and then the
    /// transaction commits. The pool needs three connections.
    package func overlap<Value: Sendable>(
        _ sql: String, with other: @escaping @Sendable () async throws -> Value,
        meanwhile: @Sendable () async throws -> Void = {}
    ) async throws -> Value {
        let hasEnded = ObservedValue(false)
        let running = try await withTransaction { session in
            try await session.script(sql)
            let running = Task {
                defer { hasEnded.update { $0 = true } }
                return try await other()
            }
            let waiting = PostgresStatement(
                name: "test-overlap",
                sql: "select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'")
            try await eventually("the other to wait") { try await !self.execute(waiting).isEmpty || hasEnded.value }
            try await meanwhile()
            return running
        }
        return try await running.value
    }
}

extension FleetStore {
    /// Runs `body` as the leader, while an application has called each SQL function of the engine, and `call`, in an open transaction.
    package func leadBesideOpenTransaction(calling call: String = "null", _ body: (Int64) async throws -> Void)
        async throws
    {
        try await remember(subsystems: ["test"])
        let term = try await beginTerm(name: "d")
        // A call locks something only if it finds a job or a limit in the right state.
        try await pool.script(
            """
            select gaia.enqueue('test.do.v1', '{}', k) from unnest(array['old', 'failed', 'unsafe']) k;
            select fixture.lose_scheduled_rows('{failed,unsafe}');
            select fixture.set_time('job claimed', now(), '{failed,unsafe}');
            select fixture.end_unstaged_jobs('discarded', '{failed}'), fixture.end_unstaged_jobs('indeterminate', '{unsafe}');
            select gaia.limit_set('old', 1), gaia.limit_close('old', '1 hour')
            """)
        try await pool.withConnection { application in
            try await application.script(
                """
                begin;
                select gaia.enqueue('test.do.v1', '{}', 'k'), gaia.enqueue_after('["test/old"]', 'test.do.v1', '{}', 'later');
                select gaia.cancel('test', 'old'), gaia.retry('test', 'failed'), gaia.retry('test', 'unsafe');
                select gaia.limit_open('old'), gaia.limit_remove('old'), gaia.signal('test/k', 'go');
                select gaia.lock_check('k', gaia.lock_try('k', 'shop', '1 hour')), gaia.limit_set('k', 5), gaia.limit_close('k', '1 hour');
                select \(call)
                """)
            try await body(term)
            try await application.script("rollback")
        }
    }
}
