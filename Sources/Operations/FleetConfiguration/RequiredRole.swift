import AMQPClient
import FleetBroker
import PostgresClient

/// Finds the role that has a missing permission, to name it in the error message. docs/reference/roles.md has the full table.
package enum RequiredRole {
    /// Nil if the error is not about a missing permission.
    package static func text(for error: AMQPError) -> String? {
        let isSetup = error.kind == .accessRefused
        if case .channelClosed(code: 403, _) = error.kind {} else if !isSetup { return nil }
        // RabbitMQ names the queue or exchange only in its text.
        // Example: 403 ACCESS_REFUSED - read access to queue 'gaia.dead' in vhost 'gaia' refused for user 'gaia-monitor'.
        // The kind of access is included since RabbitMQ 3.11.
        guard let match = error.message.firstMatch(of: /access to (queue|exchange) '([^']*)'/) else { return nil }
        let (isQueue, name) = (match.1 == "queue", String(match.2))
        let may = BrokerDefinitions.Role.allCases.filter { role in
            // For a queue, compare the read permission: every role that can declare a queue can also read it.
            matches(isQueue ? role.read(added: []) : isSetup ? role.configure : role.write, name)
        }
        // The role with the fewest permissions. People should not use that of `gaia web`.
        guard let role = may.first(where: { $0 != .admin && $0 != .web }) ?? may.first else { return nil }
        return "this needs the broker user gaia-\(role.rawValue) (docs/reference/roles.md)"
    }

    /// Nil if the error is not about a missing permission.
    package static func text(for error: PostgresError) -> String? {
        // PostgreSQL has the code 42501 for every missing right. Only its text says which one it is.
        switch error.sqlState {
        // The transaction is read-only: the role is gaia_monitor, or the server is a standby.
        case "25006":
            return
                "this needs the database role gaia_operator and the primary server, not a standby (docs/reference/roles.md)"
        // None of the fleet's roles has more rights on PostgreSQL's own functions and catalogs than the others.
        case "42501" where error.message.contains(" pg_"):
            return "ask the server's administrator to grant this to your role (docs/how-to/rented.md)"
        case "42501":
            let isSchema = ["must be owner", "for schema", "for database"].contains { error.message.contains($0) }
            return "this needs the database role \(isSchema ? "gaia_owner" : "gaia_operator") (docs/reference/roles.md)"
                + "; if you use it already, run roles.sql again"
        default: return nil
        }
    }

    private static func matches(_ pattern: String, _ name: String) -> Bool {
        // `try?`: the patterns are constants, and tested.
        guard let expression = try? Regex(pattern) else { return false }
        return name.firstMatch(of: expression) != nil
    }
}
