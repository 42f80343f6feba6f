import FleetModel
import FleetStore
import FoundationEssentials
import PostgresClient

/// Where the gateway sends the requests for a host and a path.
package struct GatewayRoute: Sendable, Hashable {
    package enum Target: Sendable, Hashable {
        case service(String)
        /// A job of this type.
        case job(String)
        /// The rest of the path names the job's type. These types (with a dot) and subsystems (without) are allowed.
        case jobs([String])
    }

    /// In lower case, without a port. Nil for any host.
    package var host: String?
    /// Whole segments without a slash at the end, such as `/api/chat`; or `/`.
    package var prefix: String
    package var target: Target
    /// How long a request waits for its job, in whole seconds up to 300.
    package var wait: Duration
    /// Whether requests need no key or token. Only a route to a service can be public.
    package var isPublic: Bool
    package var stripsPrefix: Bool
    /// What HAProxy requests to check an instance. If nil, it only connects.
    package var healthPath: String?

    package init(
        host: String? = nil, prefix: String, target: Target, wait: Duration = .seconds(30), isPublic: Bool = false,
        stripsPrefix: Bool = false, healthPath: String? = nil
    ) {
        (self.host, self.prefix, self.target, self.wait) = (host, prefix, target, wait)
        (self.isPublic, self.stripsPrefix, self.healthPath) = (isPublic, stripsPrefix, healthPath)
    }
}

extension GatewayRoute: Decodable {
    private struct Row: Decodable {
        let host, service, job, healthPath: String?
        let prefix: String
        let jobs: [String]?
        let wait: Int
        let isPublic, stripsPrefix: Bool
    }

    package init(from decoder: any Decoder) throws {
        let row = try Row(from: decoder)
        self.init(
            host: row.host, prefix: row.prefix,
            target: row.service.map(Target.service) ?? row.job.map(Target.job) ?? Target.jobs(row.jobs ?? []),
            wait: .seconds(row.wait), isPublic: row.isPublic, stripsPrefix: row.stripsPrefix, healthPath: row.healthPath
        )
    }
}

/// A key for clients of the gateway.
package struct APIKey: Sendable, Hashable, Decodable {
    package var id: Int64
    /// The SHA-256 of the whole key, in lower-case hexadecimal.
    package var hash: String
    /// Without `key:`. Several keys can have the same principal.
    package var principal: String
    /// Nil for no limit.
    package var ratePerSecond, quotaPerDay: Int?

    /// Each key begins with this.
    package static let prefix = "gk_"

    package init(id: Int64, hash: String, principal: String, ratePerSecond: Int? = nil, quotaPerDay: Int? = nil) {
        (self.id, self.hash, self.principal) = (id, hash, principal)
        (self.ratePerSecond, self.quotaPerDay) = (ratePerSecond, quotaPerDay)
    }
}

/// Everything that a gateway writes into HAProxy. Each list is sorted.
package struct GatewayState: Sendable, Equatable, Decodable {
    package var routes: [GatewayRoute]
    package var instances: [ServiceInstance]
    package var keys: [APIKey]

    package init(routes: [GatewayRoute] = [], instances: [ServiceInstance] = [], keys: [APIKey] = []) {
        (self.routes, self.instances, self.keys) = (routes, instances, keys)
    }
}

/// An instance, a route or a key violates a constraint of its table. The description says what is allowed.
package struct InvalidEntry: Error, Sendable, CustomStringConvertible {
    package let description: String

    private static let serviceRule =
        "the name of a service must begin with a letter, and have at most 63 lower-case letters, digits and hyphens"
    fileprivate static let rules: [String?: String] = [
        "service_name": serviceRule,
        "instance_name":
            "the name of an instance must begin with a letter or digit, and have at most 100 letters, digits and _ . -",
        "instance_port": "port must be from 1 to 65535",
        "instance_weight": "weight must be from 1 to 256",
        "instance_metadata": "metadata can have at most 1024 bytes as JSON",
        "route_host": "write the host in lower case and without a port, such as api.example.org",
        "route_prefix":
            "write the prefix like /api/chat: at most 200 letters, digits and / _ . ~ -, without a slash at the end",
        "route_service": serviceRule + "; it cannot begin with gaia-",
        "route_job": "write the job type like api.request.v1",
        "route_jobs": "name 1 to 32 job types or subsystems, such as api.request.v1 or api, in at most 2000 characters",
        "route_wait": "the wait must be from 0 to 300 seconds",
        "route_health": "write the health path like /healthz: at most 200 letters, digits and / _ . ~ -",
        "route_public": "a route to jobs cannot be public, because each job belongs to a principal",
        "key_principal":
            "a principal must begin with a letter or digit, and have at most 64 letters, digits and _ . @ -",
        "key_rate": "the rate must be from 1 to 1000000 requests per second",
        "key_quota": "the quota must be from 1 to 1000000000 requests per day",
    ]
}

extension FleetStore {
    /// Is notified when routes, keys, instances or the gateways' checks change. Heartbeats do not notify it.
    package static let gatewayChannel = "gaia_gateway"

    /// Changes whenever ``gatewayChannel`` is notified. Read it before the state.
    package func gatewayVersion() async throws -> Int64 { try await pool.execute(SQL.gatewayVersion).single().get(0) }

    package func gatewayState() async throws -> GatewayState {
        let document: String = try await pool.execute(SQL.gatewayState).single().get(0)
        return try JSONDecoder().decode(GatewayState.self, from: Data(document.utf8))
    }

    /// Adds a route, or replaces the one with the same host and prefix.
    ///
    /// - Throws: ``InvalidEntry``.
    package func putRoute(_ route: GatewayRoute) async throws {
        var values: [PostgresValue] = [.text(route.host ?? ""), .text(route.prefix)]
        switch route.target {
        case .service(let name): values += [.text(name), .null, .null]
        case .job(let type): values += [.null, .text(type), .null]
        case .jobs(let allowed): values += [.null, .null, .textArray(allowed)]
        }
        values += [
            .int32(Int32(clamping: route.wait.components.seconds)), .bool(route.isPublic), .bool(route.stripsPrefix),
            route.healthPath.map { .text($0) } ?? .null,
        ]
        _ = try await constrained(SQL.routePut, values)
    }

    /// - Returns: false if there is no such route.
    @discardableResult
    package func removeRoute(host: String? = nil, prefix: String) async throws -> Bool {
        try await pool.execute(SQL.routeRemove, [.text(host ?? ""), .text(prefix)]).affectedRows > 0
    }

    /// Adds a key, or changes the one with this hash. Returns its id.
    ///
    /// - Throws: ``InvalidEntry``.
    @discardableResult
    package func putKey(
        hash: String, principal: String, ratePerSecond: Int? = nil, quotaPerDay: Int? = nil
    ) async throws -> Int64 {
        try await constrained(SQL.keyPut, [.text(hash), .text(principal), .limit(ratePerSecond), .limit(quotaPerDay)])
            .single().get(0)
    }

    /// - Returns: false if there is no such key.
    @discardableResult
    package func removeKey(id: Int64) async throws -> Bool {
        try await pool.execute(SQL.keyRemove, [.int64(id)]).affectedRows > 0
    }

    func constrained(_ statement: PostgresStatement, _ values: [PostgresValue]) async throws -> PostgresRows {
        do {
            return try await pool.execute(statement, values)
        } catch {
            guard let rule = InvalidEntry.rules[error.constraint] else { throw error }
            throw InvalidEntry(description: rule)
        }
    }
}
