import FleetModel
import PostgresClient

@testable import FleetStore

/// A model of the ledger. Each function does what one SQL statement or function does, as one transaction that sees all earlier
/// commits.
///
/// Keys, types, payloads and reply queues are numbers here, because decisions only depend on whether they are equal. Each rule
/// has its own function, so that a mutant can break it. `ConformanceTests` compares the model with the database.
struct LedgerModel: Sendable {
    /// The database's clock, in milliseconds. It can be set.
    var now: Int64 = 0
    /// When the server last started.
    var startedAt = Int64.min
    var jobs: [JobRow?]
    var scheduledJobs: [ScheduledJobRow?]
    /// By key, the reply queues of parked repeats.
    var waiters: [Set<Int>]
    /// The keys in `gaia.wake` whose jobs have got a waiter.
    var wakes: Set<Int> = []
    /// The keys in `gaia.cancellation`.
    var cancellations: Set<Int> = []
    var dependencies: [DependencyRow?]
    /// The mode of the subsystem.
    var isFair = false
    var backlog: [BacklogRow?]
    var lastPosition = 0
    /// The highest token of a job that has left its group.
    var groupToken: Int64 = 0
    /// How long the sweep leaves a taken row to a live worker.
    var sweepPatience: Int64 = 10_000
    /// The worker with id 1 has index 0.
    var workers: [WorkerRow] = []
    /// Zero before the first leader.
    var term: Int64 = 0
    /// When the leader last renewed its term.
    var termRenewedAt: Int64 = 0
    /// The session that holds the liveness lock of each worker.
    var livenessLocks: [Int64: Int] = [:]
    var leaderLock: Int?
    var locks: [Int: LockRow] = [:]
    /// The requests that wait for a lock, in order.
    var lockQueue: [LockWaiterRow] = []
    var lockNumber: Int64 = 0
    /// The guarded data of each lock.
    var guardedWrites: [Int: GuardedWrite] = [:]
    /// How long after parking a job is published again.
    var recheckAfter = FleetStore.recheckAfter.milliseconds
    var mutants: Set<Mutant> = []

    init(keys: Int, mutants: Set<Mutant> = []) {
        jobs = Array(repeating: nil, count: keys)
        scheduledJobs = Array(repeating: nil, count: keys)
        dependencies = Array(repeating: nil, count: keys)
        backlog = Array(repeating: nil, count: keys)
        waiters = Array(repeating: [], count: keys)
        self.mutants = mutants
    }
}

/// The parts of a job that are compared if another has the same key.
struct JobContent: Sendable, Hashable {
    var type = 0
    var payload = 0
}

struct JobRow: Sendable, Equatable {
    var content: JobContent
    var state: JobState
    var attempt = 0
    var attemptsMax: Int
    var token: Int64 = 0
    var owner: WorkerEpoch?
    var replyTo: Int?
    var notBefore: Int64?
    /// When a delayed job was due.
    var dueAt: Int64?
    var isRepeatable = true
    var crashes = 0
    /// The epochs that lost this job.
    var losses: [WorkerEpoch] = []
    var isAlone = false
    /// The time of its last claim.
    var claimedAt: Int64?
    /// Its age counts from this claim.
    var agedFrom: Int64?
    /// Whether its payload is normalised. A job from SQL is normalised when it is published.
    var isSealed = true
    var group: ModelGroup?
    var endedAt: Int64?
    /// The number of stored errors.
    var errors = 0

    static let errorsMax = 50

    var hasEnd: Bool { endedAt != nil }
    var isClaimed: Bool { claimedAt != nil }

    /// A first attempt that is given back does not start the age.
    mutating func giveBackAge() { if agedFrom == claimedAt { agedFrom = nil } }

    mutating func noteError() { errors = min(errors + 1, Self.errorsMax) }
}

struct WorkerRow: Sendable, Equatable {
    var epoch = 1
    var isGone = false
    var leaseUntil: Int64
    /// The length of the lease and the time, both of the last renewal.
    var lease: Int64
    var renewedAt: Int64
    var isRemote = false
    /// Whether it has ended its last epoch itself.
    var hasLeft = false

    /// The time of the last renewal.
    var time: PostgresTimestamp { PostgresTimestamp(microsecondsSinceUnixEpoch: renewedAt * 1_000) }
}

enum ScheduledJobReason: String, Sendable {
    case scheduled, retry, recheck, answer
}

struct ScheduledJobRow: Sendable, Equatable {
    var dueAt: Int64
    var reason: ScheduledJobReason
    /// The epoch that owns the job of a parked delivery.
    var owner: WorkerEpoch?
}

// MARK: Workers and their leases

extension LedgerModel {
    func worker(_ id: Int64) -> WorkerRow? {
        workers.indices.contains(Int(id) - 1) ? workers[Int(id) - 1] : nil
    }

