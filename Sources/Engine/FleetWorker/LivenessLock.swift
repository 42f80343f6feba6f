import FleetModel
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// Shows the leader that this process is alive: an advisory lock on its own database session. The server releases it the moment
/// the process dies.
///
/// Crash table: "its liveness connection breaks". The worker reconnects and takes the lock again within the grace period.
final class LivenessLock: Sendable {
    private let connection: PostgresDedicated
    private let logger: Logger
    private let held = Mutex<Int64>(0)

    init(database: PostgresConfiguration, lease: Duration, logger: Logger) {
        var configuration = database
        configuration.applicationName = "gaia liveness"
        // A worker that is cut off runs its jobs until its lease is over. The server must not end the session before that, or the
        // leader would take the worker for dead. The server counts from the last probe.
        let silence = (lease + database.probeInterval).milliseconds
        configuration.sessionSettings["tcp_keepalives_idle"] = "\(silence / 1_000 + 1)"
        configuration.sessionSettings["tcp_user_timeout"] = "\(silence)"
        connection = PostgresDedicated(configuration: configuration, logger: logger)
        self.logger = logger
    }

    var worker: Int64 { held.withLock(\.self) }

    /// Registers the worker and takes its lock. It logs in first, because a login can take longer than the leader's grace period.
    func take(registering register: () async throws -> WorkerEpoch) async throws -> WorkerEpoch {
        // If this login or its session fails, `take` tries again.
        let session = try? await connection.connect()
        do {
            let owner = try await register()
            held.withLock { $0 = owner.worker }
            if let session, (try? await hold(on: session)) != nil { return owner }
            try await take()
            return owner
        } catch {
            await connection.close()
            throw error
        }
    }

    /// Retries until it has the lock, or the task is cancelled.
    private func take() async throws {
        try await RetryLoop(initial: .milliseconds(20), cap: .milliseconds(200))({
            try await hold(on: connection.connect())
        })
    }

    private func hold(on session: PostgresSession) async throws {
        do {
            // The server may need a while to notice that our old session is gone.
            while try await !FleetStore.holdLiveness(of: worker, on: session) {
                try await Task.sleep(for: Self.retryInterval)
            }
        } catch {
            // The next try opens a new connection.
            await connection.close()
            throw error
        }
    }

    /// A fifth of the leader's grace period for a free lock.
    private static let retryInterval: Duration = .milliseconds(200)

    /// Takes the lock again whenever the connection is lost, until it is closed.
    func keep() async {
        while let lost = await connection.closed(), !Task.isCancelled {
            logger.warning("the liveness connection was lost; reconnecting: \(lost)")
            // This throws only when it is cancelled.
            do { try await take() } catch { break }
        }
        await connection.close()
    }

    func close() async { await connection.close() }
}
