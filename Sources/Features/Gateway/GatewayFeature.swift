import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb

/// The service registry, and HAProxy in front of services and jobs.
package struct GatewayFeature: Feature {
    package let name = "gateway"
    package let schema: Schema? = .gateway
    package let settings: [any SettingGroup.Type] = [RegistrySettings.self, GatewaySettings.self]

    package init() {}

    package func pages(_: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        PagePart(routes: [ServicesPage.route])
    }
}
