import AMQPClient
import FleetModel
import FleetStore
import PostgresClient

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// How a worker connects to its servers, and how many jobs it runs at once.
package struct WorkerConfiguration: ProcessConfiguration {
    package var amqp: AMQPConfiguration
    package var database: PostgresConfiguration
    /// The worker waits at its start until the database has them.
    package var schemas: [Schema]
    let capabilities: WorkerCapabilities
    /// Shown in tables, logs and events.
    package var name: String
    package var host: String
    package var processID: Int32 = ProcessInfo.processInfo.processIdentifier
    package var settings = WorkerSettings()
    package var shared = SharedSettings()
    /// How many resources a subsystem has, if each of its jobs needs one, such as a browser tab. The slots of such a subsystem
    /// are not lent. Its queue delivers at most this many jobs.
    package var slotLimits: [String: Int] = [:]
    /// Whether the process exits with status 70 when handlers ignore their cancellation until the lease has ended. Other workers
    /// may run their jobs then, and only exiting stops them. If false, ``Worker/run()`` throws ``HandlersOverrun``, and the
    /// caller must end the process.
    package var exitsOnOverrun = true

    /// The subsystems of the program that this worker does not serve, each with the reason. It leaves out their handlers, and
    /// `gaia status` shows the reasons.
    package var unserved: [String: String] = [:]

    /// Nil for a worker that runs its jobs.
    package var intake: BacklogIntake?
    var mode: WorkerMode { intake == nil ? .push : .intake }

    /// How long a job runs before the ledger takes the place of its message.
    package var handOver = WorkerCore.Settings.handOverDefault

    /// Where this process kills itself, for tests.
    package var fault: FaultPoint?

    /// `AllCapabilities` has an initializer that supplies the last two.
    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, name: String, host: String, schemas: [Schema],
        capabilities: WorkerCapabilities
    ) {
        self.amqp = amqp
        self.database = database
        self.name = name
        self.host = host
        self.schemas = schemas
        self.capabilities = capabilities
    }

    package func slotCount(of subsystem: String) -> Int {
        let own = settings.slots[subsystem] ?? settings.slots[WorkerSettings.nameInVariable(subsystem)]
        guard let limit = slotLimits[subsystem] else { return own ?? settings.slotsDefault }
        return min(own ?? limit, limit)
    }

    /// The prefetch limit: one delivery for each slot, and half as many more, at least 50, that wait or are being settled.
    /// RabbitMQ limits the consumer of a quorum queue to about 2,000.
    package func prefetch(of subsystem: String, slots: Int) -> UInt16 {
        let ahead = slotLimits[subsystem] == nil ? max(slots / 2, 50) : 0
        return UInt16(min(slots + ahead, FleetStore.unsettledMax))
    }
}

/// The settings `worker.…`.
package struct WorkerSettings: SettingGroup {
    package var slotsDefault = 200
    package var slots: [String: Int] = [:]
    package var lendsSlots = true
    package var lease: Duration = FleetStore.leaseDefault
    package var drain: Duration = .seconds(25)
    package var slow: Duration = .seconds(10)
    /// Used if the type of the job does not have its own maximum age.
    package var retryAgeMax: Duration = RetryPolicy.ageDefault
    /// Your name for the program that the worker runs, such as a version or a commit.
    package var release: String?
    /// How long a payload that this worker does not accept waits for a worker of another release.
    package var park: Duration = .seconds(900)

    package init() {}

    package static let settings: [Setting<WorkerSettings>] = [
        .numberPerSubsystem(
            "worker.slots.default", \.slotsDefault, exceptions: \.slots, 1...10_000,
            "How many jobs of a subsystem run at once in a worker, unless the subsystem has its own limit. For one subsystem use its name, as in 'api: 500'."
        ),
        .flag(
            "worker.lend_slots", \.lendsSlots,
            "Whether a subsystem whose jobs wait can use slots that other subsystems of the worker do not need."),
        .duration(
            "worker.lease_ms", \.lease, 1_000...3_600_000,
            "How long a worker owns its jobs when it cannot reach the database. The end of a process is noticed at once."
        ),
        .duration(
            "worker.drain_ms", \.drain, 0...3_600_000,
            "How long running jobs may take after SIGTERM before they are returned, without using an attempt."),
        .duration(
            "worker.slow_ms", \.slow, 1...86_400_000,
            "A job with a subject (header x-gaia-subject) that takes longer causes the event subject.slow. The time counts from the first "
                + "claim, or from the due time."),
        .text(
            "worker.release", \.release, example: "1.4.0",
            "Your name for the program that the worker runs, such as a version or a commit. gaia status and the history show it."
        ),
        .duration(
            "worker.park_s", \.park, 0...86_400,
            "How long a payload that only another release accepts waits for such a worker. With 0, no job waits for another release."
        ),
    ]
}

/// The most jobs in one claim, store or completion. Hundreds of jobs share a round trip, but no statement holds row locks for
/// long.
enum BatchLimit {
    static let claim = 500
    static let store = 500
    static let completion = 1_000
}

extension WorkerSettings {
    /// GAIA_WORKER_SLOTS_MY_SHOP is read as `my-shop`, and must also apply to the subsystem `my_shop`.
    package static func nameInVariable(_ subsystem: String) -> String { String(subsystem.map { $0 == "_" ? "-" : $0 }) }
}
