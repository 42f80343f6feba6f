import FleetModel
import FleetStore
import FleetWeb
import FoundationEssentials
import HTTPTypes
import PostgresClient

/// Where the gateway sends the requests for a host and a path.
package struct GatewayRoute: Sendable, Hashable, Decodable {
    /// In lower case, without a port. Nil for any host.
    package var host: String?
    /// Whole segments without a slash at the end, such as `/api/chat`; or `/`.
    package var prefix: String
    /// Exactly one of these is set: a service, or the path of `gaia web` that replaces the prefix.
    package var service, web: String?
    /// Whether requests need no token.
    package var isPublic: Bool
    package var stripsPrefix: Bool
    /// What HAProxy requests to check an instance. If nil, it only connects.
    package var healthPath: String?

    package init(
        host: String? = nil, prefix: String, service: String? = nil, web: String? = nil, isPublic: Bool = false,
        stripsPrefix: Bool = false, healthPath: String? = nil
    ) {
        (self.host, self.prefix, self.service, self.web) = (host, prefix, service, web)
        (self.isPublic, self.stripsPrefix, self.healthPath) = (isPublic, stripsPrefix, healthPath)
    }

    /// `HOST/PREFIX`, or only the prefix.
    var name: String { (host ?? "") + prefix }
    /// It covers only this route: not one with a longer prefix, nor that of another host.
    var grant: Grant { Grant("route", name) }
    var target: String { service.map { "service \($0)" } ?? "web \(web ?? "")" }
    /// Whether browsers can sign in on its host. No service is reachable there, because its scripts would have the origin of the pages.
    var servesPages: Bool { prefix == "/" && web == "/" }
}

/// Who can use a gateway. Times are seconds since 1970.
struct GatewayAccess: Sendable, Equatable, Decodable {
    /// A secret of a token. The sessions of pages are left out.
    struct Secret: Sendable, Equatable, Decodable {
        let hash, principal: String
        /// 0 for no limit.
        let rate, quota: Int64
        let end: Int64
        /// Those for routes, each after a space.
        let grants: String
    }

    /// By a stamp, which changes with the secret and its grants.
    var secrets: [String: Secret] = [:]
    /// When users were revoked, by the hashes of their names.
    var revoked: [String: Int64] = [:]

    /// The lines of `tokens.map`.
    var lines: [String] {
        secrets.map { "\($1.hash.uppercased()) \($1.principal);\($1.rate);\($1.quota);\($1.end);\($0);\($1.grants)\n" }
            + revoked.map { "\($0.uppercased()).user \($1)\n" }
    }
}

/// Everything that a gateway writes into HAProxy. Each list is sorted.
package struct GatewayState: Sendable, Equatable, Decodable {
    package var routes: [GatewayRoute]
    package var instances: [ServiceInstance]
    var access: GatewayAccess
}

extension FleetStore {
    /// For each constraint on instances and routes, what it allows.
    private static let rules: [String?: String] = [
        "service_name": ServiceInstance.serviceRule,
        "instance_name": ServiceInstance.nameRule,
        "instance_port": "port must be from 1 to 65535",
        "instance_weight": "weight must be from 1 to 256",
        "instance_metadata": "metadata can have at most 1024 bytes as JSON",
        "route_host": "write the host in lower case and without a port, such as api.example.org",
        "route_prefix":
            "write the prefix like /api/chat: at most 200 letters, digits and / _ . ~ -, without a slash at the end",
        "route_service": ServiceInstance.serviceRule + "; it cannot begin with gaia-",
        "route_health": "write the health path like /healthz: at most 200 letters, digits and / _ . ~ -",
        "route_web": "write the path of gaia web like /memories, without a slash at the end",
        "route_pages": "the pages need a host name of their own, which no service shares; add --host NAME",
        "instance_owner": "this token was removed; register with another",
    ]

    /// Is notified when routes, tokens, instances or the gateways' checks change. Heartbeats do not notify it.
    package static let gatewayChannel = "gaia_gateway"

    /// Changes whenever ``gatewayChannel`` is notified. Read it before the state.
    package func gatewayVersion() async throws -> Int64 { try await pool.execute(SQL.gatewayVersion()) }

    /// - Parameter withAccess: whether to read tokens and revoked users too.
    package func gatewayState(withAccess: Bool = false) async throws -> GatewayState {
        let document = try await pool.execute(SQL.gatewayState(withAccess: withAccess))
        return try JSONDecoder().decode(GatewayState.self, from: Data(document.utf8))
    }

    /// Adds a route, or replaces the one with the same host and prefix.
    package func putRoute(_ route: GatewayRoute) async throws {
        _ = try await constrained(
            SQL.routePut(
                host: route.host ?? "", prefix: route.prefix, service: route.service, web: route.web,
                isPublic: route.isPublic, stripsPrefix: route.stripsPrefix, healthPath: route.healthPath))
    }

    /// - Returns: false if there is no such route.
    @discardableResult
    package func removeRoute(host: String? = nil, prefix: String) async throws -> Bool {
        try await pool.execute(SQL.routeRemove(host: host ?? "", prefix: prefix)) > 0
    }

    /// - Throws: a `Problem` that says what is allowed, if the statement violates a constraint.
    func constrained<Answer>(_ query: PostgresQuery<Answer>) async throws -> Answer {
        do { return try await pool.execute(query) } catch {
            guard let rule = Self.rules[error.constraint] else { throw error }
            throw Problem(.unprocessableContent, rule)
        }
    }
}
