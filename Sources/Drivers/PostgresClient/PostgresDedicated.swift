import Logging
import Synchronization
import SystemThreads

/// One long-lived connection outside any pool. Use it for things that end with the connection: session advisory locks, and with
/// them liveness and leadership.
///
/// It does not reconnect automatically, because losing the connection means losing the lock. After that you can call
/// ``connect()`` again.
///
/// It uses the direct URL if there is one, and never goes through a pooler.
package final class PostgresDedicated: Sendable {
    private let configuration: PostgresConfiguration
    private let logger: Logger
    private let current = Mutex<Engine?>(nil)
    /// The notifications of all its sessions, for one reader: see ``listen(to:on:)``. Only a cancellation ends the sequence.
    package let notifications = PostgresNotifications()

    package init(configuration: PostgresConfiguration, logger: Logger) {
        self.configuration = configuration
        self.logger = logger
    }

    deinit { current.withLock { $0 }?.closeWithoutWaiting() }

    package var hasDirectURL: Bool { configuration.hasDirectURL }

    /// Opens a new connection to the URL of the pools, and closes it again. Unlike a pool, it fails at once if it cannot connect.
    package static func probe(_ configuration: PostgresConfiguration, logger: Logger) async throws(PostgresError) {
        _ = try await probe(
            configuration, with: PostgresStatement(name: "probe", sql: "select").count([]), logger: logger)
    }

    /// Runs a query without parameters on such a connection.
    package static func probe<Answer>(
        _ configuration: PostgresConfiguration, with query: PostgresQuery<Answer>, logger: Logger
    ) async throws(PostgresError) -> Answer {
        let engine = Engine(configuration: configuration, plan: Engine.Plan(size: 1, reconnects: false), logger: logger)
        engine.post(.start)
        let answer = await engine.run(.calls(query.units.map { .init(sql: $0.0.sql) }), in: engine.lane)
        await engine.close()
        return try query.read(answer.get()[...])
    }

    /// Connects once.
    ///
    /// - Returns: a session that lasts until the connection is lost or closed.
    /// - Throws: why it cannot connect, such as ``PostgresError/pooled``;
    ///   ``PostgresError/Kind/invalidConfiguration`` if it is already connected.
    package func connect() async throws(PostgresError) -> PostgresSession {
        var plan = Engine.Plan(size: 1, needsSession: true, reconnects: false)
        plan.onNotification = { [notifications, limit = configuration.maxBufferedNotifications] in
            notifications.send(.message(channel: $0, payload: $1), limit: limit)
        }
        plan.probeInterval = configuration.probeInterval
        let engine = Engine(configuration: configuration, plan: plan, logger: logger)
        let isFirst = current.withLock { current in
            if let current, current.end.value == nil { return false }
            current = engine
            return true
        }
        guard isFirst else {
            throw PostgresError(kind: .invalidConfiguration, message: "this dedicated connection is already connected")
        }
        engine.post(.start)
        let lease = Lease()
        if case .failure(let error) = await engine.run(.lease(lease), in: engine.lane) {
            await engine.close()
            throw error
        }
        return PostgresSession(engine: engine, lane: engine.lane, lease: lease)
    }

    /// Listens until the session ends, and reports ``PostgresNotification/reconnected``.
    package func listen(to channels: [String], on session: PostgresSession) async throws(PostgresError) {
        try await session.script(channels.map { "LISTEN \(quotedIdentifier($0));" }.joined())
        notifications.send(.reconnected, limit: configuration.maxBufferedNotifications)
    }

    /// Waits until the connection is closed.
    ///
    /// - Returns: the error if it was lost; nil if it was closed here, never connected, or the waiting task was cancelled.
    package func closed() async -> PostgresError? {
        guard let engine = current.withLock({ $0 }) else { return nil }
        return await engine.end.wait() ?? nil
    }

    /// Disconnects at once. The server releases the session's locks.
    package func close() async {
        guard let engine = current.withLock({ $0 }) else { return }
        engine.post(.closeNow)
        await engine.close()
    }
}
