import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetWeb
import FoundationEssentials
import GAIAFleetMonitoring

/// `gaia token live`
struct LiveTokenCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "live", abstract: "Print a token for a client of live events.",
        discussion: """
            It is a JWT, signed with live.key or http.token. It is not stored, so it cannot be listed or removed. Each user \
            can subscribe to broadcast and user.USER. In a pattern, * is one word, and # at the end is any number of words.
            """)

    @OptionGroup var settings: SettingsOptions
    @Argument(help: "The user's name or id.")
    var user: String
    @Option(
        name: .long, help: ArgumentHelp("Topics that it can subscribe to; can be repeated.", valueName: "pattern"))
    var topic: [String] = []
    @Option(
        name: .long, help: ArgumentHelp("Topics that it can publish to; can be repeated.", valueName: "pattern"))
    var publish: [String] = []
    @Option(name: .customLong("for"), help: ArgumentHelp("How long it is valid.", valueName: "seconds"))
    var seconds = 3_600

    func run() async throws {
        try await report {
            guard seconds > 0 else { throw ProcessFailure(.usage, "--for must be positive") }
            let grant = LiveGrant(
                user: user, topics: topic, publish: publish,
                expiresAt: Date().timeIntervalSince1970 + Double(seconds))
            if let flaw = grant.flaw { throw ProcessFailure(.usage, "\(flaw)") }
            let loaded = try settings.load()
            let http = try loaded.settings(HTTPSettings.self)
            guard let signer = try loaded.liveSigner() ?? loaded.bearerToken("http", http.token, http.tokenFile)?.signer
            else {
                throw ConfigurationError(
                    "set live.key (GAIA_LIVE_KEY) or http.token (GAIA_HTTP_TOKEN) as for gaia web")
            }
            Terminal.print("\(signer.token(for: grant))")
        }
    }
}
