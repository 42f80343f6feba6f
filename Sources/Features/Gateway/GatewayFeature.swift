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

    package func web(_ context: WebContext) throws -> (any WebPart)? {
        var registry = try context.settings.settings(RegistrySettings.self)
        registry.allowsLoopback = context.configuration.isDevelopment
        return try GatewayAPI(context, registry)
    }

    package func pages(_: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        PagePart(routes: [ServicesPage.route])
    }
}
