import AMQPClient
import FleetBroker
import FleetCoordination
import FleetModel
import FleetStore
import Logging
import PortableC
import SystemThreads

/// Performs the core's actions, and reports the results to it.
extension Worker {
    /// Passes an event to the core, and performs the actions that it returns.
    func feed(_ event: WorkerCore.Event) { feed([event]) }

    private func feed(_ events: [WorkerCore.Event]) {
        let actions = state.withLock { state -> [WorkerCore.Action] in
            guard let actions = state.core?.handle(events, at: .now) else { return [] }
            for action in actions {
                switch action {
                // The order of these matters, so they are performed under the lock, before the next event.
                case .consume(let subsystem, let slots): consume(subsystem, slots: slots)
                case .end(let end): state.end = end
                case .requeue: state.returnedAt = .now
                default: break
                }
            }
            return actions
        }
        for action in actions { perform(action) }
    }

    private func perform(_ action: WorkerCore.Action) {
        switch action {
        case .consume: break
        // These tasks end, at the latest, when the worker closes its connections.
        case .ask(let request):
            Task(executorPreference: executor(of: action)) { self.feed(await self.answer(to: request)) }
        case .publish(let batch, let lane):
            Task(executorPreference: executor(of: action)) { await self.publish(batch, lane) }
        case .tick(let time):
            Task {
                // This task is never cancelled.
                try? await Task.sleep(until: time, clock: .continuous)
                feed(.tick)
            }
        case .run(let runs): start(runs)
        // Cancelling a task calls its cancellation handlers, which can block.
        case .cancel(let runs): for run in runs { Task(executorPreference: upkeepThreads) { self.interrupt(run) } }
        case .conclude(let batch): conclude(batch)
        case .acknowledge(let tags): consumer.acknowledge(tags)
        case .requeue(let tags): consumer.reject(tags, requeue: true)
        case .deadLetter(let tags):
            logger.warning(
                "\(tags.count) messages are too large, or gaia.dead is full; the broker moves them there when it can")
            consumer.reject(tags, requeue: false)
        case .lost(let loss, let running):
            let why =
                loss == .ended
                ? "the dispatcher ended it because this worker seemed dead"
                : "the database did not confirm a renewal in time"
            logger.error("lease lost: \(why); cancelling \(running) running jobs")
        case .end(let end):
            if case .overrun(let count) = end, configuration.exitsOnOverrun {
                logger.critical("\(HandlersOverrun(count: count))")
                _exit(70)
            }
            coreEnded.continuation.finish()
        }
    }

    /// The threads that perform an action; nil for Swift's own.
    private func executor(of action: WorkerCore.Action) -> (any TaskExecutor)? {
        // Small batches are handled on the I/O threads. Large ones would hold up other requests there.
        func inline(_ count: Int) -> InlineExecutor? { count <= 16 ? .shared : nil }
        switch action {
        case .ask(.claim(let batch, _)): return inline(batch.count)
        case .ask(.complete(let batch)): return inline(batch.count)
        case .publish(let batch, _): return inline(batch.count)
        // The application's code decodes the payloads of a pick.
        case .ask(.backlog): return handlerThreads
        case .ask(.renew), .ask(.beginEpoch), .ask(.release): return upkeepThreads
        default: return nil
        }
    }

    /// Sets the prefetch limit of a subsystem's queue for this many slots.
    private func consume(_ subsystem: String, slots: Int) {
        let prefetch = slots == 0 ? 0 : configuration.prefetch(of: subsystem, slots: slots)
        consumer.limit(subsystem, prefetch: prefetch)
    }

    // MARK: Handlers

