import Logging
import Synchronization

/// One long-lived connection outside any pool. Use it for things that end with the connection: session advisory locks, and with
/// them liveness and leadership.
///
/// It does not reconnect automatically, because losing the connection means losing the lock. After that you can call
/// ``connect()`` again.
package final class PostgresDedicated: Sendable {
    private let configuration: PostgresConfiguration
    private let logger: Logger
    private let current = Mutex<Engine?>(nil)

    package init(configuration: PostgresConfiguration, logger: Logger) {
        self.configuration = configuration
        self.logger = logger
    }

    deinit { current.withLock { $0 }?.closeWithoutWaiting() }

    /// Connects once.
    ///
    /// - Returns: a session that lasts until the connection is lost or closed.
    /// - Throws: why it cannot connect; ``PostgresError/Kind/invalidConfiguration`` if it is already connected.
    package func connect() async throws(PostgresError) -> PostgresSession {
        var plan = Engine.Plan(size: 1)
        plan.reconnects = false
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
        if case .failure(let error) = await engine.run(.lease(lease)) {
            await engine.close()
            throw error
        }
        return PostgresSession(engine: engine, lease: lease)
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
