import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes

extension Grant {
    /// A change needs this if it can open a target to somebody who has no grant for it, or to the caller.
    fileprivate static let allRoutes = Grant("route", "*")
}

struct ListRoutes: FleetOperation {
    struct Answer: Codable, Sendable { let routes: [Row] }

    struct Row: Codable, Sendable {
        let prefix, target, options: String
        let host, grant: String?
    }

    static let endpoint = Endpoint(.get, "/v1/routes", needs: .grant(.view), .admin, "List the routes of the gateway.")

    func run(in context: OperationContext) async throws -> Answer {
        let rows = try await context.store.gatewayState().routes.map {
            Row(
                prefix: $0.prefix, target: $0.target, options: $0.optionsText, host: $0.host,
                grant: $0.isPublic ? nil : $0.grant.description)
        }
        return Answer(routes: rows)
    }
}

struct AddRoute: ChangingOperation {
    static let endpoint = Endpoint(
        .post, "/v1/routes", needs: .grant(.operate), .admin,
        "Add or replace a route. A route that is public, or that you can use, needs `route:*`.",
        members: [
            "name": "The prefix, or HOST/PREFIX.", "kind": .choice(["service", "web"]),
            "target": "The service, or the path of `gaia web`.",
            "public": "Whether requests need no token.", "strip_prefix": "For a service.",
            "health_path": "For a service.",
        ], errors: [409])
    let name, kind, target: String
    let `public`, stripPrefix: Bool?
    let healthPath: String?

    var change: Change { Change("add route", on: GatewayRoute.normalized(name)) }

    func route() throws -> GatewayRoute {
        guard kind == "service" || kind == "web" else {
            throw Problem(.unprocessableContent, "choose where the route goes")
        }
        let whole = GatewayRoute.normalized(name)
        let host = String(whole.prefix { $0 != "/" })
        let route = GatewayRoute(
            host: host.isEmpty ? nil : host, prefix: String(whole.drop { $0 != "/" }),
            service: kind == "service" ? target : nil, web: kind == "web" ? target : nil, isPublic: self.public == true,
            stripsPrefix: stripPrefix == true, healthPath: healthPath)
        if route.service == nil, route.stripsPrefix || healthPath != nil {
            throw Problem(.unprocessableContent, "only a route to a service can strip its prefix or have a health path")
        }
        return route
    }

    func check(in context: OperationContext) throws {
        let route = try self.route()
        if route.isPublic || context.has(route.grant) { try context.require(.allRoutes) }
    }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        let route = try self.route()
        let others = try await context.store.gatewayState().routes.filter {
            $0.host == route.host && $0.name != route.name
        }
        let routes = others + [route]
        if routes.contains(where: \.servesPages), let service = routes.compactMap(\.service).first {
            throw Problem(
                .unprocessableContent,
                "the pages cannot share a host with \(service), whose scripts could use them; use another host")
        }
        try await context.store.putRoute(route)
        return ChangeSummary("The route goes to \(route.target).")
    }
}

struct RemoveRoute: ChangingOperation {
    static let endpoint = Endpoint(
        .delete, "/v1/routes", needs: .grant(.operate), .admin,
        "Remove a route. If its requests then match a route that is public, or that you can use, it needs `route:*`.",
        members: ["name": "The prefix, or HOST/PREFIX."], errors: [404])
    let name: String

    var change: Change { Change("remove route", on: GatewayRoute.normalized(name)) }

    /// The route, and those that its paths fall to. They have other grants.
    private func find(in store: FleetStore) async throws -> (route: GatewayRoute, wider: [GatewayRoute]) {
        let routes = try await store.gatewayState().routes
        guard let route = routes.first(where: { $0.name == GatewayRoute.normalized(name) }) else {
            throw Problem(.notFound, "there is no route '\(name.prefix(500))'; to see all: gaia route list")
        }
        let wider = routes.filter {
            $0.name != route.name && ($0.host == nil || $0.host == route.host)
                && ($0.prefix == "/" || "\(route.prefix)/".hasPrefix("\($0.prefix)/"))
        }
        return (route, wider)
    }

    func check(in context: OperationContext) async throws {
        let (route, wider) = try await find(in: context.store)
        guard !route.isPublic, wider.contains(where: { $0.isPublic || context.has($0.grant) }) else { return }
        try context.require(.allRoutes)
    }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        let route = try await find(in: context.store).route
        try await context.store.removeRoute(host: route.host, prefix: route.prefix)
        return ChangeSummary("The route was removed.")
    }
}

struct ListInstances: FleetOperation {
    struct Answer: Codable, Sendable { let instances: [Row] }

    struct Row: Codable, Sendable {
        let service, name, address, endpoint, health: String
        /// The time of its last heartbeat.
        let lastSeenAt: String
        let port, weight: Int
        let metadata: [String: String]
    }

    static let endpoint = Endpoint(
        .get, "/v1/instances", needs: .grant(.view), .admin, "List the instances of all services, with their health.")

    func run(in context: OperationContext) async throws -> Answer {
        let rows = try await context.store.instances().map {
            Row(
                service: $0.service, name: $0.name, address: $0.address, endpoint: $0.endpoint,
                health: $0.state.rawValue, lastSeenAt: $0.lastSeenAt ?? "", port: $0.port, weight: $0.weight,
                metadata: $0.metadata)
        }
        return Answer(instances: rows)
    }
}

struct RemoveService: ChangingOperation {
    static let endpoint = Endpoint(
        .delete, "/v1/instances", needs: .grant(.operate), .admin, "Remove one instance of a service, or all.",
        members: ["service": .serviceName, "instance": "Without it, all are removed."], errors: [404])
    let service: String
    let instance: String?

    var change: Change {
        let target = service + (instance.map { "/\($0)" } ?? "")
        return Change("remove service", on: target) { $0.scope = "instance \(target)" }
    }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        if try await context.store.removeInstance(service: service, name: instance) {
            return ChangeSummary("It was removed.")
        }
        throw Problem(.notFound, "'\(change.target)' is not registered; to see all: gaia service list")
    }
}

extension GatewayRoute {
    /// The name with its host in lower case.
    fileprivate static func normalized(_ name: String) -> String {
        name.prefix { $0 != "/" }.lowercased() + String(name.drop { $0 != "/" })
    }

    fileprivate var optionsText: String {
        let options: [String?] = [
            isPublic ? "--public" : nil, stripsPrefix ? "--strip-prefix" : nil,
            healthPath.map { "--health-path \($0)" },
        ]
        return options.compactMap(\.self).joined(separator: " ")
    }
}
