import FleetStore
import PostgresClient

extension FleetStore {
    /// Runs `body` as the leader, while an application has made the calls of the engine and `call` in an open transaction.
    package func leadBesideOpenTransaction(calling call: String = "null", _ body: (Int64) async throws -> Void)
        async throws
    {
        try await remember(subsystems: ["test"])
        let term = try await beginTerm(name: "d")
        try await pool.script("select gaia.enqueue('test.do.v1', '{}', 'old')")
        try await pool.withConnection { application in
            try await application.script(
                """
                begin;
                select gaia.enqueue('test.do.v1', '{}', 'k'), gaia.enqueue_after('["test/old"]', 'test.do.v1', '{}', 'later');
                select gaia.cancel('test', 'old');
                select gaia.lock_check('k', gaia.lock_try('k', 'shop', '1 hour')), gaia.limit_set('k', 5), gaia.limit_close('k', '1 hour');
                select \(call)
                """)
            try await body(term)
            try await application.script("rollback")
        }
    }
}
