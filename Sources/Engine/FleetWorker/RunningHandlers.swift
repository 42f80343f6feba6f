import FleetModel
import FleetStore
import Logging
import SystemThreads

/// Starts a task for each attempt, interrupts it, and reports its end to the core.
extension Worker {
    func start(_ runs: [Run]) {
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

    /// No grace goes beyond the time limit of the attempt.
    func interrupt(_ run: Run) {
        let hasGrace = state.withLock { $0.core?.running.entries[run.identity]?.hasGrace } == true
        let left = run.arrival.definition.timeout - (ContinuousClock.now - run.startedAt)
        guard let steps = run.handler.steps.withLock({ $0 }) else { return run.handler.cancel() }
        steps.afterGrace(atMost: hasGrace ? left : .zero) { [handler = run.handler] in handler.cancel() }
    }

    func trace(_ run: Run) -> AttemptTrace? { tracing == nil ? nil : run.handler.trace.withLock(\.self) }

    /// The log metadata of this run.
    func metadata(_ run: Run) -> Logger.Metadata {
        let traceparent = trace(run)?.running ?? run.arrival.job.traceparent
        return .job(run.identity, attempt: run.ownership.attempt, traceparent: traceparent)
    }
}
