import AMQPClient
import FleetStatus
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
    package var parts: StatusParts
    package var thresholds = Thresholds()
    /// Faults that are reported even in a development fleet.
    package var required: Set<Fault> = []

    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, management: ManagementAddress? = nil,
        subsystems: [String], longestRuns: [String: Duration] = [:], parts: StatusParts = StatusParts()
    ) {
        self.amqp = amqp
        self.database = database
        self.management = management
        self.subsystems = subsystems
        self.longestRuns = longestRuns
        self.parts = parts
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
    package var connectionShareMax = AlarmThresholds.connectionShare
    /// The maximum age of a transaction.
    package var transactionAgeMax: Duration = .seconds(600)
    /// The longest time that the database keeps the session of a machine that has disappeared.
    package var vanishedSessionMax: Duration = .seconds(60)

    package init() {}
}