    private func start(_ runs: [Run]) {
        counters.count(.claimed, runs.count)
        for run in runs {
            let arrival = run.arrival
            if let queued = arrival.queued { arrival.metrics.took(queued, .queued) }
            arrival.metrics.took(run.startedAt - arrival.delivered, .claim)
            if let trace = tracing.map({ AttemptTrace($0, arrival, run.ownership, at: run.startedAt) }) {
                run.handler.trace.withLock { $0 = trace }
            }
            if run.ownership.isSuspect {
                logger.notice(
                    "\(run.identity) runs alone, because \(run.ownership.crashes) workers died while they ran it",
                    metadata: metadata(run))
            }
        }
        let isAlone = runs.count == 1
        let threads: ChildTaskWatch.Threads = { [handlerThreads] in handlerThreads.run($0) }
        for run in runs {
            let watch = ChildTaskWatch(on: threads)
            run.handler.set(
                Task(executorPreference: watch) { [self] in
                    let outcome = await execute(run, on: watch)
                    run.handler.end()
                    run.arrival.metrics.took(.now - run.startedAt, .run)
                    await report(.ended(run, outcome), isAlone: isAlone)
                })
        }
    }

    /// Handlers that were started together often end together. The first one yields, and then reports them all. So they share one
    /// completion, and do not wait for the commit of the first.
    private func report(_ ended: WorkerCore.Event, isAlone: Bool) async {
        let isFirst = endedHandlers.withLock { events in
            events.append(ended)
            return events.count == 1
        }
        guard isFirst else { return }
        if !isAlone { await Task.yield() }
        InlineExecutor.runTasks { feed(endedHandlers.withLock { exchange(&$0, with: []) }) }
    }

    private func execute(_ run: Run, on watch: ChildTaskWatch) async -> Outcome {
        let (arrival, ownership) = (run.arrival, run.ownership)
        configuration.fault?.reach(.running, CollectionOfOne(arrival.job.key))
        if await roots?.mustLeave(arrival) == true { return handBackUnseen(run) }
        do {
            if let failure = try await markedNames.failure(of: run) { return Outcome(error: failure, of: arrival.run) }
        } catch {
            logger.warning(
                "cannot check the grants for \(run.identity), so it waits: \(error)", metadata: metadata(run))
            return handBackUnseen(run)
        }
        let trace = trace(run)
        let claimant = LockClaimant(job: arrival.identity, token: ownership.token, owner: run.owner)
        let enqueued = workflows.forAttempt()
        defer { run.handler.enqueuedOn.withLock { $0 = enqueued.server } }
        let context = JobContext(
            type: arrival.job.type, key: arrival.job.key, attempt: ownership.attempt, token: ownership.token,
            subject: arrival.job.subject, traceparent: trace?.running ?? arrival.job.traceparent, run: ownership.run,
            headers: ownership.headers, payload: arrival.payload, revisions: ownership.revisions,
            locks: AttemptLocks(client: locks, claimant: claimant), limits: limits, workflows: enqueued,
            steps: steps(of: run, enqueued, on: watch), senderCheck: senderCheck, sender: arrival.job.producer,
            origin: { try await self.ask(about: claimant) { try await self.store.origin(of: claimant.job) } },
            confirm: { try await self.confirm(claimant) }, report: { run.handler.note($0) },
            withLog: { change in run.handler.log.withLock { change(&$0) } })
        do {
            let output = try await AttemptTrace.within(trace, context) { try await arrival.run(context) }
            if enqueued.server != nil { await confirm(enqueued, of: run) }
            return Outcome(output: output, bytesMax: configuration.outputBytesMax, isNeeded: arrival.run.needsOutput)
        } catch {
            let outcome = Outcome(error: error, of: arrival.run)
            if outcome.isSuccess, enqueued.server != nil { await confirm(enqueued, of: run) }
            guard case .failed(let failure) = outcome, [.permanent, .transient].contains(failure.kind),
                arrival.run.isRepeatable,
                await roots?.findsReplacedRoot(of: arrival) == true
            else { return outcome }
            return .handedBack
        }
    }

    private func handBackUnseen(_ run: Run) -> Outcome {
        run.handler.isUnseen.withLock { $0 = true }
        return .handedBack
    }

