import FleetModel
import FleetStore

/// Rules that must hold, whatever fails.
enum Invariant: String, Sendable {
    case timePasses = "no process is in an endless loop"
    case finishes = "every acknowledged job reaches a final state once the faults are over"
    case endsOnce = "a final state never changes, except for a job that was discarded before any worker had claimed it"
    case endsHaveTheirTime = "a job in a final state has a time of completion"
    case oneOwner = "no job is taken from an owner whose epoch has not ended"
    case ownedTwiceInOneWorker = "a worker does not claim a job that it already runs"
    case attemptKeepsItsToken = "a worker does not claim a job again after it has started the attempt"
    case epochIsKept = "a worker does not end an epoch that it uses"
    case tokensRise = "each claim of a job has a higher token than all before it"
    case staleTokenIsVoid = "an outcome is only stored with the current token"
    case claimsWhatIsDue = "a job is not claimed before it is due"
    case cancellationIsAnswered = "when a waiting job is cancelled, its result is due at once"
    case cancelledIsNotRun = "a cancelled job is not claimed"
    case conflictNeverRuns = "a job that conflicts with the first one of its key never runs"
    case conflictIsDeadLettered = "each confirmed conflict is dead-lettered"
    case attemptsAreCharged = "only failures use an attempt"
    case attemptsHaveAnEnd = "a job has no more attempts than allowed"
    case unrepeatableIsNotRepeated = "an unrepeatable job does not run again after its worker was lost"
    case onlyDeathsCount = "only workers that really died count as crashes of a job"
    case killersAreStopped = "a job that killed its worker while it ran alone does not run again"
    case suspectsRunAlone = "after two lost workers a job runs alone"
    case effectsAreExplained = "a job repeats its effect only after an attempt was lost or postponed"
    case oneDownstreamKey = "all attempts of a job use the same downstream key"
    case successHasEffect = "a job that succeeded has had its effect"
    case resultsAreTrue = "a published result matches the ledger"
    case oneResultId = "all results of a job have the same id"
    case resultsArePublished = "the result of each finished job is published"
    case repliesArePublished = "each confirmed repeat with a reply queue gets a reply"
    case deadStaysDead = "an ended epoch never becomes valid again"
    case livenessIsHeld = "each running worker holds its liveness lock after the faults are over"
    case leaseBindsHandlers = "no job runs after its worker's lease has ended"
    case idleDeliveriesAreReturned = "a worker without a database returns the messages that it does not run"
    case drainsInTime = "a worker that must stop ends in time, even if servers are unreachable"
    case everyoneMayRenew = "after the database was down, each worker has time to renew its lease"
    case restartIsNoDeath = "a restart of the database server ends no lease early"
    case graceIsGiven = "a worker with a valid lease gets the whole grace period"
    case rescueInTime = "the epoch of a dead worker ends in time"
    case orphansAreDue = "jobs that are parked for an ended epoch become due"
    case termsRise = "each leader has a higher term than all leaders before it"
    case leaderIsCurrent = "the holder of the leader's lock has the current term"
    case deposedIsVoid = "writes of a deposed leader have no effect"
    case lockTokensRise = "each holder of a lock has a higher token than all before it"
    case oneLockHolder = "no lock is taken from a live holder"
    case staleLockIsVoid = "a write with an old lock token is refused"
    case groupsKeepOrder = "a job of a group starts only when all earlier ones have ended, and none of them blocks it"
    case groupTokensRise = "a job of a group has a higher token than all earlier ones"
    case upstreamComesFirst = "a job starts only when its upstream job has ended as it asks"
    case backlogEmpties = "only jobs that need an operator stay in the backlog"
    case nothingDeadLetters = "no job is redelivered so often that the broker dead-letters it"
}

struct Violation: Sendable, CustomStringConvertible {
    let invariant: Invariant
    let time: Int64
    let key: Int?
    let detail: String

    var description: String {
        "\(time) ms\(key.map { ", job \($0)" } ?? ""): \(invariant.rawValue), but \(detail)"
    }
}

/// Checks the rules. It observes every commit, run and published message, and keeps its own record of them. It does not use the
/// code of the ledger model, because a bug there would then stay hidden.
struct InvariantChecker {
    /// The purpose of a call to the database, as far as the rules depend on it.
    enum Verb {
        case claim(WorkerEpoch)
        case complete([ModelCompletion])
        case renew
        case cancel(Int)
        case refuse
        case beginTerm
        case staged(term: Int64)
        case releaseOrphans(term: Int64)
        case lookForMissing(LivenessCheck)
        case endEpoch(WorkerEpoch, term: Int64, after: LivenessCheck)
        case guardedWrite
        case disown
        case release(WorkerEpoch)
        case sweep
        case leaveLock(Int, WorkerEpoch)
        case other
    }

    /// One check of a leader for workers without a liveness lock.
    struct LivenessCheck: Equatable {
        let name: String
        let number: Int
    }

    struct Run {
        let key: Int
        let token: Int64
        let attempt: Int
        let attemptsMax: Int
        let content: JobContent
        let worker: String
        /// The number of workers that were lost before its claim.
        let crashes: Int
        let isAlone: Bool
        /// The other jobs that run in that worker.
        let company: [Int]
    }

    /// The record of one job.
    struct Account {
        var firstContent: JobContent?
        var highestToken: Int64 = 0
        var isClaimed = false
        /// The epoch that claimed the job, by token.
        var owners: [Int64: WorkerEpoch] = [:]
        var spentAttempts = 0
        var lostTokens: Set<Int64> = []
        /// Claims that the same epoch repeated, and attempts that were followed by another on purpose.
        var passedTokens: Set<Int64> = []
        var runs: [Run] = []
        var effects: [Int64] = []
        var downstreamKeys: Set<Int64> = []
        var resultIDs: Set<String> = []
        var replied: Set<Int> = []
        var deadLetter: Set<Int> = []
        var acknowledged: [(content: JobContent, replyTo: Int?, origin: Int)] = []
    }

