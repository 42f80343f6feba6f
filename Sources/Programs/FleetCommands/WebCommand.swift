import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetObservability
import FleetWeb
import Foundation
import GAIAFleetMonitoring
import ServiceLifecycle

/// `gaia web`
struct WebCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "web",
        abstract: "Serve the HTTP APIs and the pages of the features.",
        discussion: """
            It listens on http.listen (default \(HTTPSettings.listenDefault)). It keeps no state: start \
            several behind a load balancer, and stop or kill any of them.
            """)

    @OptionGroup var settings: SettingsOptions
    @Option(help: "The process's name in tables, logs and RabbitMQ's management UI.")
    var name: String?

    func run() async throws {
        let loaded = try settings.load()
        let configuration = try loaded.http(name: name)
        raiseDescriptorLimit()
        let (registry, monitor) = (loaded.metricsRegistry(), HealthMonitor())
        let exporter = try loaded.tracing("web", configuration.name, registry)
        let start = ProcessStart()
        let web = try loaded.web(configuration, registry) {
            start.ready(on: $0)
            monitor.stage = .serving
            StartUpCode.release()
        }
        registry.collect(web.metrics)
        monitor.add(web.health)
        let admin = try loaded.admin("web", configuration.name, registry, monitor, pages: ProfilePages.all())
        let beside = try FleetProcess("web", configuration.name, loaded, web.store, start).services()
        // Services shut down in reverse order. The exporter must be last, because the others create spans until they end.
        var services: [any Service] = exporter.map { [$0] } ?? []
        services.append(FeaturesOffWarning(loaded, web.store, start))
        services += web.services + beside
        if let admin { services.append(admin) }
        try await serve(services, logger: loaded.logger)
    }
}

/// The usual soft limit of 1,024 descriptors is too low for hundreds of programs or remote workers, or thousands of WebSockets.
package func raiseDescriptorLimit() {
    var limit = rlimit()
    let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
    guard getrlimit(resource, &limit) == 0 else { return }
    limit.rlim_cur = limit.rlim_max
    setrlimit(resource, &limit)
}