    /// No grace goes beyond the time limit of the attempt.
    private func interrupt(_ run: Run) {
        let hasGrace = state.withLock { $0.core?.running.entries[run.identity]?.hasGrace } == true
        let left = run.arrival.definition.timeout - (ContinuousClock.now - run.startedAt)
        guard let steps = run.handler.steps.withLock({ $0 }) else { return run.handler.cancel() }
        steps.afterGrace(atMost: hasGrace ? left : .zero) { [handler = run.handler] in handler.cancel() }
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

    func trace(_ run: Run) -> AttemptTrace? { tracing == nil ? nil : run.handler.trace.withLock(\.self) }

    /// The log metadata of this run.
    func metadata(_ run: Run) -> Logger.Metadata {
        let traceparent = trace(run)?.running ?? run.arrival.job.traceparent
        return .job(run.identity, attempt: run.ownership.attempt, traceparent: traceparent)
    }

    // MARK: Publishing

    private func publish(_ batch: [Publication], _ lane: Publishing.Lane) async {
        jobMetrics.published.record(batch.count)
        let messages = batch.messages
        let outcomes = await publisher.publish(messages, within: lane == .slow ? Publishing.slowWait : nil)
        let isOpen = publisher.isOpen
        if outcomes.contains(.confirmed) { lastConfirmed.withLock { $0 = .now } }
        var areKept = false
        if !outcomes.allSatisfy({ $0 == .confirmed }) {
            logFailures(messages, outcomes, isOpen: isOpen)
            if messages.hasUnconfirmedEvent(outcomes) { mayHaveLostEvents() }
            areKept = await keep(batch.refusedResults(outcomes, isOpen: isOpen))
        }
        configuration.fault?.reach(.published, batch.compactMap { $0.required.first?.properties.messageID })
        feed(.published(batch, lane, outcomes, isOpen: isOpen, areKept: areKept))
    }

    private func logFailures(_ messages: [AMQPMessage], _ outcomes: [AMQPPublishOutcome], isOpen: Bool) {
        var (open, example) = (0, "")
        for (message, outcome) in zip(messages, outcomes) where outcome != .confirmed {
            let place = "\(message.exchange)/\(message.routingKey)"
            if case .unsendable(let why) = outcome {
                logger.error("a message for \(place) cannot be sent and is dropped: \(why)")
            } else if message.exchange != FleetBroker.deadExchange || !outcome.isRefusal(isOpen: false) {
                (open, example) = (open + 1, "\(place): \(outcome)")
            }
        }
        guard open > 0, let leftOut = refusalLines.withLock({ $0.take(at: .now) }) else { return }
        if leftOut > 0 { logger.info("not confirmed: messages of \(leftOut) more batches, not logged individually") }
        logger.warning("\(open) messages were not confirmed and will be published again, such as \(example)")
    }

    /// Hands refused results to the leader.
    ///
    /// - Returns: whether the ledger has them now. Otherwise this worker publishes them again, and their deliveries wait.
    private func keep(_ results: [UnpublishedResult]) async -> Bool {
        do {
            try await store.keepUnpublished(results)
            return true
        } catch {
            logger.debug("\(results.count) refused results could not be noted in the ledger: \(error)")
            return false
        }
    }

    /// If the worker crashes before this ends, the messages are redelivered and the results are published again with the same
    /// ids.
    private func conclude(_ batch: [Publication]) {
        let waiters = batch.flatMap(\.waiters)
        if waiters.isEmpty { return acknowledge(batch) }
        Task {
            do {
                try await RetryLoop(limit: .seconds(5))({ try await self.store.answered(waiters) })
            } catch {
                // They stay in the ledger, so they are answered again with the same message id.
                logger.warning(
                    "\(waiters.count) answered repeats could not be deleted and may be answered again: \(error)")
            }
            acknowledge(batch)
        }
    }

    private func acknowledge(_ batch: [Publication]) {
        consumer.acknowledge(batch.compactMap(\.acknowledge))
        let now = ContinuousClock.now
        for case let settled? in batch.lazy.map(\.settledRun) {
            settled.run.arrival.metrics.took(now - settled.ended, .settle)
            trace(settled.run)?.settled(at: now)
        }
        feed(.concluded(batch.count))
    }
}
