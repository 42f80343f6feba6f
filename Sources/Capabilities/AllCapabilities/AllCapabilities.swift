import AMQPClient
import BacklogCapability
import FleetDuties
import FleetStore
import FleetWorker
import PostgresClient
import RetentionCapability
import SchedulesCapability
import StepsCapability
import WorkflowsCapability

// # AllCapabilities
//
// The one place that names all capabilities. The engine names none: it gets them from here, through `WorkerCapabilities` and
// `DispatcherCapabilities`. EngineSchema.swift lists their SQL files.
//
// Where a function below returns its store, a capability has made `FleetStore` conform to the protocol.

extension WorkerConfiguration {
    /// A worker with all capabilities.
    package init(amqp: AMQPConfiguration, database: PostgresConfiguration, name: String, host: String) {
        let capabilities = WorkerCapabilities(
            backlog: { $0 }, workflows: { LedgerWorkflows(store: $0) }, steps: { StepStore($0, shared: $1) },
            schedules: { $0 })
        self.init(
            amqp: amqp, database: database, name: name, host: host, schemas: [.engine], capabilities: capabilities)
    }
}

extension DispatcherConfiguration {
    /// A dispatcher with all capabilities.
    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, name: String, subsystems: [String],
        retention: Retention = Retention()
    ) {
        @Sendable func duties(_ context: DutyContext) -> [Duty] {
            let lists: [[Duty]] = [
                BacklogCapability.duties(context),
                WorkflowsCapability.duties(context),
                StepsCapability.duties(context),
                SchedulesCapability.duties(context),
                RetentionCapability.duties(context, retention),
            ]
            return lists.flatMap { $0 }
        }
        let capabilities = DispatcherCapabilities(
            duties: duties, services: BacklogCapability.services, schedules: { $0 }, signals: { $0 })
        self.init(
            amqp: amqp, database: database, name: name, subsystems: subsystems, schemas: [.engine],
            capabilities: capabilities)
    }
}
