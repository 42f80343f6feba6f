import AMQPClient
import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetWeb

/// Events for browsers and apps, over WebSockets and server-sent events.
package struct LiveFeature: Feature {
    package let name = "live"
    package let settings: [any SettingGroup.Type] = [LiveSettings.self]
    package let tokenCommands: [any ParsableCommand.Type] = [LiveTokenCommand.self]

    package init() {}

    package var topology: AMQPTopology { LiveStream.topology }

    package func web(_ context: WebContext) throws -> (any WebPart)? { try LiveHub(context) }

    package func pages(_ setup: PageSetup, settings: FleetConfiguration) throws -> PagePart? {
        let signer = try settings.liveSigner() ?? setup.http.token.signer
        var part = PagePart()
        part.events = PageEvents(module: "/gaia-live.js") {
            signer.token(for: LiveGrant(user: $0, topics: [$1], publish: [], expiresAt: $2))
        }
        return part
    }
}