    var now: Int64 = 0
    private(set) var violation: Violation?
    var accounts: [Account]
    var highestTerm: Int64 = 0
    var highestLockToken: [Int: Int64] = [:]
    /// Since when each leader has missed a worker, in all checks of its term.
    var missingSince: [String: [WorkerEpoch: Int64]] = [:]
    var lastLook: [String: LivenessCheck] = [:]
    /// The last time during which the database hung.
    var databaseStop: ClosedRange<Int64>?
    /// When the lease of each epoch ends.
    var leaseEnds: [WorkerEpoch: Int64] = [:]
    /// The last valid epoch of each worker.
    var lastEpochs: [Int64: Int] = [:]
    /// Since when the liveness lock of each worker has been free.
    var unheldSince: [Int64: Int64] = [:]

    /// The epochs that their workers have ended in order.
    var leftEpochs: Set<WorkerEpoch> = []
    /// The keys of the jobs, in order of arrival at the ledger.
    var arrivals: [Int] = []

    let plans: [JobPlan]

    init(_ jobs: [JobPlan]) {
        accounts = jobs.map { _ in Account() }
        plans = jobs
    }

    /// Records the first violation.
    mutating func violate(_ invariant: Invariant, _ key: Int?, _ detail: String) {
        if violation == nil { violation = Violation(invariant: invariant, time: now, key: key, detail: detail) }
    }

    // MARK: Handlers

    /// - Returns: the number of earlier runs of this job.
    mutating func begun(_ run: Run) -> Int {
        let account = accounts[run.key]
        let what = "\(run.worker) starts it with token \(run.token)"
        lookAtLease(run.key, token: run.token)
        if run.content != account.firstContent { violate(.conflictNeverRuns, run.key, what) }
        if run.attempt > run.attemptsMax {
            violate(.attemptsHaveAnEnd, run.key, "\(what), attempt \(run.attempt) of \(run.attemptsMax)")
        }
        let lost = account.runs.filter { account.lostTokens.contains($0.token) && $0.token < run.token }
        if !plans[run.key].isRepeatable, !lost.isEmpty { violate(.unrepeatableIsNotRepeated, run.key, what) }
        if lost.contains(where: { $0.isAlone && !hasSurvived(account.owners[$0.token]) }) {
            violate(.killersAreStopped, run.key, what)
        }
        if run.crashes >= Ownership.crashesBeforeAlone, !run.company.isEmpty {
            violate(.suspectsRunAlone, run.key, "\(what) together with \(run.company)")
        }
        accounts[run.key].runs.append(run)
        return account.runs.count
    }

    /// Whether the worker continued after it had lost this epoch, or has ended it in order.
    func hasSurvived(_ owner: WorkerEpoch?) -> Bool {
        owner.map { lastEpochs[$0.worker] ?? 0 > $0.epoch || leftEpochs.contains($0) } ?? false
    }

    mutating func effect(_ key: Int, token: Int64, downstreamKey: Int64) {
        if accounts[key].effects.contains(token) {
            violate(.effectsAreExplained, key, "the attempt with token \(token) had its effect twice")
        }
        accounts[key].effects.append(token)
        accounts[key].downstreamKeys.insert(downstreamKey)
        if accounts[key].downstreamKeys.count > 1 { violate(.oneDownstreamKey, key, "there are several keys") }
    }

    /// A job starts or has an effect now. Checks the lease of its worker.
    mutating func lookAtLease(_ key: Int, token: Int64) {
        guard let owner = accounts[key].owners[token] else { return }
        let end = leaseEnds[owner] ?? 0
        if now > end { violate(.leaseBindsHandlers, key, "the lease of \(owner) ended at \(end)") }
    }

    // MARK: What is published

    mutating func result(_ key: Int, _ state: JobState, id: String, _ ledger: LedgerModel) {
        isTrue(key, state, ledger)
        accounts[key].resultIDs.insert(id)
        // Before its first claim a job can be discarded, enqueued again, and then end differently.
        if accounts[key].resultIDs.count > 1, accounts[key].isClaimed {
            violate(.oneResultId, key, "there are \(accounts[key].resultIDs.sorted())")
        }
    }

    mutating func reply(_ key: Int, _ state: JobState, to origin: Int, _ ledger: LedgerModel) {
        isTrue(key, state, ledger)
        accounts[key].replied.insert(origin)
    }

    private mutating func isTrue(_ key: Int, _ state: JobState, _ ledger: LedgerModel) {
        let standing = ledger.jobs[key]?.state
        // A job that was discarded before any worker had claimed it may have been enqueued again.
        if state == .discarded, !accounts[key].isClaimed { return }
        if standing != state {
            violate(
                .resultsAreTrue, key, "\(state) is published and the ledger has \(standing.map { "\($0)" } ?? "none")")
        }
    }

    mutating func deadLetter(_ delivery: JobDelivery) {
        if let origin = delivery.origin { accounts[delivery.key].deadLetter.insert(origin) }
    }

    mutating func exceedsDeliveryLimit(_ delivery: JobDelivery) {
        violate(.nothingDeadLetters, delivery.key, "it was returned \(delivery.returns) times")
    }

    mutating func acknowledged(_ key: Int, _ content: JobContent, replyTo: Int?, origin: Int) {
        accounts[key].acknowledged.append((content, replyTo, origin))
    }
}
