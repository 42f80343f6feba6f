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
    package var parts: StatusParts
    package var thresholds = Thresholds()
    /// Faults that are reported even in a development fleet.
    package var required: Set<Fault> = []

    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, management: ManagementAddress? = nil,
        subsystems: [String], parts: StatusParts = StatusParts()
    ) {
        self.amqp = amqp
        self.database = database
        self.management = management
        self.subsystems = subsystems
        self.parts = parts
    }
}
