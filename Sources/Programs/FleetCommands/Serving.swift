import ArgumentParser
import CLinux
import FleetConfiguration
import FleetDispatcher
import FleetModel
import GAIAFleetMonitoring
import FleetObservability
import FleetWeb
import FleetWorker
import Foundation
import Logging
import Metrics
import ServiceLifecycle

/// Runs services until SIGTERM or SIGINT, then shuts them down gracefully. A second signal ends the process at once.
package func serve(_ services: [any Service], logger: Logger) async throws {
    // Each time a batch allocates a large buffer, glibc consolidates all small free chunks (fastbins). Without fastbins there is
    // nothing to consolidate, and a no-op job needs 5 % less processor time.
    mallopt(M_MXFAST, 0)
    let group = ServiceGroup(
        configuration: ServiceGroupConfiguration(
            services: services.map {
                ServiceGroupConfiguration.ServiceConfiguration(
                    service: $0, successTerminationBehavior: .gracefullyShutdownGroup,
                    failureTerminationBehavior: .gracefullyShutdownGroup)
            } + [.init(service: SecondSignal(logger: logger), successTerminationBehavior: .ignore)],
            gracefulShutdownSignals: [.sigterm, .sigint], logger: logger.quieter))
    try await group.run()
}

extension Logger {
    /// The lifecycle library logs every step at level info; only its warnings are useful here.
    fileprivate var quieter: Logger {
        var logger = self
        logger.logLevel = max(logger.logLevel, .warning)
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

/// `gaia worker`
struct WorkerCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "worker",
        abstract: "Run jobs until SIGTERM or SIGINT.",
        discussion: """
            Start as many workers as you need; they share the jobs. On SIGTERM a worker drains: it takes no new jobs and gives \
            running jobs worker.drain_ms to finish. It returns the others to the queue, and they do not lose an attempt. A \
            second signal ends the process at once.
            """)

    @OptionGroup var settings: SettingsOptions
    @Option(name: .long, help: "The worker's name in tables, logs and RabbitMQ's management UI.")
    var name: String?

    func run() async throws {
        try await report {
            let loaded = try settings.load()
            let (registry, monitor) = (MetricsRegistry(), HealthMonitor())
            MetricsSystem.bootstrap(registry)
            try await BuiltInSubsystems.withHandlers(loaded, registry) { definitions, subsystems in
                let configuration = try WorkerConfiguration(loaded, name: name)
                let exporter = try loaded.tracing("worker", configuration.name, registry)
                let registration = try SelfRegistration("worker", configuration.name, loaded)
                let worker = Worker(
                    configuration, definitions: definitions, subsystems: subsystems, logger: loaded.logger,
                    metrics: registry,
                    onReady: {
                        registration.ready()
                        monitor.stage = .serving
                        StartUpCode.release()
                    })
                registry.collect(worker.metrics)
                monitor.add(worker.health)
                let pages = ProfilePages.all(worker: worker)
                let admin = try loaded.admin("worker", configuration.name, registry, monitor, pages: pages)
                // Services shut down in reverse order. The exporter must be last, because the others create spans until they end.
                let services: [(any Service)?] = [exporter, worker, registration.service(worker.store), admin]
                try await serve(services.compactMap(\.self), logger: loaded.logger)
            }
        }
    }
}

/// `gaia dispatcher`
struct DispatcherCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dispatcher",
        abstract: "Accept enqueue requests, publish scheduled jobs and retries, and rescue jobs of dead workers.",
        discussion: "Start two or three: one is the leader, and another takes over if it dies.")

    @OptionGroup var settings: SettingsOptions
    @Option(name: .long, help: "The dispatcher's name in tables, logs and RabbitMQ's management UI.")
    var name: String?

    func run() async throws {
        try await report {
            let loaded = try settings.load()
            let configuration = try loaded.dispatcher(name: name)
            if try loaded.settings(HTTPSettings.self).listen != nil {
                loaded.logger.info("http.listen is set, but a dispatcher does not use it: gaia web serves the HTTP API")
            }
            let (registry, monitor) = (MetricsRegistry(), HealthMonitor())
            let exporter = try loaded.tracing("dispatcher", configuration.name, registry)
            let registration = try SelfRegistration("dispatcher", configuration.name, loaded)
            let dispatcher = Dispatcher(configuration, logger: loaded.logger, metrics: registry) {
                registration.ready()
                monitor.stage = .serving
                StartUpCode.release()
            }
            registry.collect(dispatcher.metrics)
            monitor.add(dispatcher.health)
            // Services shut down in reverse order. The exporter must be last, because the others create spans until they end.
            var services: [any Service] = exporter.map { [$0, dispatcher] } ?? [dispatcher]
            services.append(registration.service(dispatcher.store))
            let pages = ProfilePages.all(dispatcher: dispatcher)
            if let admin = try loaded.admin("dispatcher", configuration.name, registry, monitor, pages: pages) {
                services.append(admin)
            }
            try await serve(services, logger: loaded.logger)
        }
    }
}
