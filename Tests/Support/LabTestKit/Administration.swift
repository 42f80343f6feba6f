@testable import FleetStack

extension PrivateBroker {
    /// A client for the management API.
    package var management: ManagementAPI? {
        guard layout.record.management else { return nil }
        return ManagementAPI(port: layout.record.managementPort, user: Self.user, password: password)
    }

    /// Creates a virtual host and returns its AMQP URL.
    package func createVirtualHost(_ name: String) async throws -> String {
        if let management {
            try await management.createVirtualHost(name, user: Self.user)
        } else {
            _ = try await control(["add_vhost", name])
            _ = try await control(["set_permissions", "--vhost", name, Self.user, ".*", ".*", ".*"])
        }
        return Self.url("amqp", [layout.record.amqpPort], password: password, virtualHost: ManagementAPI.escaped(name))
    }

    /// Deletes a virtual host with all its queues and closes the connections to it.
    package func deleteVirtualHost(_ name: String) async throws {
        if let management {
            try await management.deleteVirtualHost(name)
        } else {
            _ = try await control(["delete_vhost", name])
        }
    }
}

extension PrivateDatabase {
    /// Creates a database and returns its URL.
    package func createDatabase(_ name: String) async throws -> String {
        try await create(database: name)
        return String(url.dropLast(Self.database.count)) + ManagementAPI.escaped(name)
    }
}
