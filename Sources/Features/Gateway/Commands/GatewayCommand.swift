import ArgumentParser
import FleetConfiguration
import FleetHTTP
import FleetHost
import FleetModel
import FleetObservability
import FleetWeb
import Foundation
import GAIAFleetMonitoring
import ServiceLifecycle

extension GatewayError: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { .unavailable }
}

/// `gaia gateway`
struct GatewayCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "gateway",
        abstract: "Run HAProxy as the entrance to services and gaia web, with the routes and tokens from the database.",
        discussion: """
            HAProxy listens on gateway.listen (default \(GatewaySettings.listenDefault)). It goes on if this process is killed \
            or the database is unreachable. On SIGTERM it drains and stops, unless you run it yourself (gateway.socket).
            """)

    @OptionGroup var settings: SettingsOptions
    @Option(help: "The gateway's name in tables and logs.")
    var name: String?

    func run() async throws {
        let loaded = try settings.load()
        let configuration = try loaded.gateway(name: name, listen: GatewaySettings.listenDefault, jwt: loaded.jwt())
        let (registry, monitor) = (MetricsRegistry(), HealthMonitor())
        let services = try loaded.gatewayServices(configuration, monitor) {
            monitor.stage = .serving
            StartUpCode.release()
        }
        let admin = try loaded.admin("gateway", configuration.name, registry, monitor, pages: ProfilePages.all())
        try await serve(services + (admin.map { [$0] } ?? []), logger: loaded.logger)
    }
}

extension FleetConfiguration {
    /// - Parameter listen: used if `gateway.listen` is not set.
    func gateway(name: String?, listen: String, jwt: JWTSettings) throws -> GatewayConfiguration {
        func bindable(_ key: String, _ text: String) throws -> String {
            guard try address(key, text).port > 0 else {
                throw ConfigurationError(key, "HAProxy needs a port other than 0")
            }
            return text
        }
        let process = ProcessInfo.processInfo
        let name = name ?? "gateway-\(process.hostName)-\(process.processIdentifier)"
        let settings = try settings(GatewaySettings.self)
        guard settings.socket == nil || settings.directory != nil else {
            throw ConfigurationError("gateway.socket", "also set gateway.directory, from which HAProxy reads its files")
        }
        var configuration = try GatewayConfiguration(
            name: name, settings: settings, database: database(name),
            listen: bindable("gateway.listen", settings.listen ?? listen), jwt: jwt)
        configuration.statsListen = try settings.statsListen.map { try bindable("gateway.stats_listen", $0) }
        configuration.connectionsMax = try connectionsMax(settings)
        configuration.traceRatio = traceRatio
        configuration.startWait = shared.startWait
        return configuration
    }

    /// A connection needs one descriptor for the client and one for the service. Beyond its limit, HAProxy lets new clients wait. That is
    /// better than running out of descriptors, which fails the requests of all clients.
    private func connectionsMax(_ settings: GatewaySettings) throws -> Int {
        let wanted = settings.connectionsMax ?? GatewaySettings.connectionsDefault
        var limit = rlimit()
        // An HAProxy that you start has a limit of its own.
        guard settings.socket == nil, getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0,
            limit.rlim_max / 2 < wanted
        else { return wanted }
        let possible = Int(limit.rlim_max / 2)
        let reason = "the hard limit of \(limit.rlim_max) file descriptors allows only \(possible) connections"
        let advice = "raise it to \(2 * wanted) with LimitNOFILE or ulimit -Hn"
        guard settings.connectionsMax == nil else {
            throw ConfigurationError("gateway.connections", "\(reason); \(advice), or lower this setting")
        }
        logger.info("gateway: \(reason); for \(wanted), \(advice)")
        return possible
    }

    /// The gateway, and its entry in the registry.
    func gatewayServices(
        _ configuration: GatewayConfiguration, _ monitor: HealthMonitor, onReady: @escaping @Sendable () -> Void
    ) throws -> [any Service] {
        let start = ProcessStart()
        let listener = try HTTPAddress(parsing: configuration.listen)
        let gateway = Gateway(configuration, logger: logger) {
            start.ready(on: listener)
            onReady()
        }
        // Only an HAProxy that does not answer makes the gateway unready. `gaia up` already checks the database.
        let checks = (configuration.isEmbedded ? ["haproxy"] : ["haproxy", "database"]).map { part in
            HealthCheck(part, isNeeded: part == "haproxy") {
                var health = ComponentHealth(.pass)
                if let problem = gateway.problem(of: part) { health.worsen(gateway.isServing ? .warn : .fail, problem) }
                return health
            }
        }
        monitor.add(checks)
        let process = FleetProcess("gateway", configuration.name, self, gateway.store, start)
        return [gateway, try SelfRegistration(process)]
    }
}
