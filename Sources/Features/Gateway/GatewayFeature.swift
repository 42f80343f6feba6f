import ArgumentParser
import FleetConfiguration
import FleetDuties
import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import FoundationEssentials
import ServiceLifecycle

/// The service registry, and HAProxy in front of services and `gaia web`.
package struct GatewayFeature: Feature {
    package let name = "gateway"
    package let schema: Schema? = .gateway
    package let settings: [any SettingGroup.Type] = [RegistrySettings.self, GatewaySettings.self]
    package let grants = [
        GrantKind(
            "route", scope: "ROUTE",
            help: "Use the gateway's route with this prefix, such as /api/chat or HOST/api/chat.", isForUsers: true,
            flaw: { scope in
                let (host, path) = (scope.prefix { $0 != "/" }, scope.drop { $0 != "/" })
                let isPlain = scope.allSatisfy { ServiceInstance.isInName($0) || "/~".contains($0) }
                return isPlain && host == host.lowercased() && (path == "/" || path.last ?? "/" != "/")
                    ? nil : "write the route as 'gaia route list' shows it, such as route:/api/chat, or route:*"
            }),
        GrantKind(
            "service", scope: "NAME", help: "Register instances of this service, and read the registry.",
            flaw: { name in
                if name.hasPrefix(ServiceInstance.reservedPrefix) { return ServiceInstance.reservedRule }
                return ServiceInstance.isService(name) ? nil : ServiceInstance.serviceRule
            }),
    ]

    package init() {}

    package func web(_ context: WebContext) throws -> (any WebPart)? {
        var registry = try context.settings.settings(RegistrySettings.self)
        registry.allowsLoopback = context.configuration.isDevelopment
        let (amqp, database) = (context.configuration.amqp, context.configuration.database)
        registry.serverPorts.formUnion(database.ports + amqp.endpoints.map(\.port))
        if let port = context.settings.managementURL.flatMap({ URL(string: $0)?.port }) {
            registry.serverPorts.insert(port)
        }
        return RegistryAPI(context, registry)
    }

    package func pages(_: HTTPConfiguration, settings _: FleetConfiguration) -> PagePart? {
        PagePart(routes: [ServicesPage.route])
    }

    package func status(_: FleetConfiguration) -> (any StatusPart)? { RegistryStatus() }

    package var commands: [any ParsableCommand.Type] {
        [GatewayCommand.self, ServiceCommand.self, RouteCommand.self]
    }

    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [Duty] {
        [Duty("registry", context.expireInstances)]
    }

    package func services(beside process: FleetProcess) throws -> [any Service] { [try SelfRegistration(process)] }

    package func services(in fleet: DevelopmentFleet) async throws -> [any Service] {
        fleet.banner.addPart()
        guard HAProxyProcess.executable != nil else {
            fleet.banner.partIsReady(adding: ["There is no gateway, because HAProxy is not installed."])
            return []
        }
        var configuration = try await fleet.settings.gateway(
            name: nil, listen: HAProxyProcess.freeAddress(), jwt: fleet.jwt)
        if configuration.statsListen == nil { configuration.statsListen = try await HAProxyProcess.freeAddress() }
        configuration.isEmbedded = true
        return try fleet.settings.gatewayServices(configuration, fleet.monitor) { [url = configuration.url] in
            fleet.banner.partIsReady(exporting: [("GATEWAY", "\(url)")])
        }
    }
}

extension Schema {
    static let gateway = Schema(
        name: "gateway", tables: EmbeddedText.tables_sql, functions: [EmbeddedText.functions_sql])
}
