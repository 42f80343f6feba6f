import AMQPClient
import FleetBroker
import FleetStack
import Foundation
import TestSupport

/// A virtual host with a separate RabbitMQ user for each role. Each user has only the permissions that it needs.
package struct RestrictedUsers: Sendable {
    package typealias Role = BrokerDefinitions.Role

    package let place: Isolated
    package let definitions: BrokerDefinitions
    package let passwords: [Role: String]

    /// Creates the users, with unique names, and removes them after `body`.
    package static func use<Value>(
        _ place: Isolated, subsystems: [String], isolation: isolated (any Actor)? = #isolation,
        _ body: (RestrictedUsers) async throws -> Value
    ) async throws -> Value {
        let definitions = BrokerDefinitions(
            virtualHost: place.name, userPrefix: place.name, subsystems: subsystems,
            additions: Needs.current.topology)
        var passwords: [Role: String] = [:]
        for role in Role.allCases { passwords[role] = UUID().uuidString }
        let guarded = RestrictedUsers(place: place, definitions: definitions, passwords: passwords)
        let result: Result<Value, any Error>
        do {
            try await guarded.importing(definitions.users)
            for role in Role.allCases { try await guarded.tag(role, role.tags) }
            result = .success(try await body(guarded))
        } catch {
            result = .failure(error)
        }
        for role in Role.allCases {
            _ = try await place.stack.ask("DELETE", "/api/users/\(definitions.user(role))")
        }
        return try result.get()
    }

    /// The URL for the clients of a role.
    package func url(_ role: Role) throws -> String {
        guard let at = place.amqpURL.lastIndex(of: "@") else {
            throw StackError("The URL of the test's broker has no user.")
        }
        return "amqp://\(definitions.user(role)):\(passwords[role] ?? "")\(place.amqpURL[at...])"
    }

    package func amqp(_ role: Role) throws -> AMQPConfiguration {
        var configuration = try AMQPConfiguration(url: url(role))
        configuration.connectTimeout = testTimeout
        return configuration
    }

    /// Imports definitions.
    package func importing(_ text: String) async throws {
        _ = try await place.stack.ask("POST", "/api/definitions", body: text)
    }

    /// Changes the tags of a role's user and keeps its password.
    package func tag(_ role: Role, _ tags: [String]) async throws {
        let body = #"{"password": "\#(passwords[role] ?? "")", "tags": "\#(tags.joined(separator: ","))"}"#
        _ = try await place.stack.ask("PUT", "/api/users/\(definitions.user(role))", body: body)
    }

    /// Changes the permissions of a role's user.
    package func permit(_ role: Role, configure: String? = nil, write: String? = nil, read: String? = nil) async throws
    {
        let body = try JSONEncoder().encode([
            "configure": configure ?? role.configure, "write": write ?? role.write,
            "read": read ?? definitions.read(role),
        ])
        _ = try await place.stack.ask(
            "PUT", "/api/permissions/\(place.name)/\(definitions.user(role))",
            body: String(decoding: body, as: UTF8.self))
    }
}
