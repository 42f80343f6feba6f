import FleetConfiguration
import FleetHost
import FleetModel
import FleetObservability
import FleetStore
import FleetWeb
import Foundation
import GAIAFleetMonitoring
import ServiceLifecycle

extension FleetConfiguration {
    /// The configuration of `gaia web`.
    ///
    /// - Parameters:
    ///   - listen: used if `http.listen` is not set.
    ///   - token: used if `http.token` is not set.
    func http(name: String?, listen: String = HTTPSettings.listenDefault, token: String? = nil) throws
        -> HTTPConfiguration
    {
        let process = ProcessInfo.processInfo
        let name = name ?? "web-\(process.hostName)-\(process.processIdentifier)"
        let settings = try settings(HTTPSettings.self)
        let address = try address("http.listen", settings.listen ?? listen)
        guard let token = try bearerToken("http", settings.token, settings.tokenFile) ?? bearerToken("http", token, nil)
        else {
            throw ConfigurationError(
                "gaia web needs a token: set http.token (GAIA_HTTP_TOKEN) to at least \(BearerToken.bytesMin) characters, or "
                    + "http.token_file to a file that contains it")
        }
        var configuration = HTTPConfiguration(
            address: address, token: token, amqp: try amqp(name), database: try database(name), name: name)
        configuration.settings = settings
        configuration.shared = shared
        configuration.schemas = features.schemas
        configuration.jobTypes = features.on.flatMap(\.jobTypes)
        configuration.topology = features.topology(subsystems: Set(configuration.jobTypes.map(\.type.subsystem)))
        return configuration
    }

    /// The web server, with the parts of all features that are on.
    func web(
        _ http: HTTPConfiguration, _ registry: MetricsRegistry, onReady: @escaping @Sendable (HTTPAddress) -> Void
    ) throws -> HTTPService {
        try HTTPService(
            http, settings: self, logger: logger, metrics: registry,
            parts: features.webParts + [{ try Mounted(site($0.configuration)) }], onReady: onReady)
    }
}

/// Serves pages that also work in the background.
private struct Mounted: WebPart {
    let pages: (any Pages)?
    let services: [any Service]

    init(_ site: some Pages & Service) { (pages, services) = (site, [site]) }
}
