import FleetModel
import FleetStore
import PostgresClient
import SchedulesCapability
import StepsCapability

/// The state of the fleet for `gaia top`, which reads it every second.
package struct FleetOverview: Sendable, Equatable {
    package struct Leader: Sendable, Equatable {
        package let name: String
        package let term: Int64
    }

    /// Nil if nobody holds the leader's lock.
    package var leader: Leader?
    /// Rows of `gaia.scheduled_job`, how many of them are due, and for how long the oldest has been due.
    package var scheduledJobs = 0
    package var overdue = 0
    package var overdueSeconds = 0.0
    /// Paused jobs in the backlogs.
    package var held = 0
    /// Discarded jobs that are still listed.
    package var discardedJobs = 0
    /// Indeterminate jobs, and jobs whose upstream job has failed.
    package var indeterminateJobs = 0
    package var blockedJobs = 0
    /// The indeterminate jobs that cannot undo a step, and those that a deploy has stopped.
    package var undoStuckJobs = 0
    package var deployStoppedJobs = 0
    /// Some jobs of each kind, the oldest first.
    package var undecided: [UndecidedJob] = []
    package var slowEndings: SlowEndings?
    /// Live workers, including remote workers.
    package var workers = 0
    /// Schedules that raise an alarm.
    package var schedules: [CronProblem] = []
    /// Sessions in this database, and the limit of the whole server.
    package var sessions = 0
    package var sessionsMax = 0
    /// A standby does not see the locks of the primary, and its data can be old. So it cannot tell which processes run.
    package var isStandby = false
    /// Whether the server or the database makes all sessions read-only.
    package var isReadOnly = false
    /// The failover, restore or crash of the last day that can have lost the most.
    package var timelineChange: TimelineChange?
    /// Jobs that were recently found without a message, and published again.
    package var lostMessages = 0
    /// The exchanges and queues that had vanished in the last hour.
    package var vanished: [BrokerPart] = []
    package var tableLock: TableLock?
    /// The oldest open transaction that has stored, changed or locked jobs. It is the likely cause if a worker finds a job locked.
    package var oldestJobWriter: DatabaseSession?
    /// Only set by those who have called ``FleetStore/isDiskFull()``.
    package var isDiskFull = false
    /// Results and replies that the broker has refused.
    package var unpublished: [UnpublishedGroup] = []
    package var missingOutputs: [MissingOutputs] = []

    package static let empty = FleetOverview()
}

/// The jobs of a type that have succeeded in the last hour, but whose outputs could not be stored.
package struct MissingOutputs: Sendable, Equatable {
    package let type: String
    let subsystem, key: String
    package var latest: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
    /// It stops at `FleetStore.countMax`.
    package let jobs: Int
}

extension FleetStore {
    /// Takes the same time however many jobs there are.
    package func overview() async throws -> FleetOverview {
        var overview = try await pool.execute(SQL.overview(countMax: FleetStore.countMax))
        if let record = try await leader(), record.leads {
            overview.leader = .init(name: record.name, term: record.term)
        }
        overview.undecided = try await undecidedJobs()
        overview.slowEndings = try await slowEndings()
        overview.timelineChange = try await pool.execute(SQL.timelineChange())
        overview.tableLock = try await tableLock()
        overview.oldestJobWriter = try await pool.execute(SQL.oldestJobWriter())
        overview.vanished = try await pool.execute(SQL.vanished())
        overview.unpublished = try await unpublishedGroups()
        overview.missingOutputs = try await pool.execute(SQL.missingOutputs(countMax: FleetStore.countMax))
        overview.schedules = try await scheduleProblems()
        return overview
    }

    /// Asks every worker to report within a second, instead of with its next heartbeat.
    package func askForReports() async throws {
        try await pool.execute(SQL.askReports(channel: Self.reportChannel))
    }
}
