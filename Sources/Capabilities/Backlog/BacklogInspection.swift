import FleetModel
import FleetStore
import PostgresClient

/// The backlog of a subsystem in numbers. Counts stop at the limit that the reader has given.
package struct BacklogRecord: Sendable, Equatable {
    package let subsystem: SubsystemRecord
    /// All jobs that wait there. Retries are scheduled jobs, and do not count.
    package var waiting = 0
    /// The waiting jobs that a worker can pick. A limit of their subsystem or type can still delay them.
    package var ready = 0
    /// How long the oldest ready job has been in the backlog. A lower bound if the subsystem has more lanes than were counted.
    package var oldestSeconds = 0.0
    package var running = 0
    package var blockedGroups = 0
    /// The workers that hold a lease.
    package var workers = 0
    /// Types that no live worker runs, although a job has waited for ten seconds.
    package var unservedTypes: [String] = []
    /// The roots of jobs that wait, because each worker of their type lacks one of them.
    package var unservedRoots: [String] = []

    package init(_ subsystem: SubsystemRecord) { self.subsystem = subsystem }

    /// From the columns of `SQL.backlogOverview`.
    init(
        name: String, mode: SubsystemMode, isRemote: Bool, chooser: String?, startable: Int, waiting: Int, running: Int,
        oldestSeconds: Double, blockedGroups: Int, workers: Int, unservedTypes: [String], unservedRoots: [String]
    ) {
        self.init(SubsystemRecord(name: name, mode: mode, isRemote: isRemote, chooser: chooser))
        (self.waiting, ready, self.running, self.workers) = (waiting, startable, running, workers)
        (self.blockedGroups, self.oldestSeconds, self.unservedRoots) = (blockedGroups, oldestSeconds, unservedRoots)
        // A feature with a chooser reports itself which jobs no worker can take.
        if chooser == nil { self.unservedTypes = unservedTypes }
    }

    package var isEmpty: Bool { waiting + running + blockedGroups == 0 }
}

/// The jobs of one subject in a backlog.
package struct SubjectBacklog: Codable, Sendable, Equatable {
    /// Empty for the jobs without a subject.
    package let subject: String
    package let waiting, running: Int
    package let weight: Double
    package let oldestSeconds: Double
}

/// A group whose first job was discarded.
package struct BlockedGroup: Codable, Sendable, Equatable {
    /// Nil if the reader must not see it.
    package var group: String?
    /// The key, state and fencing token of that job, and when it ended.
    package let key, state: String
    package let token: Int64
    package let since: String
    /// The jobs behind it.
    package let waiting: Int
}

/// Where a job stands in the backlog.
package struct BacklogPlace: Sendable {
    /// See `gaia.backlog`.
    package enum State: String, PostgresText, Sendable {
        case new, behind, ready, taken, away, limited, blocked, replaced
    }

    /// Counts stop here: this value means this many or more.
    package static let countMax = 100_000

    package let state: State
    package let group: String?
    package let hasSubject: Bool
    /// Nobody takes it before this time. For a debounced job, that is the end of its quiet time.
    package let notBefore: String?
    package let isDebounced: Bool
    /// Who has taken it.
    package let worker: String?
    /// Earlier jobs: those of its group while it is behind, and those of its subject, priority and type while it is ready.
    package let ahead: Int
    /// The jobs that it blocks.
    package let behind: Int
    /// The key of the first job of its group, which can be its own.
    package let firstKey: String?
    /// The key of the job that runs in its place.
    package let replacingKey: String?
    /// The limit that it waits for.
    package let limit: String?
    /// Whether a live worker runs its type.
    package let isServed: Bool
    /// Its roots, if a worker has left it to the others, and whether a live worker of its type has them.
    package let roots: [String]
    package let hasRoots: Bool
    /// The ready and the running jobs of its subject, and the running jobs of its subsystem.
    package let subjectWaiting, subjectRunning, running: Int
    package let weight: Double
    /// Whether jobs with a higher priority are ready, and whether other subjects have ready jobs with its priority.
    package let hasHigher, hasOthers: Bool
}

extension FleetStore {
    /// The backlogs of the subsystems that are fair or have used theirs, sorted by name.
    package func backlogs(countMax: Int = FleetStore.countMax) async throws -> [BacklogRecord] {
        try await pool.execute(SQL.backlogOverview(countMax: countMax))
    }

    /// The subjects with the most jobs. In a backlog of more than `FleetStore.countMax` jobs, counts are lower bounds.
    package func subjects(in subsystem: String, only subject: String? = nil, atMost limit: Int) async throws
        -> [SubjectBacklog]
    {
        try await pool.execute(
            SQL.backlogSubjects(subsystem: subsystem, countMax: FleetStore.countMax, subject: subject, limit: limit))
    }

    /// The oldest first.
    package func blockedGroups(in subsystem: String, atMost limit: Int) async throws -> [BlockedGroup] {
        try await pool.execute(
            SQL.backlogBlocked(subsystem: subsystem, countMax: Int64(FleetStore.countMax), limit: Int64(limit)))
    }

    package func place(of job: JobIdentity) async throws -> BacklogPlace? {
        try await pool.execute(
            SQL.backlogPlace(subsystem: job.subsystem, key: job.key, countMax: BacklogPlace.countMax))
    }
}
