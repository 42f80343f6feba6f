import FleetModel
import FleetStore
import FoundationEssentials
import PostgresClient

/// One process of a service.
package struct ServiceInstance: Sendable, Hashable, Decodable {
    package enum State: String, Sendable, Decodable {
        case up
        /// It finishes its requests and gets no new ones.
        case draining
        /// Its lease has ended, but the fault may be the registry's. It gets requests while it passes a gateway's checks.
        case doubtful
        /// It does not drain, and fails the checks of all gateways. Only `FleetStore.instances()` says so; it is never stored.
        case failing
    }

    package var service, name: String
    /// An IP address; IPv6 has no brackets.
    package var address: String
    /// 0 for a process of the fleet that does not listen.
    package var port: Int
    /// From 1 to 256.
    package var weight = 100
    package var state = State.up
    /// Empty in a ``GatewayState``.
    package var metadata: [String: String] = [:]
    /// The time of its last heartbeat. Nil in a ``GatewayState``, which must not change with each one.
    package var lastSeenAt: String?

    /// Only processes of the fleet register in services whose names begin with this.
    package static let reservedPrefix = "gaia-"
    /// The most instances of all services.
    static let totalMax = 2_000
    /// The most instances of one service, and of one token.
    static let perServiceMax = 250

    /// `SERVICE/NAME`.
    package var id: String { "\(service)/\(name)" }
    /// `10.0.0.7:80` or `[fd00::7]:80`; only the address if there is no port.
    package var endpoint: String {
        port == 0 ? address : address.contains(":") ? "[\(address)]:\(port)" : "\(address):\(port)"
    }
}

extension FleetStore {
    /// Registers an instance, or renews its lease. The limits do not apply to processes of the fleet.
    ///
    /// - Parameter owner: the principal of a token. The instance ends with that token.
    /// - Returns: false if the instance is new, and its service, its owner or the registry has too many.
    @discardableResult
    package func putInstance(_ instance: ServiceInstance, ttl: Duration, owner: String? = nil) async throws -> Bool {
        let metadata = String(decoding: try JSONEncoder().encode(instance.metadata), as: UTF8.self)
        // A number that is too large for its column must violate the constraint too, because that says what is allowed.
        let put = SQL.instancePut(
            service: instance.service, name: instance.name, address: instance.address,
            port: Int(Int32(clamping: instance.port)), weight: Int(Int32(clamping: instance.weight)),
            state: instance.state.rawValue, metadata: metadata, ttl: ttl, owner: owner,
            perServiceMax: Int64(ServiceInstance.perServiceMax), totalMax: Int64(ServiceInstance.totalMax))
        return try await constrained(put) > 0
    }

    /// - Parameter name: nil for all instances of the service.
    /// - Returns: false if there is no such instance.
    @discardableResult
    package func removeInstance(service: String, name: String?) async throws -> Bool {
        try await pool.execute(SQL.instanceRemove(service: service, name: name)) > 0
    }

    /// All instances, in the order of their services and names.
    package func instances() async throws -> [ServiceInstance] {
        try await pool.execute(SQL.instanceList()).map {
            try JSONDecoder().decode(ServiceInstance.self, from: Data($0.utf8))
        }
    }

    /// Replaces a gateway's last report. Repeat it before it expires, also if nothing fails.
    ///
    /// - Parameter failing: the ``ServiceInstance/id`` of each instance that fails HAProxy's checks.
    package func reportChecks(gateway: String, failing: [String], validFor: Duration = .seconds(30)) async throws {
        try await pool.execute(SQL.gatewayChecks(gateway: gateway, failing: failing.sorted(), validFor: validFor))
    }

    /// Removes the instances whose lease has ended, or marks them doubtful. Changes none if the term has ended.
    ///
    /// - Returns: their ids, and when the next lease ends.
    package func expireInstances(
        keepingDoubtful kept: Duration, term: Int64
    ) async throws -> (doubtful: [String], removed: [String], next: Duration?) {
        let row = try await pool.execute(SQL.instanceExpire(term: term, kept: kept))
        return (row.doubtful, row.removed, row.next)
    }
}
