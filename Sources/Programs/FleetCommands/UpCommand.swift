import ArgumentParser
import FleetConfiguration
import FleetDispatcher
import FleetHost
import FleetModel
import FleetObservability
import FleetPages
import FleetStore
import FleetWeb
import FleetWorker
import GAIAFleetMonitoring
import ServiceLifecycle

/// `gaia up`
struct UpCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "up",
        abstract: "Run a dispatcher, a worker, the HTTP API and what the features add in one process, for development.",
        discussion: """
            Migrates the schema first. To start a private RabbitMQ and PostgreSQL as well, run './gaia up' in a checkout of the \
            sources.
            """)

    @OptionGroup var settings: SettingsOptions

    func run() async throws {
        try await report { try await settings.load().runAll() }
    }
}

extension FleetConfiguration {
    /// Migrates the schema, then runs a dispatcher, a worker, the HTTP API and the services of features until SIGTERM or SIGINT.
    ///
    /// - Parameter introduction: printed when all are ready.
    package func runAll(saying introduction: [PrintableText] = ["In another terminal:"]) async throws {
        let configuration = try dispatcher(name: nil)
        let steps = try await withStore("gaia up") { try await $0.migrate(features.schemas) }
        let ready = ReadyBanner(
            lines: steps.map { "schema: applied \($0)" as PrintableText } + introduction,
            last: "Try: gaia enqueue --type gaia.noop.v1 --wait", parts: 3)
        let (registry, monitor) = (metricsRegistry(), HealthMonitor())
        let exporter = try tracing("fleet", configuration.name, registry)
        let (dispatcherStart, webStart, workerStart) = (ProcessStart(), ProcessStart(), ProcessStart())
        let dispatcher = Dispatcher(configuration, logger: logger, metrics: registry) {
            dispatcherStart.ready()
            ready.partIsReady()
        }
        let http = try settings(HTTPSettings.self)
        let token = http.token == nil && http.tokenFile == nil ? AccessSecret.random() : nil
        var server = try self.http(name: nil, listen: "127.0.0.1:0", token: token)
        server.isDevelopment = true
        let hasPage = try site(server).hasStartPage
        let web = try self.web(server, registry) {
            webStart.ready(on: $0)
            let address = $0.description
            let urls: [PrintableText] = features.on.flatMap(\.webURLVariables).map {
                "  export \($0)='http://\(address)'"
            }
            let page: PrintableText = "In a browser: http://\($0.description)/\(token.map { "#token=" + $0 } ?? "")"
            let pages: [PrintableText] = hasPage ? [page] : []
            ready.partIsReady(adding: urls + (token.map { ["  export GAIA_HTTP_TOKEN='\($0)'"] } ?? []) + pages)
        }
        let fleet = DevelopmentFleet(settings: self, token: server.token, monitor: monitor, banner: ready)
        var added: [any Service] = []
        for feature in features.on { added += try await feature.services(in: fleet) }
        try await withHandlers(registry) { definitions, subsystems in
            let working = try WorkerConfiguration(self)
            let worker = Worker(
                working, definitions: definitions, subsystems: subsystems, logger: logger, metrics: registry
            ) {
                ready.partIsReady()
                workerStart.ready()
                monitor.stage = .serving
            }
            registry.collect(worker.metrics)
            registry.collect(dispatcher.metrics)
            monitor.add(worker.health)
            monitor.add(dispatcher.health, prefix: "dispatcher")
            registry.collect(web.metrics)
            monitor.add(web.health, prefix: "web")
            var services: [any Service] = (exporter.map { [$0] } ?? []) + [dispatcher, worker]
            services += try FleetProcess("dispatcher", configuration.name, self, dispatcher.store, dispatcherStart)
                .services()
            services += try FleetProcess("worker", working.name, self, worker.store, workerStart).services()
            let pages = ProfilePages.all(worker: worker, dispatcher: dispatcher)
            if let admin = try admin("fleet", configuration.name, registry, monitor, pages: pages) {
                services.append(admin)
            }
            // The last service shuts down first.
            services += try web.services + FleetProcess("web", server.name, self, web.store, webStart).services()
            try await serve(services + added, logger: logger)
        }
    }
}
