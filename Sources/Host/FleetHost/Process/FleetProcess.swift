import FleetConfiguration
import FleetHTTP
import FleetObservability
import FleetStore
import FleetWeb
import Glibc
import Logging
import ServiceLifecycle
import Synchronization

/// A worker, a dispatcher or a web server, as a feature sees it.
package struct FleetProcess: Sendable {
    /// `worker`, `dispatcher` or `web`, or a kind of process that a feature has.
    package let kind: String
    /// Its name in tables and logs.
    package let name: String
    package let settings: FleetConfiguration
    package let store: FleetStore
    package let start: ProcessStart

    package init(
        _ kind: String, _ name: String, _ settings: FleetConfiguration, _ store: FleetStore, _ start: ProcessStart
    ) {
        (self.kind, self.name, self.settings, self.store, self.start) = (kind, name, settings, store, start)
    }

    /// What the features run beside it.
    package func services() throws -> [any Service] {
        try settings.features.on.flatMap { try $0.services(beside: self) }
    }
}

/// Tells features when a process begins to serve.
package final class ProcessStart: Sendable {
    private let observers = Mutex<[@Sendable (HTTPAddress?) -> Void]>([])

    package init() {}

    /// Call it before the process runs. `observer` gets the address that the process listens on, if there is one.
    package func whenReady(_ observer: @escaping @Sendable (HTTPAddress?) -> Void) {
        observers.withLock { $0.append(observer) }
    }

    package func ready(on address: HTTPAddress? = nil) {
        for observer in observers.withLock({ $0 }) { observer(address) }
    }
}

/// The process of `gaia up`, as a feature sees it.
package struct DevelopmentFleet: Sendable {
    package let settings: FleetConfiguration
    /// Has a secret, which `gaia up` makes up if none is set.
    package let jwt: JWTSettings
    package let monitor: HealthMonitor
    package let banner: ReadyBanner

    package init(settings: FleetConfiguration, jwt: JWTSettings, monitor: HealthMonitor, banner: ReadyBanner) {
        (self.settings, self.jwt, self.monitor, self.banner) = (settings, jwt, monitor, banner)
    }
}

/// Runs services until SIGTERM or SIGINT, then shuts them down gracefully. A second signal ends the process at once.
package func serve(_ services: [any Service], logger: Logger) async throws {
    // The lifecycle library logs every step at level info; only its warnings are useful here.
    let group = ServiceGroup(
        configuration: ServiceGroupConfiguration(
            services: services.map {
                ServiceGroupConfiguration.ServiceConfiguration(
                    service: $0, successTerminationBehavior: .gracefullyShutdownGroup,
                    failureTerminationBehavior: .gracefullyShutdownGroup)
            } + [.init(service: SecondSignal(logger: logger), successTerminationBehavior: .ignore)],
            gracefulShutdownSignals: [.sigterm, .sigint], logger: logger.quiet(below: .warning)))
    try await group.run()
}

extension Logger {
    /// The same logger, without the messages below a level.
    package func quiet(below level: Level) -> Logger {
        var logger = self
        logger.logLevel = max(logLevel, level)
        return logger
    }
}

/// Restores the default action of the signals when a shutdown starts, so that the next signal ends the process.
private struct SecondSignal: Service {
    let logger: Logger

    func run() async throws {
        try await gracefulShutdown()
        logger.info("shutting down; another signal ends the process at once")
        signal(SIGTERM, SIG_DFL)
        signal(SIGINT, SIG_DFL)
    }
}
