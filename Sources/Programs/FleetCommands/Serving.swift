import ArgumentParser
import FleetConfiguration
import FleetDispatcher
import FleetHost
import FleetModel
import FleetObservability
import FleetOperations
import FleetWeb
import FleetWorker
import Foundation
import GAIAFleetMonitoring
import Logging
import Metrics
import ServiceLifecycle

/// `gaia worker [start]|list`
struct WorkerCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "worker", abstract: "Run jobs until SIGTERM or SIGINT, or list the workers.",
        subcommands: [StartWorkerCommand.self, List.self], defaultSubcommand: StartWorkerCommand.self)

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the Swift workers, pull workers and sessions.",
            discussion: """
                A worker stays in the list for an hour after it has stopped. DONE/S counts the jobs that it has finished in ten \
                seconds. The numbers can be a third of a lease old. For a live view: gaia top.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let answer = try await settings.load().perform(ListWorkers())
            try format.print(
                answer.workers, or: answer.workers.isEmpty ? "no workers" : WorkerView.table(answer.workers))
            if answer.omitted > 0 { Terminal.error("gaia: \(answer.omitted) more workers are not shown") }
        }
    }
}

struct StartWorkerCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "start",
        abstract: "Run jobs until SIGTERM or SIGINT.",
        discussion: """
            Start as many workers as you need; they share the jobs. On SIGTERM a worker drains: it takes no new jobs and gives \
            running jobs worker.drain_ms to finish. It returns the others to the queue, and they do not lose an attempt. A \
            second signal ends the process at once.
            """)

    @OptionGroup var settings: SettingsOptions
    @Option(help: "The worker's name in tables, logs and RabbitMQ's management UI.")
    var name: String?

    func run() async throws {
        raiseDescriptorLimit()
        let loaded = try settings.load()
        let (registry, monitor) = (loaded.metricsRegistry(), HealthMonitor())
        MetricsSystem.bootstrap(registry)
        try await loaded.withHandlers(registry, name: name) { configuration, definitions, subsystems in
            let exporter = try loaded.tracing("worker", configuration.name, registry)
            let start = ProcessStart()
            let worker = Worker(
                configuration, definitions: definitions, subsystems: subsystems, logger: loaded.logger,
                metrics: registry,
                onReady: {
                    start.ready()
                    monitor.stage = .serving
                    StartUpCode.release()
                })
            registry.collect(worker.metrics)
            monitor.add(worker.health)
            let pages = ProfilePages.all(worker: worker)
            let admin = try loaded.admin("worker", configuration.name, registry, monitor, pages: pages)
            // Services shut down in reverse order. The exporter must be last, because the others create spans until they end.
            let services: [(any Service)?] =
                try [exporter, worker]
                + FleetProcess("worker", configuration.name, loaded, worker.store, start).services() + [admin]
            try await serve(services.compactMap(\.self), logger: loaded.logger)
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
    @Option(help: "The dispatcher's name in tables, logs and RabbitMQ's management UI.")
    var name: String?

    func run() async throws {
        let loaded = try settings.load()
        let configuration = try await loaded.dispatcher(name: name)
        if try loaded.settings(HTTPSettings.self).listen != nil {
            loaded.logger.info("http.listen is set, but a dispatcher does not use it: gaia web serves the HTTP API")
        }
        let (registry, monitor) = (loaded.metricsRegistry(), HealthMonitor())
        let exporter = try loaded.tracing("dispatcher", configuration.name, registry)
        let start = ProcessStart()
        let dispatcher = Dispatcher(configuration, logger: loaded.logger, metrics: registry) {
            start.ready()
            monitor.stage = .serving
            StartUpCode.release()
        }
        registry.collect(dispatcher.metrics)
        monitor.add(dispatcher.health)
        // Services shut down in reverse order. The exporter must be last, because the others create spans until they end.
        var services: [any Service] = exporter.map { [$0] } ?? []
        services += [FeaturesOffWarning(loaded, dispatcher.store, start), dispatcher]
        services += try FleetProcess("dispatcher", configuration.name, loaded, dispatcher.store, start).services()
        let pages = ProfilePages.all()
        if let admin = try loaded.admin("dispatcher", configuration.name, registry, monitor, pages: pages) {
            services.append(admin)
        }
        try await serve(services, logger: loaded.logger)
    }
}
