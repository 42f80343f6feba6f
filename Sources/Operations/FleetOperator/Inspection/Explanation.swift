import BacklogCapability
import FleetModel
import FleetStore
import PostgresClient

/// What the database knows about the state of a job, for `gaia job explain`.
package struct JobDiagnostics: Sendable {
    package struct Owner: Decodable, Sendable {
        package let name: String
        /// Whether its epoch still owns the job.
        package let isOwner: Bool
        /// Whether it holds its liveness lock or, if it has none, renews its lease in time.
        package let isConnected: Bool
        /// Whether it has asked the job's handler to stop, and the handler still runs.
        package let isNotStopping: Bool
    }
    package struct Lock: Decodable, Sendable {
        package let name: String
        /// Nil if the lock has just been released.
        package let holder: String?
        package let worker: String?
    }

    package struct CancelRequest: Decodable, Sendable { package let reason, at: String }

    package let state: JobState
    package let attempt, attemptsMax: Int
    package let notBefore: String?
    /// The time until it can run. Nil if it does not wait for a time.
    package let wait: Duration?
    /// `sleeping`, `awaiting-signal` or `awaiting-call` if it waits in a step.
    package let stepWait: String?
    /// Whether it waits for other jobs.
    package let waitsForJobs: Bool
    package let claimedAt, finishedAt, deadlineAt: String?
    package let isLate: Bool
    /// The key of the debounced job that ran in its place.
    package let replacedBy: String?
    /// Whether it must undo its steps before it ends.
    package let isUndoing: Bool
    /// Whether only the leader can make it due, or end it. That includes a job that winds down, and has no open wait.
    package let isWaitingInStep: Bool
    let stoppingChildName: String?
    /// A called child that it has stopped, and that has not ended or needs a decision.
    package var stoppingChild: JobIdentity? { stoppingChildName.flatMap { JobIdentity($0) } }
    /// Whether it has failed in a way that holds up its group.
    package let blocksGroup: Bool
    package let crashes: Int
    package let type: String
    package let isRepeatable: Bool
    /// When its message was last expected to exist, and whether a comparison with its queue has shown that it is lost since.
    package let messageSeenAt: String?
    package let isMessageLost: Bool
    package let owner: Owner?
    /// Why the dispatcher will publish it: `scheduled`, `retry`, `recheck` or `answer`.
    package let scheduledReason: String?
    package let isDue: Bool
    package let cancelRequest: CancelRequest?
    package let pause: PauseRecord?
    package let awaitedLock: Lock?
    /// Names, separated by commas.
    package let heldLocks: String?
    package let progressFraction, progressNote: String?
    /// Repeats that wait for its result.
    package let waiters: Int
    /// Nil if it is not in the backlog.
    package fileprivate(set) var place: BacklogPlace?
}

extension FleetStore {
    /// Nil if there is no such job.
    package func diagnostics(of identity: JobIdentity) async throws -> JobDiagnostics? {
        let query = SQL.explain(
            subsystem: identity.subsystem, key: identity.key, lockClass: Int64(Self.livenessLockClass))
        guard var job = try await pool.execute(query) else { return nil }
        job.place = try await place(of: identity)
        return job
    }
}
