import FleetModel
import FleetStore
import PostgresClient
import StepsCapability

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A job, for `gaia job show`.
package struct JobRecord: Sendable {
    let subsystem, key: String
    package var identity: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
    package let type: String
    package let state: String
    package let attempt: Int
    package let attemptsMax: Int
    package let token: Int64
    /// The worker that has claimed it last, and that worker's release.
    package let worker: String?
    package let workerID: Int64?
    package let release: String?
    package internal(set) var payload: String
    /// JSON text, or nil if it has none.
    package internal(set) var headers: String?
    package internal(set) var replyTo: String?
    package internal(set) var correlationID: String?
    package internal(set) var subject: String?
    package internal(set) var producer: String?
    package let createdAt: String
    package let notBefore: String?
    /// The total time that it can take, and when that ends.
    package let deadline: Duration?
    package let deadlineAt: String?
    /// Nil once it has started or ended.
    package let expiresAt: String?
    /// When it began to wait for its first attempt, and when that was claimed. An operator's retry starts both again.
    package let queuedAt, startedAt: String?
    let waitedMicroseconds: Int64?
    /// The time between them, or the part of it that is known.
    package var waited: Duration? { waitedMicroseconds.map { .microseconds($0) } }
    /// It came in a message without a publish time, so its time in the broker is unknown.
    package let lacksPublishTime: Bool
    package let claimedAt: String?
    package let finishedAt: String?
    package internal(set) var output: String?
    /// If it has succeeded, but its output was not stored: why.
    package var outputError: String? {
        guard state == JobState.succeeded.rawValue, output == nil else { return nil }
        return UnstorableOutput(lastError: RawJSON(unchecked: errors).elements?.last)?.reason
    }
    /// JSON text: an array of errors, oldest first.
    package internal(set) var errors: String
    /// JSON text: the progress that the handler last reported, and when.
    package internal(set) var progress: String?
    /// How many workers died while they ran it.
    package let crashes: Int
    /// The producer's own backoff.
    package let backoff: String?
    package let priority: Int
    var groupName: String?
    let groupSkips: Bool
    let debounce, debounceMax: Duration?
    package var group: JobGroup? {
        let rule = debounce.map { JobGroup.Debounce(quietTime: $0, delayMax: debounceMax) }
        return groupName.map { JobGroup($0, onFailure: groupSkips ? .skip : .block, debounce: rule) }
    }
    /// The key of the debounced job that ran in its place.
    package let replacedBy: String?
    package let run: String?
    package let traceparent: String?
    /// One of ``JobFilter/waits`` if the job waits for other jobs or in a step. Its state is then `scheduled`.
    package let wait: String?
    /// Retention has removed its payload, output, steps and log.
    package let areDetailsRemoved: Bool
    let hasStepsOrSignals: Bool
    /// The state that it gets when its children have ended and its undos have run. Nil unless it winds down.
    package let endsAs: String?
    /// Its steps that have an undo, and are not undone. We count them only for a job that has failed or winds down.
    package let outstandingUndos: Int
    package var summary = StepSummary.empty
    /// How much of it the caller sees. The rest is empty.
    package internal(set) var level = JobAccess.Level.whole
}

/// A worker, for `gaia status`.
package struct WorkerRecord: Sendable {
    package let id: Int64
    package let name: String
    package let host: String
    package let processID: Int32
    /// The version of GAIA Fleet. For a remote worker, what it calls its program.
    package let version: String
    /// The operator's name for the program that it runs.
    package var release: String?
    package let state: String
    package let subsystems: [String]
    /// The other subsystems of its program, each with the reason why it does not serve it.
    package var unserved: [String: String] = [:]
    package let epoch: Int
    package var mode = WorkerMode.push
    /// Its finished jobs per second, over the ten seconds before the last report. Nil without a lease, and for an intake.
    package var rate: Double?
    package let slots: Int
    package let busy: Int
    /// The time until its lease ends. Negative if it has ended.
    package let leaseMilliseconds: Int64
    /// The full length of its lease.
    package let leaseWholeMilliseconds: Int64
    /// When its process started, when it last renewed its lease and reported, and when this was read: seconds since 1970 by the
    /// database's clock.
    package let started, reported, now: Double
    /// The jobs, as `SUBSYSTEM/KEY`, whose handlers it has asked to stop, and that still run.
    package var notStopping: [String] = []
    let loadByName: [String: WorkerLoad.Subsystem]
    /// By subsystem, sorted by name.
    package var load: [WorkerLoad.Subsystem] { loadByName.values.sorted { $0.name < $1.name } }
    /// How many seconds ago it was found dead. Nil if it is alive or has drained.
    package var lostSeconds: Double?
}

/// The dispatcher that leads, or that has led last.
package struct LeaderRecord: Sendable {
    package let term: Int64
    package let name: String
    package let since: String
    /// Whether a dispatcher holds the leader's lock now.
    package let leads: Bool
}

extension FleetStore {
    /// Jobs with this key in one subsystem, or in all if `subsystem` is nil (several subsystems can use the same key).
    ///
    /// A user finds only that user's jobs. Others get at least the outline, so check ``JobRecord/level`` before you show it.
    package func job(_ key: String, subsystem: String?, for access: JobAccess) async throws -> [JobRecord] {
        var records: [JobRecord] = []
        for var record in try await pool.execute(SQL.jobShow(subsystem: subsystem, key: key)) {
            guard access.reaches(record.type, subject: record.subject) else { continue }
            let masks = try await masks(of: [record.type], for: access)[record.type] ?? TypeMasks()
            record = record.reduced(to: access.level(of: record.type, subject: record.subject), masks)
            if record.hasStepsOrSignals {
                record.summary = try await stepSummary(of: record.identity, for: StepAccess(to: record, for: access))
            }
            records.append(record)
        }
        return records
    }

    /// Jobs by subsystem and state.
    package func jobCounts() async throws -> [(subsystem: String, state: String, jobs: Int)] {
        try await pool.execute(SQL.statusJobs()).map { ($0.subsystem, $0.state, Int($0.jobs)) }
    }

    /// Jobs of one subsystem by state, and how many retries they took.
    package func counts(subsystem: String) async throws -> [JobState: (jobs: Int, retries: Int)] {
        var counts: [JobState: (jobs: Int, retries: Int)] = [:]
        for row in try await pool.execute(SQL.counts(subsystem: subsystem)) {
            counts[try JobState(stored: row.state)] = (Int(row.jobs), Int(row.retries))
        }
        return counts
    }

    /// The most workers that ``workers()`` returns.
    package static let workersMax = 1_000

    /// The workers that hold a lease, then those whose lease ended in the last hour. At most ``workersMax``.
    package func workers() async throws -> [WorkerRecord] {
        try await pool.execute(SQL.statusWorkers(atMost: Self.workersMax))
    }

    /// Nil if there was never a leader.
    package func leader() async throws -> LeaderRecord? {
        try await pool.execute(SQL.statusLeader(lockClass: Int64(Self.leaderLockClass)))
    }
}
