import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import FleetWorker
import Foundation
import GAIAFleetMonitoring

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
        configuration.pull = try self.settings(PullSettings.self)
        configuration.worker = try self.settings(WorkerSettings.self)
        configuration.live = try self.settings(LiveSettings.self)
        configuration.registry = try self.settings(RegistrySettings.self)
        if let signer = try signer() { configuration.signer = signer }
        return configuration
    }

    /// Signs with `live.key`, or else with `http.token`; nil if neither is set.
    func signer() throws -> TokenSigner? {
        let (live, http) = try (settings(LiveSettings.self), settings(HTTPSettings.self))
        guard let key = try secret("live", live.key, live.keyFile, named: "key") else {
            return try bearerToken("http", http.token, http.tokenFile)?.signer
        }
        // RFC 7518, section 3.2. Every client has a token, against which it could try keys.
        guard key.utf8.count >= 32 else {
            throw ConfigurationError("live.key", "it needs at least 32 characters; try: openssl rand -hex 32")
        }
        return TokenSigner(key: Array(key.utf8))
    }
}
