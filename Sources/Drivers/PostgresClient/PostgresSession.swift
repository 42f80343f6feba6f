import Synchronization

/// One connection, valid inside a scope. Several tasks can use it at once. Their units are pipelined in the order of arrival.
package final class PostgresSession: Sendable {
    private let engine: Engine
    private let lane: Lane
    private let lease: Lease
    private let transaction: PostgresIsolation?
    /// Whether BEGIN was sent. It is sent with the first statement.
    private let beginSent = Mutex(false)

    init(engine: Engine, lane: Lane, lease: Lease, transaction: PostgresIsolation? = nil) {
        self.engine = engine
        self.lane = lane
        self.lease = lease
        self.transaction = transaction
    }

    /// The server process of this session, as in `pg_stat_activity`.
    package func backendProcessID() -> Int32 { lease.backendProcessID }

    /// Runs one statement. Outside a transaction it is committed on its own.
    @discardableResult
    package func execute(
        _ statement: PostgresStatement, _ parameters: [PostgresValue] = []
    ) async throws(PostgresError) -> PostgresRows {
        try await run([try WorkUnit.Call(statement, parameters)])[0]
    }

    /// Runs statements in one round trip. The first failure skips the rest.
    @discardableResult
    package func pipeline(
        _ units: [(PostgresStatement, [PostgresValue])]
    ) async throws(PostgresError) -> [PostgresRows] {
        if units.isEmpty { return [] }
        return try await run(try WorkUnit.Call.all(units))
    }

    /// Runs any number of statements without parameters.
    package func script(_ sql: String) async throws(PostgresError) {
        // A script uses another protocol and cannot contain the BEGIN.
        if let isolation = transaction, takeBegin() {
            _ = try await engine.run(
                .calls([]), in: lane, on: lease, context: .inTransaction, begin: Self.begin(isolation)
            ).get()
        }
        _ = try await engine.run(
            .script(sql), in: lane, on: lease, context: transaction == nil ? .alone : .inTransaction
        ).get()
    }

    func run(_ calls: [WorkUnit.Call]) async throws(PostgresError) -> [PostgresRows] {
        guard let isolation = transaction else { return try await engine.run(.calls(calls), in: lane, on: lease).get() }
        guard !calls.contains(where: \.startsTransaction) else {
            throw PostgresError(
                kind: .server(sqlState: "25001"), message: "a query cannot commit in the middle of a transaction")
        }
        let begin = takeBegin() ? Self.begin(isolation) : nil
        return try await engine.run(.calls(calls), in: lane, on: lease, context: .inTransaction, begin: begin).get()
    }

    private static func begin(_ isolation: PostgresIsolation) -> String {
        "BEGIN ISOLATION LEVEL \(isolation.rawValue)"
    }

    private func takeBegin() -> Bool {
        beginSent.withLock { beginSent in
            defer { beginSent = true }
            return !beginSent
        }
    }

    func commitAfter<R: Sendable>(
        actor: isolated (any Actor)? = #isolation, _ body: (PostgresSession) async throws -> R
    ) async throws -> R {
        let result: R
        do {
            result = try await body(self)
        } catch {
            // If this fails, the connection is closed, which rolls back too.
            if beginSent.withLock({ $0 }) { _ = await end(with: "ROLLBACK", context: .inTransaction) }
            throw error
        }
        // Without statements no transaction was started.
        guard beginSent.withLock({ $0 }) else { return result }
        let rows = try await end(with: "COMMIT", context: .commit).get()
        guard rows.first?.storage.commandTag == "COMMIT" else {
            throw PostgresError(
                kind: .server(sqlState: "25P02"),
                message: "the transaction was rolled back because one of its statements failed",
                hint: "rethrow the statement's error from the body of the transaction")
        }
        return result
    }

    /// Sent even if the task is cancelled, and never cancelled on the server.
    private func end(with sql: String, context: WorkUnit.Context) async -> WorkUnit.Answer {
        await engine.run(.calls([.init(sql: sql)]), in: lane, on: lease, context: context, cancellable: false)
    }
}
