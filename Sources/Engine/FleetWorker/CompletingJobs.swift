import FleetBroker
import FleetModel
import FleetStore
import Logging
import PostgresClient

/// Writes the outcomes of attempts, and counts and logs them.
extension Worker {
    func complete(_ settledRuns: [SettledRun]) async throws -> [CompletionResult] {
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
