import FleetBroker
import FleetModel
import FleetStore

/// The requests of a worker to the ledger, and their responses. `WorkerRequests.swift` performs them.
extension WorkerCore {
    /// Why a request failed.
    package enum RequestFailure: Sendable {
        /// The database did not answer. The request may have taken effect or not.
        case noAnswer
        /// Another transaction keeps a row locked, or a trigger fails for some jobs. Nothing has changed.
        case locked
        /// The ledger can never store this data, for example because a text has a NUL. Nothing has changed.
        case invalidData(String)

        var invalidData: String? { if case .invalidData(let reason) = self { reason } else { nil } }
    }

    /// Each request gets one response, by ``Event/answered(_:)`` or ``Event/unanswered(_:_:)``.
    package enum Request: Sendable {
        case claim([Arrival], WorkerEpoch)
        /// Find out what to do with repeats of jobs that already run in this worker.
        case classify([Arrival], WorkerEpoch)
        /// Let the ledger take the place of the messages of these claimed jobs.
        case handOver([Arrival], WorkerEpoch)
        /// Put these messages into the backlog, in this order. Several can have the same key.
        case store([Arrival], WorkerEpoch)
        case backlog(BacklogRequest)
        /// Record that this job is about to run alone.
        case runAlone(CrashSuspect)
        /// Read who waits for the results of jobs that have already finished.
        case waiters([FinishedDelivery])
        /// No handler here can run this message. Park it for another release, or discard its job if the ledger has it.
        case refuse(RejectedDelivery)
        case complete([SettledRun])
        case renew(WorkerEpoch, asked: Instant)
        case beginEpoch(after: WorkerEpoch, asked: Instant)
        /// Release jobs whose claim may have been committed although no answer came.
        case disown([JobIdentity], WorkerEpoch)
        /// Have the leader publish the results of those jobs that have finished.
        case publishResults([JobIdentity])
        case release(WorkerEpoch)
    }

    package enum Response: Sendable {
        /// The response to `claim`, and with `isRepeat` to `classify`.
        case claims([Arrival], [ClaimAnswer], WorkerEpoch, isRepeat: Bool)
        case handedOver([Arrival], [ClaimAnswer])
        case stored([Arrival], [ClaimAnswer], WorkerEpoch)
        /// The jobs that were picked, those that their handlers cannot parse, and how long until a pick can find more.
        case picked(BacklogRequest, [Arrival], refused: [RejectedDelivery], wait: Duration?)
        /// Whether this worker still owns the job.
        case alone(CrashSuspect, Bool)
        /// The stored results to publish.
        case finished([Publication])
        case refused(Publication)
        /// The response to `refuse` if a worker of another release may be able to run the job.
        case forOtherRelease(Arrival)
        case completed([CompletionResult])
        /// Whether the worker still has its lease.
        case renewed(Bool, WorkerEpoch, asked: Instant)
        case epochBegan(WorkerEpoch, asked: Instant)
        case disowned
        case resultsScheduled
        case released
    }
}

/// What to do after each response, and after each failure.
extension WorkerCore {
    mutating func handleResponse(_ answer: Response) {
        switch answer {
        case .claims(let batch, let answers, let owner, let isRepeat):
            if isRepeat { claiming.repeats.done(at: now) } else { claiming.claims.done(at: now) }
            (claiming.lastAnswerAt, claiming.locked) = (now, nil)
            claimed(batch, answers, owner)
        case .handedOver(let arrivals, let answers): handedOver(arrivals, answers)
        case .stored(let batch, let answers, let owner):
            claiming.stores.done(at: now)
            claiming.locked = nil
            claimed(batch, answers, owner, haveSlots: false)
            for subsystem in Set(batch.map(\.identity.subsystem)) { expectJobs(of: subsystem) }
        case .picked(let request, let arrivals, let refused, let wait): picked(request, arrivals, refused, wait: wait)
        case .alone(let suspect, let isOurs):
            claiming.suspects.done(at: now)
            startAlone(suspect, isOurs)
        case .finished(let publications):
            claiming.finished.done(at: now)
            publishing.add(publications)
        case .refused(let publication):
            refusals.done(at: now)
            if publication.isParked, let subsystem = publication.taken?.identity.subsystem {
                picking[subsystem]?.parkedUntil = now + Picking.parkingPauseMax
            }
            publishing.add([publication])
        case .forOtherRelease(let arrival):
            refusals.done(at: now)
            arrive([arrival])
        case .completed(let batch):
            settledRuns.done(at: now)
            completed(batch)
        case .renewed(let isHeld, let epoch, let asked):
            if lease.renewed(isHeld, epoch, asked: asked) { lost(.ended) }
        case .epochBegan(let epoch, let asked): lease.epochBegan(epoch, asked: asked)
        case .disowned: claiming.unconfirmed.done(at: now)
        case .resultsScheduled: claiming.unpublished.done(at: now)
        case .released: end(.drained)
        }
    }

