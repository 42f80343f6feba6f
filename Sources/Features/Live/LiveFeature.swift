import FleetHost
import FleetModel
import FleetWeb

/// Events for browsers and apps, over WebSockets and server-sent events.
package struct LiveFeature: Feature {
    package let name = "live"
    package let settings: [any SettingGroup.Type] = [LiveSettings.self]

    package init() {}
}
