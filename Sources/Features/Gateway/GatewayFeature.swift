import ArgumentParser
import FleetConfiguration
import FleetDispatcher
import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb
import ServiceLifecycle

/// A feature that has routes for the clients of a gateway.
package protocol BehindGateway: Feature {
    /// For each name, a gateway passes the requests for `/api/NAME/…` on to `/gateway/NAME/…` of `gaia web`.
    var gatewayPaths: [String] { get }
}

/// The service registry, and HAProxy in front of services and jobs.
package struct GatewayFeature: Feature {
    package let name = "gateway"
    package let schema: Schema? = .gateway
    package let settings: [any SettingGroup.Type] = [RegistrySettings.self, GatewaySettings.self]
    package let registersServices = true

    package init() {}

    package func web(_ context: WebContext) throws -> (any WebPart)? {
        var registry = try context.settings.settings(RegistrySettings.self)
        registry.allowsLoopback = context.configuration.isDevelopment
        return try GatewayAPI(context, registry)
    }

    package func pages(_: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        PagePart(routes: [ServicesPage.route])
    }

    package var commands: [any ParsableCommand.Type] {
        [GatewayCommand.self, ServiceCommand.self, RouteCommand.self, KeyCommand.self]
    }

    package func duties(_ context: DutyContext, settings: FleetConfiguration) throws -> [any Duty] {
        let doubtfulTime = try settings.settings(RegistrySettings.self).doubtfulTime
        return [RegistryDuty(store: context.store, doubtfulTime: doubtfulTime, logger: context.logger)]
    }

    package func services(beside process: FleetProcess) throws -> [any Service] { [try SelfRegistration(process)] }

    package func services(in fleet: DevelopmentFleet) async throws -> [any Service] {
        fleet.banner.addPart()
        guard HAProxyProcess.executable != nil else {
            fleet.banner.partIsReady(adding: ["There is no gateway, because HAProxy is not installed."])
            return []
        }
        var configuration = try await fleet.settings.gateway(
            name: nil, listen: HAProxyProcess.freeAddress(), token: fleet.token)
        if configuration.statsListen == nil { configuration.statsListen = try await HAProxyProcess.freeAddress() }
        configuration.isEmbedded = true
        return try fleet.settings.gatewayServices(configuration, fleet.monitor) { [url = configuration.url] in
            fleet.banner.partIsReady(adding: ["  export GATEWAY='\(url)'"])
        }
    }
}

extension Schema {
    static let gateway = Schema(
        name: "gateway", tables: EmbeddedText.tables_sql, functions: [EmbeddedText.functions_sql])
}
