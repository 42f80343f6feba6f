import FleetCoordination
import FleetModel
import FleetStore
import Logging

/// Runs one attempt of a claimed job.
///
/// ```
///  admit ──▶ makeContext ──▶ callHandler ──▶ isExcused ──▶ the handler's outcome
///    └──▶ handed back, or failed                 └──▶ handed back
/// ```
extension Worker {
    func execute(_ run: Run, on watch: ChildTaskWatch) async -> Outcome {
        configuration.fault?.reach(.running, CollectionOfOne(run.arrival.job.key))
        if let refusal = await admit(run) { return refusal }
        let (trace, enqueued) = (trace(run), workflows.forAttempt())
        defer { run.handler.enqueuedOn.withLock { $0 = enqueued.server } }
        let context = makeContext(of: run, trace, enqueued, on: watch)
        let outcome = await callHandler(of: run, context, trace, enqueued)
        return await isExcused(outcome, of: run) ? .handedBack : outcome
    }

    /// Checks that this worker has the job's roots, and that its sender has the grants.
    ///
    /// - Returns: nil if the handler can run.
    private func admit(_ run: Run) async -> Outcome? {
        if await roots?.mustLeave(run.arrival) == true { return handBackUnseen(run) }
        do {
            return try await markedNames.failure(of: run).map { Outcome(error: $0, of: run.arrival.run) }
        } catch {
            logger.warning(
                "cannot check the grants for \(run.identity), so it waits: \(error)", metadata: metadata(run))
            return handBackUnseen(run)
        }
    }

    private func makeContext(
        of run: Run, _ trace: AttemptTrace?, _ enqueued: any AttemptWorkflows, on watch: ChildTaskWatch
    ) -> JobContext {
        let (arrival, ownership) = (run.arrival, run.ownership)
        let claimant = LockClaimant(job: arrival.identity, token: ownership.token, owner: run.owner)
        return JobContext(
            type: arrival.job.type, key: arrival.job.key, attempt: ownership.attempt, token: ownership.token,
            subject: arrival.job.subject, traceparent: trace?.running ?? arrival.job.traceparent, run: ownership.run,
            headers: ownership.headers, payload: arrival.payload, revisions: ownership.revisions,
            locks: AttemptLocks(client: locks, claimant: claimant), limits: limits, workflows: enqueued,
            steps: steps(of: run, enqueued, on: watch), senderCheck: senderCheck, sender: arrival.job.producer,
            origin: { try await self.ask(about: claimant) { try await self.store.origin(of: claimant.job) } },
            confirm: { try await self.confirm(claimant) }, report: { run.handler.note($0) },
            withLog: { change in run.handler.log.withLock { change(&$0) } })
    }

    /// A success counts only if the ledger has the jobs that the handler has enqueued, so this confirms them.
    private func callHandler(
        of run: Run, _ context: JobContext, _ trace: AttemptTrace?, _ enqueued: any AttemptWorkflows
    ) async -> Outcome {
        let arrival = run.arrival
        do {
            let output = try await AttemptTrace.within(trace, context) { try await arrival.run(context) }
            if enqueued.server != nil { await confirm(enqueued, of: run) }
            return Outcome(output: output, bytesMax: configuration.outputBytesMax, isNeeded: arrival.run.needsOutput)
        } catch {
            let outcome = Outcome(error: error, of: arrival.run)
            if outcome.isSuccess, enqueued.server != nil { await confirm(enqueued, of: run) }
            return outcome
        }
    }

    /// Whether the attempt has failed while one of its roots was replaced. That is not the job's fault.
    private func isExcused(_ outcome: Outcome, of run: Run) async -> Bool {
        guard case .failed(let failure) = outcome, [.permanent, .transient].contains(failure.kind),
            run.arrival.run.isRepeatable
        else { return false }
        return await roots?.findsReplacedRoot(of: run.arrival) == true
    }

    private func handBackUnseen(_ run: Run) -> Outcome {
        run.handler.isUnseen.withLock { $0 = true }
        return .handedBack
    }

    private func confirm(_ enqueued: any AttemptWorkflows, of run: Run) async {
        do { try await enqueued.confirm() } catch {
            // The ledger checks the server again when it gets the outcome.
            logger.info("cannot confirm the jobs that \(run.identity) has enqueued: \(error)", metadata: metadata(run))
        }
    }

    private func confirm(_ claimant: LockClaimant) async throws {
        try await ask(about: claimant) {
            try await store.confirmClaim(claimant.job, token: claimant.token, by: claimant.owner) ? () : nil
        }
    }

    /// - Parameter question: returns nil if the attempt no longer owns its job.
    /// - Throws: ``ClaimLost`` then, or if the database does not answer.
    private func ask<Answer>(about claimant: LockClaimant, _ question: () async throws -> Answer?) async throws
        -> Answer
    {
        do {
            if let answer = try await question() { return answer }
        } catch {
            try Task.checkCancellation()
            throw ClaimLost("cannot check whether this attempt still owns \(claimant.job): \(error)")
        }
        throw ClaimLost(
            "this attempt (token \(claimant.token)) no longer owns \(claimant.job); another worker may run it")
    }

    private func steps(of run: Run, _ enqueued: any AttemptWorkflows, on watch: ChildTaskWatch) -> AttemptSteps {
        // A cancelled handler has a fifth of the lease to end, and may need two writes.
        let ledger = self.steps.ledger(
            of: ClaimID(run.identity, token: run.ownership.token), enqueued: enqueued,
            grace: min(configuration.lease / 20, .seconds(2)))
        let canRunAgain = run.arrival.run.isRepeatable
        // The end of the drain time could interrupt a step that must not be repeated.
        let steps = AttemptSteps(
            ledger, hasSteps: run.ownership.hasSteps, undoReason: run.ownership.undoReason, taskWatch: watch
        ) {
            [weak self] in
            canRunAgain && self?.state.withLock { $0.core?.isDraining } == true
        } onLostTask: { [weak self, claim = ClaimID(run.identity, token: run.ownership.token)] failure in
            await self?.discardWaiting(claim, as: failure)
        }
        run.handler.steps.withLock { $0 = steps }
        return steps
    }

    /// A task that the handler has left behind could not do its part, so the job might wait for ever. The attempt has ended, but its
    /// outcome may not be stored yet. So we ask again for as long as the lease, while the job still runs or the database fails.
    private func discardWaiting(_ claim: ClaimID, as failure: JobFailure) async {
        logger.error("lost task: \(claim.identity): \(failure.message)")
        let end = ContinuousClock.now + configuration.lease
        for tries in 1... {
            var obstacle = "its attempt has not ended"
            do { if try await store.discardWaiting(claim, as: failure) { return } } catch { obstacle = "\(error)" }
            guard ContinuousClock.now < end, !Task.isCancelled else {
                return logger.error("cannot discard \(claim.identity), so it may wait for ever: \(obstacle)")
            }
            // The next round notices a cancellation.
            try? await Task.sleep(for: RetryLoop().pause(afterFailure: tries))
        }
    }
}
