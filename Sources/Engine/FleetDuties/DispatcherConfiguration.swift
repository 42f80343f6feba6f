import AMQPClient
import FleetModel
import FleetStore
import PostgresClient

/// How a dispatcher connects to its servers, and how often it looks for work.
package struct DispatcherConfiguration: ProcessConfiguration {
    package var amqp: AMQPConfiguration
    package var database: PostgresConfiguration
    /// Shown in tables and logs.
    package var name: String
    /// The dispatcher declares the queues of these subsystems when it starts, and of all that are in the ledger.
    package var subsystems: [String]
    package var settings = DispatcherSettings()
    package var shared = SharedSettings()
    /// It waits until the database has these.
    package var schemas: [Schema]
    package let capabilities: DispatcherCapabilities
    /// For the jobs of enqueue requests.
    package var jobCheck = JobCheck()
    /// Creates the duties that the leader has besides those of the plain fleet and the capabilities.
    package var duties: @Sendable (DutyContext) throws -> [Duty] = { _ in [] }

    /// The heartbeat of the connection that the leader publishes on. A silent broker is noticed after two of them.
    package static let heartbeat: Duration = .seconds(3)

    /// `AllCapabilities` has an initializer that supplies the last two.
    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, name: String, subsystems: [String], schemas: [Schema],
        capabilities: DispatcherCapabilities
    ) {
        self.amqp = amqp
        self.database = database
        self.name = name
        self.subsystems = subsystems
        self.schemas = schemas
        self.capabilities = capabilities
    }

    /// For connections whose silence holds up the whole fleet, so that both ends notice it soon.
    package var watchedAMQP: AMQPConfiguration {
        var watched = amqp
        watched.retriesFirstLogin = true
        if amqp.heartbeat == .zero || amqp.heartbeat > Self.heartbeat { watched.heartbeat = Self.heartbeat }
        return watched
    }
}

/// The settings `dispatcher.…`.
package struct DispatcherSettings: SettingGroup {
    /// How often the leader looks for due jobs and dead workers.
    package var poll: Duration = .milliseconds(200)
    /// It must be longer than a healthy worker takes to connect again. Otherwise a short interruption of the database would fence
    /// the whole fleet.
    package var grace: Duration = .seconds(1)

    package init() {}

    package static let settings: [Setting<DispatcherSettings>] = [
        .duration(
            "dispatcher.grace_ms", \.grace, 0...60_000,
            "How long a worker may be without its advisory lock before its jobs go to others."
        ).fleetWide
    ]
}
