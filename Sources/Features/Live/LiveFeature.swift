import AMQPClient
import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb

/// Events for browsers and apps, over WebSockets and server-sent events.
package struct LiveFeature: Feature {
    package let name = "live"
    package let schema: Schema? = Schema(name: "live", tables: EmbeddedText.tables_sql)
    package let settings: [any SettingGroup.Type] = [LiveSettings.self]
    package let grants = LiveGrant.kinds

    package init() {}

    package var topology: AMQPTopology { LiveStream.topology }

    package func forget(_: String, in _: FleetStore) -> [Erasure] {
        let detail = """
            events that your applications and clients have published, with their topics; the keys of jobs, and the notes \
            of those without a subject. The broker deletes each file of 8 MB when it is full and 24 hours old. To remove all events \
            now, delete the stream
            """
        return [Erasure(LiveStream.name, .expires, detail)]
    }

    package func web(_ context: WebContext) throws -> (any WebPart)? { try LiveHub(context) }

    package func pages(_: HTTPConfiguration, settings _: FleetConfiguration) -> PagePart? {
        var part = PagePart()
        part.eventModule = "/gaia-live.js"
        return part
    }
}