    mutating func handleFailure(of request: Request, _ failure: RequestFailure) {
        switch request {
        case .claim(let batch, _): claimFailed(batch, failure, \.claims)
        case .classify(let batch, _): claimFailed(batch, failure, \.repeats)
        case .handOver: handOverFailed()
        case .store(let batch, _): claimFailed(batch, failure, \.stores)
        case .backlog(let request): backlogFailed(request)
        case .runAlone(let suspect):
            if failure.invalidData == nil, suspect.owner == lease.owner {
                return claiming.suspects.failed([suspect], at: now, using: &random)
            }
            // Do not retry: until this job has run, the worker claims no others.
            claiming.suspects.done(at: now)
            startAlone(suspect, false)
        case .waiters(let batch):
            claiming.finished.failed(batch, at: now, using: &random)
            if !canClaim { returnUnclaimed() }
        case .refuse(let refusal):
            if case .locked = failure {
                let time = nextTry(ofLocked: DeadLetter(refusal.delivery).identity)
                return refusals.postpone(refusal, until: time, at: now)
            }
            refusals.failed([refusal], at: now, using: &random)
            if !canClaim { returnUnclaimed() }
        case .complete(let batch):
            if case .noAnswer = failure {
                settledRuns.failed(batch, at: now, using: &random)
                // The database may come back from a backup, or only after this worker has stopped.
                if isDraining || database.isUnreachable { returnMessages(of: settledRuns.items.map(\.run)) }
                return
            }
            // One outcome that the ledger does not accept must not block the others of its batch.
            if batch.count > 1 { return settledRuns.halve(batch) }
            guard let reason = failure.invalidData else {
                let time = nextTry(ofLocked: batch[0].run.identity)
                return settledRuns.postpone(batch[0], until: time, at: now)
            }
            settledRuns.done(at: now)
            unstorable(batch[0], reason)
        case .renew(_, let asked), .beginEpoch(_, let asked):
            lease.unanswered(asked: asked, at: now, using: &random)
        case .disown(let batch, _):
            if case .noAnswer = failure { return claiming.unconfirmed.failed(batch, at: now, using: &random) }
            if batch.count > 1 { return claiming.unconfirmed.halve(batch) }
            // This job is released when the epoch ends. The others must not wait for that.
            claiming.unconfirmed.done(at: now)
        case .publishResults(let batch):
            if case .noAnswer = failure { return claiming.unpublished.failed(batch, at: now, using: &random) }
            if batch.count > 1 { return claiming.unpublished.halve(batch) }
            // The ledger has no job with a key that it cannot store. A worker that stops does not wait for a lock, and leaves the
            // result to the worker that gets the message.
            guard failure.invalidData == nil, !isDraining else { return claiming.unpublished.done(at: now) }
            let time = nextTry(ofLocked: batch[0])
            claiming.unpublished.postpone(batch[0], until: time, at: now)
        case .release: end(.timedOut)
        }
    }

    /// When to try a job again whose row is locked. A worker that stops has no time for long pauses.
    mutating func nextTry(ofLocked job: JobIdentity?) -> Instant {
        guard let job, !isDraining else { return now + LockedPauses.shortest }
        let pause = lockedPauses.pause(for: job, at: now)
        return now + pause
    }
}
