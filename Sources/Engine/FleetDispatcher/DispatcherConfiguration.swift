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
    package var schemas: [Schema] = [.engine]
    /// For the jobs of enqueue requests.
    package var jobCheck = JobCheck()
    /// Creates the duties that the leader has besides those of the engine.
    package var duties: @Sendable (DutyContext) throws -> [Duty] = { _ in [] }

    package init(amqp: AMQPConfiguration, database: PostgresConfiguration, name: String, subsystems: [String]) {
        self.amqp = amqp
        self.database = database
        self.name = name
        self.subsystems = subsystems
    }

    /// For connections whose silence holds up the whole fleet, so that both ends notice it soon.
    var watchedAMQP: AMQPConfiguration {
        var watched = amqp
        watched.retriesFirstLogin = true
        if amqp.heartbeat == .zero || amqp.heartbeat > Leadership.heartbeat { watched.heartbeat = Leadership.heartbeat }
        return watched
    }

}

/// The settings `dispatcher.…` and `retention.…`.
package struct DispatcherSettings: SettingGroup {
    /// How often the leader looks for due jobs and dead workers.
    package var poll: Duration = .milliseconds(200)
    /// It must be longer than a healthy worker takes to connect again. Otherwise a short interruption of the database would fence
    /// the whole fleet.
    package var grace: Duration = .seconds(1)
    package var retention = Retention()

    package init() {}

    package static let sections = [
        "retention":
            "How long finished jobs are kept. Until then a repeat with the same key runs nothing. A dispatcher stores these for the whole fleet (docs/scaling.md)."
    ]

    package static let settings: [Setting<DispatcherSettings>] = [
        .duration(
            "dispatcher.grace_ms", \.grace, 0...60_000,
            "How long a worker may be without its advisory lock before its jobs go to others."
        ).fleetWide,
        .number(
            "retention.succeeded_hours", \.retention.succeededHours, 1...Retention.hoursMax,
            "How long succeeded or cancelled jobs are kept."
        ).fleetWide,
        .number("retention.discarded_hours", \.retention.discardedHours, 1...Retention.hoursMax, "Discarded jobs.")
            .fleetWide,
        .number(
            "retention.details_hours", \.retention.detailsHours, 1...Retention.hoursMax,
            "Payloads, outputs, steps and logs of jobs that cannot run again. At the latest they go with their job."
        ).fleetWide,
        .value(
            "retention.types", \.retention.rules, .list,
            example: "[mail.send.v1 details=10m succeeded=1d, api discarded=7d]",
            "Other times for some types or subsystems. To remove all that the fleet has, write none."
        ) { $0 == "none" ? [:] : try Retention.rules(parsing: $0) }.fleetWide,
    ]
}
