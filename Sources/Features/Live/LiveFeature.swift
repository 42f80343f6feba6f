import AMQPClient
import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb

/// Events for browsers and apps, over WebSockets and server-sent events.
package struct LiveFeature: Feature {
    package let name = "live"
    package let settings: [any SettingGroup.Type] = [LiveSettings.self]
    package let tokenCommands: [any ParsableCommand.Type] = [LiveTokenCommand.self]

    package init() {}

    package var topology: AMQPTopology { LiveStream.topology }

    package func forget(_: String, in _: FleetStore) -> [Erasure] {
        let detail = """
            events that your applications and clients have published, with their topics and senders, and the keys of jobs. The \
            broker deletes each file of 8 MB when it is full and 24 hours old. To remove all events now, delete the stream
            """
        return [Erasure(LiveStream.name, .expires, detail)]
    }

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
