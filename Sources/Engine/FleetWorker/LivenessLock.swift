import FleetModel
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// Shows the leader that this process is alive: an advisory lock on its own database session. The server releases it the moment
/// the process dies. The same session gets the worker's notifications. Without a session, only the lease counts.
///
/// Crash table: "its liveness connection breaks". Within the grace period, the worker takes the lock again or records that it has
/// none.
final class LivenessLock: Sendable {
    private let connection: PostgresDedicated
    private let logger: Logger
    private let store: FleetStore
    private let lease: Duration
    private let state = Mutex((worker: Int64(0), isHeld: false))
    private let changed = AsyncSignal()

    init(store: FleetStore, database: PostgresConfiguration, lease: Duration, logger: Logger) {
        var configuration = database
        configuration.applicationName = "gaia liveness"
        // A worker that is cut off runs its jobs until its lease is over. The server must not end the session before that, or the
        // leader would take the worker for dead. The server counts from the last probe.
        let silence = (lease + database.probeInterval).milliseconds
        configuration.sessionSettings["tcp_keepalives_idle"] = "\(silence / 1_000 + 1)"
        configuration.sessionSettings["tcp_user_timeout"] = "\(silence)"
        connection = PostgresDedicated(configuration: configuration, logger: logger)
        (self.store, self.lease, self.logger) = (store, lease, logger)
    }

    var worker: Int64 { state.withLock { $0.worker } }
    var isHeld: Bool { state.withLock { $0.isHeld } }
    var notifications: PostgresNotifications { connection.notifications }

    /// Tries once to take the lock. If that fails, ``keep()`` goes on.
    func take(for worker: Int64) async {
        state.withLock { $0.worker = worker }
        do {
            if try await hold() { try await store.noteLivenessLock(of: worker) }
        } catch {
            logger.warning("the liveness lock could not be taken; trying again: \(error)")
            changed.notify()
        }
    }

    /// - Returns: false behind a pooler.
    private func hold() async throws -> Bool {
        guard let session = try await store.openSession(connection) else { return false }
        do {
            try await connection.listen(
                to: [
                    FleetStore.controlChannel, FleetStore.limitChannel, FleetStore.reportChannel,
                    FleetStore.backlogChannel, FleetStore.rootsChannel, FleetStore.lockChannel(of: worker),
                ], on: session)
            // The server may need a while to notice that our old session is gone.
            while try await !FleetStore.holdLiveness(of: worker, on: session) {
                try await Task.sleep(for: Self.retryInterval)
            }
        } catch {
            // The next try opens a new connection.
            await connection.close()
            throw error
        }
        state.withLock { $0.isHeld = true }
        return true
    }

    /// A fifth of the leader's grace period for a free lock.
    private static let retryInterval: Duration = .milliseconds(200)

    /// Takes the lock again whenever the connection is lost, until it is closed.
    func keep() async {
        async let _ = recordChanges()
        while !Task.isCancelled {
            if isHeld {
                guard let lost = await connection.closed() else { break }
                logger.warning("the liveness connection was lost; reconnecting: \(lost)")
                state.withLock { $0.isHeld = false }
                changed.notify()
            }
            // This throws only when it is cancelled.
            guard let isTaken = try? await retake() else { break }
            changed.notify()
            if isTaken { continue }
            let cost = "this worker polls for changes, and if it dies, its jobs wait for its lease of \(lease)"
            logger.warning(FleetStore.poolerWarning(cost: cost))
            break
        }
        await connection.close()
    }

    /// The pauses are short during the leader's grace period. Then they grow, or hundreds of workers would flood a full server.
    private func retake() async throws -> Bool {
        do {
            return try await RetryLoop(initial: .milliseconds(20), cap: Self.retryInterval, limit: .seconds(2))(hold)
        } catch {
            try Task.checkCancellation()
            logger.warning("no liveness connection; using the lease and polling until there is one: \(error)")
            return try await RetryLoop(initial: Self.retryInterval, cap: .seconds(5))(hold)
        }
    }

    /// This uses the pool, which can work while the direct URL does not.
    private func recordChanges() async {
        var isDue = false
        while !Task.isCancelled {
            if await changed.wait(atMost: isDue ? Self.retryInterval : lease) { isDue = true }
            guard isDue else { continue }
            do {
                // If the server still has the lost session, it can end that at any moment.
                isDue = try await store.noteLivenessLock(of: worker) && !isHeld
            } catch {
                // The pool logs outages.
                logger.debug("the state of the liveness lock could not be recorded: \(error)")
            }
        }
    }

    func close() async { await connection.close() }
}
