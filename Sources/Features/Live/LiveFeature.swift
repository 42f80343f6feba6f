import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetWeb

/// Events for browsers and apps, over WebSockets and server-sent events.
package struct LiveFeature: Feature {
    package let name = "live"
    package let settings: [any SettingGroup.Type] = [LiveSettings.self]

    package init() {}

    package func pages(_ setup: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        var part = PagePart()
        part.eventToken = {
            setup.http.signer.token(for: LiveGrant(user: $0, topics: [$1], publish: [], expiresAt: $2))
        }
        return part
    }
}
