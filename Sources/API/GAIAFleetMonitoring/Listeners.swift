import FleetConfiguration
import FleetHTTP
import FleetModel
import FleetObservability
import ServiceLifecycle

extension FleetConfiguration {
    /// The service for health, metrics and profiles; nil if `admin.listen` is not set.
    ///
    /// - Parameters:
    ///   - kind: the kind of process, such as `worker`.
    ///   - name: the process's name in tables and logs.
    package func admin(
        _ kind: String, _ name: String, _ registry: MetricsRegistry, _ monitor: HealthMonitor, pages: [AdminPage],
        onReady: @escaping @Sendable (HTTPAddress) -> Void = { _ in }
    ) throws -> (any Service)? {
        registry.collect(ProcessMetrics.read)
        for (name, help) in MetricCatalogue.help { registry.describe(name, help) }
        // A port without a host means this machine only.
        guard let text = adminListen else { return nil }
        let address = try address("admin.listen", UInt16(text) == nil ? text : "127.0.0.1:\(text)")
        let tokens = try [
            bearerToken("token", adminToken, adminTokenFile),
            bearerToken("previous_token", adminPreviousToken, adminPreviousTokenFile),
        ].compactMap { $0 }
        guard !tokens.isEmpty || address.isLoopback else {
            throw ConfigurationError(
                "admin.listen (GAIA_ADMIN_LISTEN) can be reached from other machines and needs a token: set admin.token_file "
                    + "(GAIA_ADMIN_TOKEN_FILE), or give only a port, such as 9464, to listen on this machine only")
        }
        return AdminListener(
            service: AdminService(
                address: address, tokens: tokens, kind: kind, name: name, registry, monitor, pages: pages,
                logger: logger("gaia"), onReady: onReady))
    }

    package func address(_ key: String, _ text: String) throws(ConfigurationError) -> HTTPAddress {
        do { return try HTTPAddress(parsing: text) } catch {
            throw ConfigurationError(key, "\(error)")
        }
    }

    /// Nil if the setting `admin.NAME` and its file are not set.
    private func bearerToken(_ name: String, _ token: String?, _ file: String?) throws(ConfigurationError)
        -> BearerToken?
    {
        guard let text = try secret("admin", token, file, named: name) else { return nil }
        do { return try BearerToken(text) } catch {
            throw ConfigurationError("admin.\(name)\(token == nil ? "_file" : "")", "\(error)")
        }
    }
}

/// Names the setting if the address cannot be used.
private struct AdminListener: Service {
    let service: AdminService

    func run() async throws {
        do { try await service.run() } catch let error as HTTPListenError {
            throw ProcessFailure(
                error.isTaken ? .unavailable : .configuration, "admin.listen (GAIA_ADMIN_LISTEN): \(error)")
        }
    }
}
