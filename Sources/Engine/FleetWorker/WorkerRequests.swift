import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging
import PostgresClient

/// Performs the core's requests to the ledger, and counts and logs the results.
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
    private var batchStore: FleetStore {
        var store = store
        store.isImpatient =
            databaseErrors.withLock(\.lockedAt).map { .now - $0 < LockedPauses.longest + .seconds(5) } ?? false
        return store
    }

    private func ask(_ request: WorkerCore.Request) async throws -> WorkerCore.Response {
        switch request {
        case .claim(let batch, let owner):
            jobMetrics.claimed.record(batch.count)
            configuration.fault?.reach(.claiming, batch.map(\.job.key))
            let answers = try await batchStore.claim(batch.map(\.claim), by: owner)
            note(answers, batch)
            return .claims(batch, answers, owner, isRepeat: false)
        case .classify(let batch, let owner):
            let answers = try await batchStore.classify(batch.map(\.claim), by: owner)
            note(answers, batch)
            return .claims(batch, answers, owner, isRepeat: true)
        case .handOver(let batch, let owner):
            return .handedOver(batch, try await handOver(batch, by: owner))
        case .store(let batch, let owner):
            // A worker without the handler does not know how many attempts a type has. With 0, the first claim decides.
            let requests = batch.map {
                configuration.mode == .intake || $0.isForOtherWorker
                    ? ClaimRequest(
                        job: $0.job, payload: $0.payload, attemptsMax: $0.job.attemptsMax ?? 0,
                        publishedAt: $0.publishedAt, delay: $0.delay) : $0.claim
            }
            let answers = try await configuration.capabilities.backlog(batchStore).store(requests, by: owner)
            for (arrival, answer) in zip(batch, answers) {
                // Here every new job counts as parked, so that answer is no repeat.
                if case .parked = answer { continue }
                note([answer], [arrival])
            }
            return .stored(batch, answers, owner)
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

    private func settleAndPick(_ request: BacklogRequest) async throws -> WorkerCore.Response {
        try await backlog.settle(request.returned, isPublished: false, pause: nil)
        guard var pick = request.pick else {
            try await backlog.settle(request.acknowledged, isPublished: true, pause: nil)
            return .picked(request, [], refused: [], wait: nil)
        }
        pick.lacks = roots?.lacking.sorted() ?? []
        let (jobs, wait) = try await backlog.pick(pick, settling: request.acknowledged, isRepeat: request.isRepeat)
        var (arrivals, refused): ([Arrival], [RejectedDelivery]) = ([], [])
        var left: [(delivery: BacklogDelivery, roots: Set<String>)] = []
        for (taken, parsed) in zip(jobs, try await parse(jobs)) {
            do throws(Rejection) {
                let arrival = try parsed.get()
                if let needed = roots?.rootsIfLacking(for: arrival) {
                    left.append((taken.delivery, needed))
                } else {
                    arrivals.append(arrival)
                }
            } catch {
                refused.append(RejectedDelivery(taken, error))
            }
        }
        // If this fails, the pick is repeated, and gets the jobs that are still taken.
        try await backlog.leave(left)
        counters.count(.parked, left.count)
        return .picked(request, arrivals, refused: refused, wait: left.isEmpty ? wait : .zero)
    }

    // MARK: Claims

    private func handOver(_ batch: [Arrival], by owner: WorkerEpoch) async throws -> [ClaimAnswer] {
        do {
            return try await batchStore.classify(batch.map(\.claim), by: owner)
        } catch  where batch.count > 1 && DatabaseFault.isLock(error) {
            // An application keeps the row of one job locked. The messages of the others must not wait for it.
            databaseErrors.withLock { $0.lockedAt = .now }
            var answers: [ClaimAnswer] = []
            for arrival in batch {
                do {
                    answers += try await batchStore.classify([arrival.claim], by: owner)
                } catch  where DatabaseFault.isLock(error) { answers.append(.again) }
            }
            return answers
        }
    }

    private func note(_ answers: [ClaimAnswer], _ batch: [Arrival]) {
        for (arrival, answer) in zip(batch, answers) {
            switch answer {
            case .finished:
                counters.count(.repeated)
                tracing?.notRun(arrival, "repeat")
            case .parked:
                counters.count(.parked)
                tracing?.notRun(arrival, "parked")
            case .conflict: counters.count(.conflict)
            case .ended(let result):
                counters.count(.discarded)
                tracing?.notRun(arrival, result.state.rawValue)
                arrival.metrics.ended(JobMetrics.Outcome(rawValue: result.state.rawValue) ?? .discarded)
                logger.notice(
                    "\(result.state.rawValue): \(arrival.identity), without being run; gaia job show says why",
                    metadata: .job(arrival.identity, traceparent: arrival.job.traceparent))
            case .claimed, .again, .fenced, .unreadable, .needsFairMode, .expiresInDelay, .unknownType: break
            }
        }
    }

    // MARK: Messages that cannot be run

    /// Most of them are moved to `gaia.dead`, because the ledger does not have their jobs. But delayed jobs, jobs from SQL and
    /// jobs of schedules are in the ledger before any worker gets them. Such a job is discarded there, and all its waiters
    /// get the result. Otherwise it would stay queued forever.
    func refuse(_ refusal: RejectedDelivery) async throws -> Publication {
        if let ended = try await end(refusal) { return ended }
        var (delivery, rejection) = (refusal.delivery, refusal.rejection)
        let isDropped = try await rejection.screen(&delivery, by: store.screen)
        if rejection.reason != .conflict, let job = DeadLetter(delivery).deadJob(rejection) {
            if isDropped {
                try await store.noteDeadLetters(.dropped, of: [job.identity])
            } else {
                try await store.noteDeadLetters(.added, letters: [job])
            }
        }
        counters.count(.rejected)
        let name = delivery.properties.messageID ?? "without message_id"
        logger.notice(
            "\(isDropped ? "dropped" : "dead-lettered") (\(rejection.reason.rawValue)): message \(name) from \(delivery.queue): \(rejection)"
        )
        tracing?.refused(delivery, rejection)
        var publication = Publication(
            RejectedDelivery(delivery, rejection), worker: configuration.name, frameMax: publisher.frameMax)
        if isDropped { (publication.required, publication.isFlawed) = ([], false) }
        return publication
    }

    /// - Returns: nil if the message must go to `gaia.dead`.
    func end(_ refusal: RejectedDelivery) async throws -> Publication? {
        let (delivery, rejection) = (refusal.delivery, refusal.rejection)
        guard rejection.concernsJob || refusal.tag.backlog != nil, let message = RejectedMessage(delivery, rejection)
        else { return nil }
        do {
            guard let (result, isNew) = try await store.refuse(message, worker: configuration.name) else { return nil }
            let waiters = try await store.waiters(of: [message.identity])
            var publication = Publication()
            publication.settle(refusal.tag)
            if isNew {
                counters.count(.rejected)
                logger.notice(
                    "discarded: \(message.identity) cannot be run: \(rejection)",
                    metadata: .job(message.identity, traceparent: delivery.traceparent))
                publication.bestEffort = result.events(
                    of: Job(
                        type: try JobType(validating: message.type), key: message.identity.key, payload: [],
                        correlationID: message.correlationID, subject: delivery.text(ofHeader: JobHeader.subject)))
            }
            publication.answer(
                with: result, replyTo: message.replyTo, correlationID: message.correlationID, waiters: waiters)
            return publication
        } catch  where DatabaseFault.isData(error) {
            logger.warning("the ledger cannot look up \(message.identity), so its message is dead-lettered: \(error)")
            return nil
        }
    }

    // MARK: Completions

    private func complete(_ settledRuns: [SettledRun]) async throws -> [CompletionResult] {
        jobMetrics.completed.record(settledRuns.count)
        for settled in settledRuns { trace(settled.run)?.ran(settled.settlement, at: settled.ended) }
        // Before the outcomes, so that whoever sees the end of a job can read its whole log.
        let logging = settledRuns.lazy.map(\.run).filter(\.hasNewLines)
        if !logging.isEmpty { await writeLogs(of: Array(logging), haveEnded: true) }
        var completions = settledRuns.map(\.completion)
        let canChange = completions.contains(where: \.isConditional)
        let reports: [(claim: ClaimID, progress: JobProgress)] = settledRuns.compactMap { settled in
            guard let progress = settled.run.handler.lastProgress else { return nil }
            return (ClaimID(settled.run.identity, token: settled.run.ownership.token), progress)
        }
        let answers = try await batchStore.complete(
            deciding: &completions, worker: configuration.name, then: FleetStore.notingLast(reports))
        let written =
            !canChange
            ? settledRuns
            : zip(settledRuns, completions).map { SettledRun(run: $0.run, ended: $0.ended, completion: $1) }
        configuration.fault?.reach(.completed, settledRuns.map(\.run.arrival.job.key))
        let now = ContinuousClock.now
        if let worker = written.first?.run.owner.worker {
            let finished = zip(written, answers).count { (settled: SettledRun, answer: CompletionAnswer) -> Bool in
                answer != .fenced && settled.run.reported(settled.completion).state.isFinal
            }
            rateMeter.withLock { $0.count(finished, of: worker, at: now) }
        }
        // All jobs of a batch have the same time of completion.
        var moment: (time: PostgresTimestamp, text: String)?
        return zip(written, answers).map { settled, answer in
            let run = settled.run
            guard case .settled(let finishedAt, let attempt, let waiters) = answer else {
                counters.count(.fenced)
                run.arrival.metrics.ended(.fenced)
                trace(run)?.failed("fenced")
                logger.warning(
                    "fenced: the outcome of \(run.identity) attempt \(run.ownership.attempt) was rejected, because its claim has ended",
                    metadata: metadata(run))
                return CompletionResult(run, nil, isFenced: true)
            }
            let reported = run.reported(settled.completion)
            run.arrival.metrics.ended(JobMetrics.Outcome(reported))
            history.count(
                settled.settlement, of: run.arrival.job.type, run.ownership, ran: settled.ended - run.startedAt)
            trace(run)?.completed(at: now)
            if case .handBack = settled.settlement {
                trace(run)?.settled(at: now)
                return CompletionResult(run, nil)
            }
            if let finishedAt, finishedAt != moment?.time { moment = (finishedAt, finishedAt.iso8601) }
            note(reported, run.identity, attempt: settled.attempt, isDeferred: settled.completion.deferred != nil) {
                metadata(run)
            }
            var publication = Publication(
                settled, finishedAt: finishedAt == nil ? nil : moment?.text, attempt: attempt, waiters,
                worker: configuration.name, slow: configuration.slow)
            if settled.settlement.state.isFinal, settled.ended - run.startedAt >= notedAfter {
                publication.bestEffort.append(longJobNote(run, settled.settlement.state))
            }
            // A job that goes on later, for example after a wait, has no result that would tell subscribers how far it is.
            if !settled.settlement.state.isFinal, let progress = run.handler.takeProgress() {
                let event = run.arrival.job.event(.progress, attempt: run.ownership.attempt, details: progress.document)
                publication.bestEffort.insert(event, at: 0)
            }
            publication.setTraceparent(trace(run)?.sending ?? run.arrival.job.traceparent)
            return CompletionResult(run, publication)
        }
    }

    /// Counts and logs the end of an attempt.
    ///
    /// - Parameter isDeferred: see ``CompletionAnswer/deferred``.
    func note(
        _ settlement: Settlement, _ identity: JobIdentity, attempt: Int, isDeferred: Bool,
        metadata: () -> Logger.Metadata
    ) {
        let later = isDeferred ? "; the job ends after its children and undos" : ""
        switch settlement {
        case .succeed: counters.count(.succeeded)
        case .succeedWithoutOutput:
            counters.count(.succeeded)
            jobMetrics.countUnstorableOutput(of: identity.subsystem)
            logger.warning(
                "succeeded: \(identity), but its output cannot be stored; gaia job show says why", metadata: metadata())
        case .retry(let failure, let delay, _):
            counters.count(.retried)
            guard let leftOut = retryLines.withLock({ $0.take(at: .now) }) else { return }
            if leftOut > 0 { logger.info("retrying: \(leftOut) more jobs, not logged individually") }
            let seconds = (delay.inSeconds * 10).rounded() / 10
            // Without the failure's message, which may have private data.
            logger.info(
                "retrying: \(identity) after attempt \(attempt): \(failure.code), in \(seconds) s", metadata: metadata()
            )
        case .snooze: counters.count(.retried)
        case .suspend:
            counters.count(.suspended)
            let awaited = isDeferred ? "the leader to end it" : "a sleep, a signal or a call"
            logger.debug("suspended: \(identity) waits for \(awaited)", metadata: metadata())
        case .discard(let failure):
            counters.count(.discarded)
            logger.notice(
                "discarded: \(identity) after attempt \(attempt): \(failure.code)\(later)", metadata: metadata())
        case .cancel:
            counters.count(.discarded)
            logger.notice("cancelled: \(identity) in attempt \(attempt)\(later)", metadata: metadata())
        case .markIndeterminate(let failure):
            counters.count(.discarded)
            logger.warning(
                "indeterminate: \(identity), resolve or retry it: \(failure.code)",
                metadata: metadata())
        case .handBack, .awaitLimit: break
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

extension Rejection {
    /// Whether the job itself is invalid. Otherwise only this message is, for example because of a bad header, and a correct
    /// message of the same job may wait in the queue.
    fileprivate var concernsJob: Bool {
        switch reason {
        case .conflict, .malformed, .missingKey, .unroutable, .unknownFormat: false
        case .tooLarge, .unknownType, .invalidJSON, .invalidParameters, .crashesWorkers: true
        }
    }
}
