import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetObservability
import FleetPages
import FleetStore
import FleetWeb
import Foundation
import GAIAFleetMonitoring
import ServiceLifecycle

extension FleetConfiguration {
    /// The configuration of `gaia web`.
    ///
    /// - Parameter listen: used if `http.listen` is not set.
    func http(name: String?, listen: String = HTTPSettings.listenDefault) throws -> HTTPConfiguration {
        let process = ProcessInfo.processInfo
        let name = name ?? "web-\(process.hostName)-\(process.processIdentifier)"
        let settings = try settings(HTTPSettings.self)
        let address = try address("http.listen", settings.listen ?? listen)
        var configuration = HTTPConfiguration(
            address: address, amqp: try amqp(name), database: try database(name), name: name)
        configuration.settings = settings
        configuration.shared = shared(giving: [PageSettings.self] + features.on.flatMap(\.settings))
        configuration.jwt = try jwt()
        configuration.site = try siteURL()
        configuration.grants = features.grants
        configuration.schemas = features.schemas
        configuration.jobCheck = features.jobCheck
        configuration.definitions = { [features] in try await features.definitions() }
        configuration.jobTypes = features.on.flatMap(\.jobTypes)
        configuration.topology = FleetBroker.topology(subsystems: configuration.jobTypes.map(\.type.subsystem))
        return configuration
    }

    /// The web server, with the parts of all features that are on.
    func web(
        _ http: HTTPConfiguration, _ registry: MetricsRegistry, onReady: @escaping @Sendable (HTTPAddress) -> Void
    ) throws -> HTTPService {
        try HTTPService(
            http, settings: self, logger: logger, metrics: registry,
            parts: features.webParts + [{ try Mounted(site($0.configuration, beside: $0.parts)) }], onReady: onReady)
    }
}

/// Serves pages that also work in the background.
private struct Mounted: WebPart {
    let pages: (any Pages)?
    let services: [any Service]

    init(_ site: some Pages & Service) { (pages, services) = (site, [site]) }
}
