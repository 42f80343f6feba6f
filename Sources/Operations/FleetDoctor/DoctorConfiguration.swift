import AMQPClient
import Foundation
import PostgresClient

/// What to check, and the thresholds.
package struct DoctorConfiguration: Sendable {
    package var amqp: AMQPConfiguration
    package var database: PostgresConfiguration
    /// If nil, the checks that need the management plugin are skipped.
    package var management: ManagementAddress?
    /// Subsystems whose queues must exist, in addition to those that the ledger knows.
    package var subsystems: [String]
    /// The longest timeout of an attempt, by subsystem.
    package var longestRuns: [String: Duration]
    package var thresholds = Thresholds()

    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, management: ManagementAddress? = nil,
        subsystems: [String], longestRuns: [String: Duration] = [:]
    ) {
        self.amqp = amqp
        self.database = database
        self.management = management
        self.subsystems = subsystems
        self.longestRuns = longestRuns
    }
}

/// The values at which something becomes a fault.
package struct Thresholds: Sendable {
    /// The maximum number of messages in `gaia.dead`, and in `gaia.unroutable`.
    package var deadLettersMax = 100
    /// The maximum difference between two clocks. The broker gives its time in whole seconds.
    package var clockApartMax: Duration = .seconds(5)
    /// The minimum free disk space above the broker's limit, in bytes.
    package var diskHeadroomBytesMin = 1 << 30
    /// The maximum share of the broker's memory limit.
    package var memoryShareMax = 0.9
    /// The maximum share of the database's connections.
    package var connectionShareMax = 0.8
    /// The maximum age of a transaction.
    package var transactionAgeMax: Duration = .seconds(600)
    /// The longest time that the database keeps the session of a machine that has disappeared.
    package var vanishedSessionMax: Duration = .seconds(60)
    /// The longest time that a delivery can be overdue.
    package var overdueMax: Duration = .seconds(60)

    package init() {}
}

/// The address of RabbitMQ's management plugin, and the user who logs in.
package struct ManagementAddress: Sendable, CustomStringConvertible {
    /// Without user, password and trailing slash.
    let url: String
    let host: String
    let isEncrypted: Bool
    let user: String
    let password: String
    /// A PEM file with the certificate authorities to trust instead of the system's.
    let caFile: String?

    /// - Parameter fallback: the source of user, password and certificate authorities if the URL has none.
    /// - Throws: ``ManagementAddressError``. It never contains the password.
    package init(url text: String, fallback: AMQPConfiguration) throws(ManagementAddressError) {
        guard var parts = URLComponents(string: text), let scheme = parts.scheme?.lowercased(),
            ["http", "https"].contains(scheme), let host = parts.host, !host.isEmpty
        else { throw ManagementAddressError() }
        // If the URL has a user but no password, the password is empty. Do not send the fallback's password for another user.
        let (user, password) = (parts.user, parts.password)
        (self.user, self.password) = user.map { ($0, password ?? "") } ?? (fallback.user, fallback.password)
        (parts.user, parts.password, parts.query, parts.fragment) = (nil, nil, nil, nil)
        guard let bare = parts.string else { throw ManagementAddressError() }
        url = String(bare.reversed().drop { $0 == "/" }.reversed())
        self.host = host
        isEncrypted = scheme == "https"
        caFile = fallback.tls.caFile
    }

    package var description: String { url }
}

package struct ManagementAddressError: Error, Sendable, CustomStringConvertible {
    package let description = "it must be an HTTP address, such as http://user:password@host:15672"
}
