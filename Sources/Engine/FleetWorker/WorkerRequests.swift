import FleetBroker
import FleetModel
import FleetStore
import Logging
import PostgresClient

/// Performs the core's requests to the ledger, and tells it about the errors of the database.
extension Worker {
    func answer(to request: WorkerCore.Request) async -> WorkerCore.Event {
        do {
            let answer = try await ask(request)
            databaseErrors.withLock { $0.succeed(isClaim: request.isClaim) }
            return .answered(answer)
        } catch {
            if DatabaseFault.isData(error) { return .unanswered(request, .invalidData("\(error)")) }
            let isLock = DatabaseFault.isLock(error)
            // A trigger can fail for some jobs of a batch. Those must then wait like locked ones, so that the others go on.
            let refusal = request.jobs == nil ? nil : DatabaseFault.refusal(error)
            if isLock { databaseErrors.withLock { $0.lockedAt = .now } }
            if databaseErrors.withLock({ $0.fail("\(error)", isClaim: request.isClaim, at: .now) }) {
                let what =
                    switch error {
                    case _ where isLock: "another transaction keeps a job's row or a table locked"
                    case _ where DatabaseFault.isDiskFull(error): "the database's disk is full"
                    case _ where refusal != nil: "the database refuses some jobs"
                    case is NotReady: "this worker gets no new lease"
                    default: "the database does not answer"
                    }
                logger.warning("\(what): \((error as? PostgresError)?.message ?? "\(error)")")
            }
            guard isLock || refusal != nil else { return .unanswered(request, .noAnswer) }
            if let job = request.onlyJob { noteHeldUp(job, refusal: refusal) }
            return .unanswered(request, .locked)
        }
    }

    /// Notes that the database has turned a job away. If that goes on, an alarm names the job.
    ///
    /// - Parameter refusal: the database's message; nil if another transaction has locked the job.
    package func noteHeldUp(_ job: JobIdentity, refusal: String?) {
        heldUpJobs.withLock { $0.note(job, error: refusal, at: .now) }
    }

    /// An application can keep a job's row locked for hours. That job is tried again and again, together with other jobs, and
    /// they must not wait for it each time.
    var batchStore: FleetStore {
        var store = store
        store.isImpatient =
            databaseErrors.withLock(\.lockedAt).map { .now - $0 < LockedPauses.longest + .seconds(5) } ?? false
        return store
    }

    private func ask(_ request: WorkerCore.Request) async throws -> WorkerCore.Response {
        switch request {
        case .claim(let batch, let owner): return try await claim(batch, by: owner)
        case .classify(let batch, let owner): return try await classify(batch, by: owner)
        case .handOver(let batch, let owner): return .handedOver(batch, try await handOver(batch, by: owner))
        case .store(let batch, let owner): return try await storeInBacklog(batch, by: owner)
        case .backlog(let request): return try await settleAndPick(request)
        case .runAlone(let suspect):
            return .alone(
                suspect, try await store.runAlone(suspect.arrival.identity, token: suspect.ownership.token))
        case .waiters(let finished):
            do {
                let waiters = try await store.waiters(of: finished.map(\.result.identity))
                return .finished(Publication.answers(to: finished, waiters))
            } catch  where DatabaseFault.isData(error) {
                // Their rows stay in gaia.waiter. The publishers of these deliveries get their replies anyway.
                logger.error(
                    "the waiters for \(finished.count) finished jobs cannot be read, and get no reply now: \(error)")
                return .finished(Publication.answers(to: finished, []))
            }
        case .refuse(let refusal): return try await parkOrRefuse(refusal)
        case .complete(let settledRuns): return .completed(try await complete(settledRuns))
        case .renew(let owner, let asked):
            let (load, isDraining) = (load, state.withLock { $0.core?.isDraining ?? false })
            let isHeld = try await store.renew(owner, lease: configuration.lease, load: load, draining: isDraining)
            return .renewed(isHeld, owner, asked: asked)
        case .beginEpoch(let last, let asked):
            // A migration ignores a worker without a lease. The checks throw if one has made the schema too new, also meanwhile.
            _ = try await store.schemaStatus(configuration.schemas)
            try await store.restoreWorker(registration, as: last)
            try await store.noteLivenessLock(of: last.worker)
            let owner = try await store.beginEpoch(worker: last.worker, lease: configuration.lease)
            _ = try await store.schemaStatus(configuration.schemas)
            logger.notice("new lease: \(owner) claims jobs again")
            return .epochBegan(owner, asked: asked)
        case .disown(let identities, let owner):
            try await store.disown(identities, by: owner)
            return .disowned
        case .publishResults(let identities):
            try await store.publishResults(of: identities)
            return .resultsScheduled
        case .release(let owner):
            // Live clients get no gap for a worker that leaves in order.
            try await noteLostEvents()
            try await store.release(owner)
            return .released
        }
    }
}

/// Limits log lines about database errors to one in ten seconds, so that a long outage does not fill the log.
struct DatabaseErrors: Sendable {
    private var lastLogged: ContinuousClock.Instant?
    /// Why the last claim failed; nil if it succeeded.
    private(set) var claimError: String?
    /// When a statement last gave up waiting for a lock.
    var lockedAt: ContinuousClock.Instant?

    mutating func succeed(isClaim: Bool) { if isClaim { claimError = nil } }

    mutating func fail(_ error: String, isClaim: Bool, at now: ContinuousClock.Instant) -> Bool {
        if isClaim { claimError = error }
        if let lastLogged, now - lastLogged < .seconds(10) { return false }
        lastLogged = now
        return true
    }
}

extension WorkerCore.Request {
    /// The jobs of a batch that the core splits until it has found those that cause an error. Nil for other requests.
    fileprivate var jobs: [JobIdentity]? {
        switch self {
        case .claim(let batch, _), .classify(let batch, _), .store(let batch, _): batch.map(\.identity)
        case .complete(let batch): batch.map(\.run.identity)
        default: nil
        }
    }

    fileprivate var onlyJob: JobIdentity? { jobs.flatMap { $0.count == 1 ? $0[0] : nil } }

    fileprivate var isClaim: Bool {
        switch self {
        case .claim, .classify, .store, .backlog: true
        default: false
        }
    }
}