    /// Whether an epoch still owns its jobs.
    func isLive(_ owner: WorkerEpoch) -> Bool {
        guard let row = worker(owner.worker) else { return false }
        return row.epoch == owner.epoch && !row.isGone
    }

    /// `SQL.registerWorker`
    mutating func register(lease: Int64, isRemote: Bool = false) -> WorkerEpoch {
        workers.append(WorkerRow(leaseUntil: now + lease, lease: lease, renewedAt: now, isRemote: isRemote))
        return WorkerEpoch(worker: Int64(workers.count), epoch: 1)
    }

    /// `SQL.renewWorker`
    mutating func renew(_ owner: WorkerEpoch, lease: Int64) -> Bool {
        guard mayRenew(owner) else { return false }
        renew(owner.worker, lease)
        return true
    }

    private func mayRenew(_ owner: WorkerEpoch) -> Bool {
        isLive(owner) || mutants.contains(.renewAfterEnd) && worker(owner.worker) != nil
    }

    private mutating func renew(_ worker: Int64, _ lease: Int64) {
        workers[Int(worker) - 1].leaseUntil = now + lease
        workers[Int(worker) - 1].lease = lease
        workers[Int(worker) - 1].renewedAt = now
    }

    /// `SQL.beginEpoch`
    mutating func beginEpoch(worker id: Int64, lease: Int64) -> WorkerEpoch {
        workers[Int(id) - 1].isGone = false
        workers[Int(id) - 1].hasLeft = false
        renew(id, lease)
        if !mutants.contains(.epochNotRaised) { raiseEpoch(of: id) }
        return WorkerEpoch(worker: id, epoch: workers[Int(id) - 1].epoch)
    }

    /// `SQL.releaseWorker`
    mutating func release(_ owner: WorkerEpoch) {
        guard let row = worker(owner.worker), row.epoch == owner.epoch, !row.isGone else { return }
        workers[Int(owner.worker) - 1].isGone = true
        workers[Int(owner.worker) - 1].leaseUntil = now
        workers[Int(owner.worker) - 1].hasLeft = true
        raiseEpoch(of: owner.worker)
    }

    /// The end of an epoch releases its locks, as the trigger `worker_locks` does.
    private mutating func raiseEpoch(of id: Int64) {
        workers[Int(id) - 1].epoch += 1
        sweepLocks()
    }

    /// `SQL.workerLiveness`
    func workerLiveness() -> [WorkerLiveness] {
        workers.enumerated().filter { !$1.isGone }.map { index, row in
            let worker = Int64(index + 1)
            return WorkerLiveness(
                owner: WorkerEpoch(worker: worker, epoch: row.epoch), name: "", renewedAt: row.time,
                isHeld: row.isRemote || livenessLocks[worker] != nil || isLockLost(row),
                lease: .milliseconds(row.lease))
        }
    }

    /// The worker's lock was lost when the server restarted, and the worker has not renewed its lease since.
    func isLockLost(_ row: WorkerRow) -> Bool {
        row.renewedAt <= startedAt && startedAt <= now && !mutants.contains(.restartEndsEpochs)
    }

    /// `SQL.endEpoch`
    mutating func endEpoch(of owner: WorkerEpoch, since renewal: PostgresTimestamp?, term: Int64) -> Bool {
        guard let row = worker(owner.worker), isLive(owner), leads(term),
            row.time == renewal || !row.isRemote && livenessLocks[owner.worker] == nil
        else { return false }
        workers[Int(owner.worker) - 1].isGone = true
        raiseEpoch(of: owner.worker)
        return true
    }

    /// `SQL.orphaned`
    mutating func releaseOrphans(term: Int64) -> Int {
        guard leads(term), !mutants.contains(.orphansForgotten) else { return 0 }
        var count = 0
        for key in scheduledJobs.indices {
            guard let row = scheduledJobs[key], let owner = row.owner, row.reason == .recheck, row.dueAt > now,
                !isLive(owner)
            else { continue }
            scheduledJobs[key]?.dueAt = now
            count += 1
        }
        return count
    }

    // MARK: Leadership

    /// `SQL.beginTerm`
    mutating func beginTerm() -> Int64 {
        if !mutants.contains(.termNotRaised) || term == 0 { term += 1 }
        termRenewedAt = now
        return term
    }

    /// `SQL.renewTerm`
    mutating func renewTerm(_ term: Int64) -> Bool {
        guard leads(term) else { return false }
        termRenewedAt = now
        return true
    }

    /// Whether a write with this term takes effect.
    func leads(_ term: Int64) -> Bool { term > 0 && (term == self.term || mutants.contains(.termNotChecked)) }
}
