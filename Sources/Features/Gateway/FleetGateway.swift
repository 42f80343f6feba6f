import AllCapabilities
import FleetModel
import FleetStore
import FleetWeb
import FoundationEssentials
import Logging
import PostgresClient
import ServiceLifecycle
import Synchronization

/// # FleetGateway
///
/// Keeps an HAProxy configured from the database. No request passes through this process. `haproxy.cfg` has the rules for requests.
///
/// ```
///                          ┌─ ProxyFiles ───▶ files ─▶ reload ─┐  routes, certificates, keys for JWTs
///  PostgreSQL ─▶ Controller┤                                   ├─▶ HAProxy
///       ▲                  └─ ServerReport ─▶ MasterSocket ────┘  instances, tokens, limits
///       └───────────────────── failing instances ─────────────────────┘
/// ```
///
/// One task talks to the database and another to HAProxy, so that neither waits for the other.
package final class Gateway: Service {
    private let configuration: GatewayConfiguration
    private let pool: PostgresPool
    private let keys: JWTKeys
    private let logger: Logger
    private let onReady: @Sendable () -> Void
    private let shared = Mutex(Shared())
    private let readDue = AsyncSignal()
    private let roundDue = AsyncSignal()

    private struct Shared {
        var state: GatewayState?
        var failing: [String]?
        var problems: [String: String] = [:]
    }

    private static let roundInterval = Duration.seconds(1)
    /// How often the checks are reported, and how late a change arrives if its notification is lost.
    private static let readInterval = Duration.seconds(5)

    package init(_ configuration: GatewayConfiguration, logger: Logger, onReady: @escaping @Sendable () -> Void) {
        (self.configuration, self.logger, self.onReady) = (configuration, logger, onReady)
        keys = JWTKeys(configuration.jwt, logger: logger)
        var database = configuration.database
        database.poolSize = 1
        database.retriesFirstLogin = true
        pool = PostgresPool(configuration: database, logger: logger)
    }

    package var store: FleetStore { FleetStore(pool: pool) }

    /// Whether HAProxy answered in the last round.
    package var isServing: Bool { shared.withLock { $0.failing != nil } }

    /// What is wrong with `database` or `haproxy`.
    package func problem(of part: String) -> String? { shared.withLock { $0.problems[part] } }

    package func run() async throws {
        let controller = try Controller(configuration, logger: logger)
        let listener = PostgresListener(
            configuration: configuration.database, channels: [FleetStore.gatewayChannel], logger: logger)
        try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            group.addTask { await self.logFailure { try await self.pool.run() } }
            group.addTask { await self.keys.run() }
            if !controller.hasFiles {
                do {
                    try await cancelWhenGracefulShutdown { [self] in
                        try await store.awaitReady(
                            configuration.database, schemas: [.engine, .web, .gateway], limit: configuration.startWait,
                            logger: logger)
                    }
                } catch  where Task.isShuttingDownGracefully {
                    return logger.notice("stopped before it was ready: \(error)")
                }
            }
            group.addTask { await self.logFailure { try await listener.run() } }
            group.addTask { for await _ in listener.notifications { self.readDue.notify() } }
            group.addTask { await self.follow() }
            group.addTask {
                try await gracefulShutdown()
                self.roundDue.notify()
            }
            try await control(controller)
        }
    }

    private func control(_ controller: Controller) async throws {
        // Without the public keys, a running HAProxy would refuse its users for a moment.
        do { try await keys.refresh() } catch {
            logger.warning("JWTs are refused until jwt.jwks_url answers")
        }
        // Old files can have tokens that were removed since, so the database gets a moment to answer.
        await roundDue.wait(atMost: Self.readInterval)
        var isReady = false
        while !Task.isShuttingDownGracefully, !Task.isCancelled {
            let state = shared.withLock { $0.state }
            if state != nil || controller.hasFiles {
                let pems = keys.publicKeys.map { PEMFiles.Key(algorithm: $0.algorithm, content: Data($0.pem.utf8)) }
                let isCurrent = state != nil && problem(of: "database") == nil
                let errors = await controller.round(state, isCurrent: isCurrent, keys: pems)
                let failing = controller.failing
                if let error = errors.first, !isReady, failing == nil, configuration.startsHAProxy {
                    try await controller.stop()
                    throw error
                }
                note("haproxy", errors.first)
                if shared.withLock({ exchange(&$0.failing, with: failing) }) != failing { readDue.notify() }
                if !isReady, failing != nil {
                    isReady = true
                    logger.info("gateway \(configuration.name) serves \(configuration.url)")
                    onReady()
                }
            }
            await roundDue.wait(atMost: Self.roundInterval)
        }
        try await controller.stop()
    }

    private func follow() async {
        var known: Int64?
        while !Task.isCancelled {
            do {
                let version = try await store.gatewayVersion()
                if version != known {
                    let state = try await store.gatewayState(withAccess: true)
                    shared.withLock { $0.state = state }
                    known = version
                    roundDue.notify()
                }
                if let failing = shared.withLock({ $0.failing }) {
                    try await store.reportChecks(gateway: configuration.name, failing: failing)
                }
                note("database", nil)
            } catch {
                // After a failover, the same version can have another state.
                known = nil
                note("database", GatewayError("\(error); HAProxy goes on with what it has"))
            }
            await readDue.wait(atMost: Self.readInterval)
        }
    }

    /// Logs a problem when it begins, changes or ends.
    private func note(_ part: String, _ error: (any Error)?) {
        let text = error.map { "\($0)" }
        guard !Task.isCancelled, shared.withLock({ exchange(&$0.problems[part], with: text) }) != text else { return }
        logger.log(level: text == nil ? .info : .warning, "\(part): \(text ?? "works again")")
    }

    /// An error that no retry can fix, such as a wrong password, is still no reason to stop the traffic.
    private func logFailure(_ body: () async throws -> Void) async {
        do { try await body() } catch {
            if !Task.isCancelled { logger.error("the database: \(error); check database.url and restart the gateway") }
        }
    }
}
