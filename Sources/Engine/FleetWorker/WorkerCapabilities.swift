import FleetModel
import FleetStore
import Logging

/// All that a worker needs from the capabilities. They implement the protocols below, and `AllCapabilities` supplies this value.
///
/// Each function gets the worker's store, so that a capability shares its connections.
package struct WorkerCapabilities: Sendable {
    let backlog: @Sendable (FleetStore) -> any WorkerBacklog
    let workflows: @Sendable (FleetStore) -> any WorkerWorkflows
    let steps: @Sendable (FleetStore, SharedSettings) -> any WorkerSteps
    let schedules: @Sendable (FleetStore) -> any WorkerSchedules

    package init(
        backlog: @escaping @Sendable (FleetStore) -> any WorkerBacklog,
        workflows: @escaping @Sendable (FleetStore) -> any WorkerWorkflows,
        steps: @escaping @Sendable (FleetStore, SharedSettings) -> any WorkerSteps,
        schedules: @escaping @Sendable (FleetStore) -> any WorkerSchedules
    ) {
        (self.backlog, self.workflows, self.steps, self.schedules) = (backlog, workflows, steps, schedules)
    }
}

/// Where jobs wait in the ledger until a worker picks them. `Picking` decides when a worker calls each function.
package protocol WorkerBacklog: Sendable {
    /// Whether each subsystem uses its backlog, and when a pick can find something.
    func backlogStates(of subsystems: [String]) async throws -> [String: BacklogState]
    /// Stores delivered jobs, so that their messages can be acknowledged.
    func store(_ requests: [ClaimRequest], by owner: WorkerEpoch) async throws -> [ClaimAnswer]
    /// Settles deliveries whose results are published, and takes the next jobs.
    func pick(_ pick: Pick, settling deliveries: [BacklogDelivery], isRepeat: Bool) async throws -> (
        jobs: [TakenJob], wait: Duration?
    )
    /// Ends deliveries, as an acknowledgement or a rejection does for a message.
    func settle(_ deliveries: [BacklogDelivery], isPublished: Bool, pause: Duration?) async throws
    /// Puts back picked jobs, for the workers that have their roots.
    func leave(_ jobs: [(delivery: BacklogDelivery, roots: Set<String>)]) async throws
}

/// Lets handlers enqueue jobs, and read the results of upstream jobs.
package protocol WorkerWorkflows: Sendable {
    func forAttempt() -> any AttemptWorkflows
}

/// The jobs that one attempt enqueues. A failover can lose them while the attempt goes on.
package protocol AttemptWorkflows: JobWorkflows {
    /// The server that has all the jobs; nil if the attempt has enqueued none.
    var server: String? { get }
    /// Enqueues the jobs again if the ledger is on another server now.
    func confirm() async throws
    /// Calls `write` with ``server``. If the ledger refuses that name, this enqueues the jobs again and repeats the write.
    func relyingOnJobs<Value>(_ write: (String?) async throws -> Value) async throws -> Value
}

/// Records the steps of handlers.
package protocol WorkerSteps: Sendable {
    /// - Parameter grace: how long a cancelled handler waits for a write.
    func ledger(of claim: ClaimID, enqueued: any AttemptWorkflows, grace: Duration) -> any StepLedger
}

/// Stores the schedules that a worker's definitions declare.
package protocol WorkerSchedules: Sendable {
    /// - Throws: `ScheduleRefusal`.
    func declareSchedules(of definitions: [JobDefinition], by worker: Int64, payloadBytesMax: Int, logger: Logger)
        async throws
}
