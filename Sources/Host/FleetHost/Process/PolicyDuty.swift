import AMQPClient
import FleetDuties
import FleetStatus
import Logging

/// Judges the policies of the fleet's queues twice a minute. Somebody can add one at any time, and then nobody runs `gaia doctor`.
actor PolicyDuty {
    private let amqp: AMQPConfiguration
    private let management: ManagementAddress
    private let context: DutyContext
    /// What the log has already said.
    private var reported: Set<String> = []

    init(_ context: DutyContext, amqp: AMQPConfiguration, management: ManagementAddress) {
        (self.context, self.amqp, self.management) = (context, amqp, management)
    }

    func round(term _: Int64) async throws -> Duration {
        let alarms = try await Rules.policyAlarms(amqp, management)
        for alarm in alarms where !reported.contains(alarm.text) {
            context.logger.log(
                level: alarm.level == .bad ? .error : .warning, "policies: \(alarm.text) To fix it, \(alarm.advice)")
        }
        reported = Set(alarms.map(\.text))
        let unsafe = Set(alarms.filter { $0.level == .bad }.map(\.place)).count
        context.record.measured(
            by: "policies",
            [("unsafe_queues", "Queues whose policy can delete messages. It needs management.url.", Double(unsafe))])
        return .seconds(30)
    }
}
