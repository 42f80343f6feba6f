import Synchronization

/// One request of a caller: statements up to one sync, a script, or a lease of a connection.
///
/// A unit is in one place at a time (inbox, waiter queue or connection). Only its current owner answers it, so it is answered
/// exactly once.
final class WorkUnit: Sendable {
    struct Call: Sendable {
        let sql: String
        /// Nil for a statement that is not worth preparing.
        var statement: String?
        var parameters = EncodedParameters.none

        /// Whether the calls before it are committed: see ``PostgresQuery/commit(then:)``.
        var startsTransaction: Bool { statement == PostgresStatement.nextTransaction.name }
    }

    enum Content: Sendable {
        case calls([Call])
        /// Any number of statements, with the simple protocol.
        case script(String)
        case lease(Lease)
    }

    /// What happens to the work if the connection is lost after sending.
    enum Context: Sendable {
        /// It is a transaction on its own, so it may have been committed.
        case alone
        /// It is part of a transaction and is rolled back with it.
        case inTransaction
        /// The commit itself. Nothing else is sent until it is answered.
        case commit
        /// Internal statements that change no data.
        case housekeeping
    }

    typealias Answer = Result<[PostgresRows], PostgresError>

    let content: Content
    let context: Context
    let client = PostgresPool.client
    /// The BEGIN to send together with the first statement. So no statement can run outside a transaction whose BEGIN failed.
    let begin: String?
    /// Called on the IO thread, so it must return quickly.
    let complete: @Sendable (Answer) -> Void
    private let cancelRequested = Atomic<Bool>(false)

    init(
        _ content: Content, context: Context = .alone, begin: String? = nil,
        complete: @escaping @Sendable (Answer) -> Void
    ) {
        self.content = content
        self.context = context
        self.begin = begin
        self.complete = complete
    }

    var isCancelled: Bool { cancelRequested.load(ordering: .acquiring) }
    func markCancelled() { cancelRequested.store(true, ordering: .releasing) }

    /// Whether the unit must be the only one in flight on its connection.
    var isAlone: Bool {
        if case .script = content { return true }
        return begin != nil || context == .commit
    }

    /// False for maintenance commands, which the server refuses after another statement of a transaction.
    var fitsTransaction: Bool {
        let sql: String
        switch content {
        case .script(let script) where script.contains(" index concurrently "): return false
        case .script(let script): sql = script
        case .calls(let calls) where calls.count == 1: sql = calls[0].sql
        case .calls, .lease: return true
        }
        let start = sql.prefix(7).lowercased()
        return start != "vacuum " && start != "reindex"
    }

    var isLease: Bool { if case .lease = content { true } else { false } }

    func fail(_ error: PostgresError) { complete(.failure(error)) }
}

/// A session's exclusive use of one connection.
final class Lease: Sendable {
    private let process = Atomic<Int32>(0)

    /// The server process of the connection. Set when the lease is granted.
    var backendProcessID: Int32 { process.load(ordering: .relaxed) }
    func granted(backendProcessID: Int32) { process.store(backendProcessID, ordering: .relaxed) }
}

/// One pool's part of an engine. Pools on the same engine share idle connections, but each has its own limits and waiters.
final class Lane: Sendable {
    let size: Int
    let acquireTimeout: Duration
    let waitsAfterCancellation: Bool
    let onAnswer: (@Sendable (Duration, PostgresError?) -> Void)?
    let status = Mutex(PostgresPool.Status(connected: 0, busy: 0, waiting: 0))
    let isClosed = Atomic(false)

    init(
        _ configuration: PostgresConfiguration, size: Int,
        onAnswer: (@Sendable (Duration, PostgresError?) -> Void)? = nil
    ) {
        (self.size, self.onAnswer) = (size, onAnswer)
        (acquireTimeout, waitsAfterCancellation) = (configuration.acquireTimeout, configuration.waitsAfterCancellation)
    }
}

/// Collects answers until the loop has updated its state. Then it delivers them.
final class Outbox {
    private var answers: [(WorkUnit, WorkUnit.Answer)] = []

    func put(_ unit: WorkUnit, _ answer: WorkUnit.Answer) {
        // The loop waits for the answers to its own statements in the same turn.
        if unit.context == .housekeeping { unit.complete(answer) } else { answers.append((unit, answer)) }
    }

    func deliver() {
        for (unit, answer) in answers { unit.complete(answer) }
        answers.removeAll(keepingCapacity: true)
    }
}
