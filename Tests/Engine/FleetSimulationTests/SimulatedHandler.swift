import CoreMetrics
import FleetModel
import FleetStore
import FleetWorker

struct SimulatedJob: JobParameters {
    static let type: JobType = "test.do.v1"
    var n: Int?
}

/// A running handler.
struct SimulatedHandler {
    let run: Run
    var isCancelled = false
    var hold: LockHold?

    static let metrics = JobMetrics(NOOPMetricsHandler.instance)
    private static let policy = RetryPolicy(
        backoff: .exponentialFullJitter(base: .milliseconds(100), cap: .milliseconds(800)))
    private static let repeatable = [SimulatedJob.type.name: definition(isRepeatable: true)]
    private static let unrepeatable = [SimulatedJob.type.name: definition(isRepeatable: false)]

    private static func definition(isRepeatable: Bool) -> JobDefinition {
        JobDefinition(SimulatedJob.self, retry: policy, isRepeatable: isRepeatable) {
            (_: SimulatedJob, _: JobContext) -> Void in preconditionFailure("handlers do not run in the simulation")
        }
    }

    static func definitions(_ job: JobPlan) -> [String: JobDefinition] { job.isRepeatable ? repeatable : unrepeatable }
}

/// Simulates handlers: they may take a lock, have an effect half way, and end as the plan says.
extension SimulatedWorker {
    /// - Returns: whether this killed the worker.
    func begin(_ run: Run) -> Bool {
        let key = run.identity.number
        if reach(.running, key) { return true }
        let row = world.database.ledger.jobs[key]
        let number = world.checker.begun(
            InvariantChecker.Run(
                key: key, token: run.ownership.token, attempt: run.ownership.attempt,
                attemptsMax: row?.attemptsMax ?? 0, content: JobContent(run.arrival), worker: name,
                crashes: row?.crashes ?? 0, isAlone: row?.isAlone ?? false,
                company: handlers.values.map(\.run.identity.number)))
        world.note(.begun, self, key, number: run.ownership.token)
        handlers[ObjectIdentifier(run)] = SimulatedHandler(run: run)
        let job = world.plan.jobs[key]
        if job.isPoison {
            after(world.draw(5...80)) { [self] in crash(restartAfter: world.draw(100...600)) }
        } else if let lock = job.lock {
            acquire(lock, run) { [self] in work(run, job, number) }
        } else {
            work(run, job, number)
        }
        return false
    }

    private func work(_ run: Run, _ job: JobPlan, _ number: Int) {
        after(job.duration / 2) { [self] in
            guard isWorking(run) else { return }
            let (key, token) = (run.identity.number, run.ownership.token)
            world.checker.effect(
                key, token: token, downstreamKey: world.mutants.contains(.downstreamKeyFromToken) ? token : 0)
            // A process that was just resumed continues before it can check its clock.
            if !wasPaused(within: Timing.overrun + 2 * Timing.sweep) {
                world.checker.lookAtLease(key, token: token)
            }
            world.note(.effect, self, key, number: token)
            if reach(.effect, key) { return }
            after(job.duration - job.duration / 2) { [self] in
                if isWorking(run) { end(run, outcome(job.results[min(number, job.results.count - 1)])) }
            }
        }
    }

    /// Whether the handler continues. One that ignores its cancellation does.
    private func isWorking(_ run: Run) -> Bool {
        guard let handler = handlers[ObjectIdentifier(run)] else { return false }
        return !handler.isCancelled || !world.plan.jobs[run.identity.number].honoursCancellation
    }

    private func outcome(_ fate: RunResult) -> Outcome {
        switch fate {
        case .succeed: .succeeded(output: "{}")
        case .transient: .failed(Failure.transient)
        case .throttled: .failed(Failure.throttled)
        case .snoozed: .snoozed(JobSnooze(for: .milliseconds(250)))
        case .permanent: .failed(Failure.permanent)
        case .unsafe: .failed(Failure.unsafe)
        }
    }

    func end(_ run: Run, _ outcome: Outcome) {
        guard let handler = handlers.removeValue(forKey: ObjectIdentifier(run)) else { return }
        if let hold = handler.hold { leave(hold) }
        world.note(.settling, self, run.identity.number, number: run.ownership.token)
        feed(.ended(run, outcome))
    }

    func interrupt(_ run: Run) {
        let job = world.plan.jobs[run.identity.number]
        handlers[ObjectIdentifier(run)]?.isCancelled = true
        guard job.honoursCancellation, !job.isPoison else { return }
        after(world.draw(1...60)) { [self] in
            end(run, .failed(job.isRepeatable ? Failure.interrupted : Failure.interruptedUnsafely))
        }
    }
}

/// Created only once, because `JobFailure` scans its message.
enum Failure {
    static let transient = JobFailure(.transient, code: "transient", message: "try again")
    static let throttled = JobFailure(
        .throttled(retryAfter: .milliseconds(200)), code: "throttled", message: "slow down")
    static let permanent = JobFailure(.permanent, code: "permanent", message: "cannot succeed")
    static let unsafe = JobFailure(.unsafe, code: "unsafe", message: "the effect is unknown")
    static let interrupted = JobFailure(.transient, code: "cancelled", message: "interrupted")
    static let interruptedUnsafely = JobFailure(.unsafe, code: "cancelled", message: "interrupted half way")
    static let cancelled = JobFailure(.permanent, code: "cancelled", message: "cancelled")
    static let lockBusy = JobFailure(
        .throttled(retryAfter: .milliseconds(300)), code: "lock.busy", message: "held by others")
}
