import FleetModel
import FleetStore

/// A worker without a connection to the broker, together with the web process that serves it. It has only a lease, and runs one job at a
/// time: pick, claim, complete, publish, settle. It leaves everything that fails to the leader's sweep.
final class SimulatedRemoteWorker: Process {
    private var owner: WorkerEpoch?
    /// The worker stops its job at this time, unless it has renewed its lease.
    private var leaseEnd: Int64 = 0
    private var requests = 0

    override func start() {
        super.start()
        register()
    }

    override func forget() { owner = nil }

    // MARK: The lease

    private func register() {
        let asked = world.now
        world.database.ask(self, .other, { $0.register(lease: Timing.lease, isRemote: true) }) { [self] registered in
            guard let registered else { return retryAfterPause(failures: 2) { [self] in register() } }
            (owner, leaseEnd) = (registered, asked + Timing.lease)
            world.note(.registered, self, number: registered.worker)
            renew(registered)
            pick(registered)
        }
    }

    private func renew(_ owner: WorkerEpoch) {
        after(Timing.lease / 6) { [self] in
            guard holdsLease() else { return }
            let asked = world.now
            world.database.ask(self, .renew, { $0.renew(owner, lease: Timing.lease) }) { [self] isRenewed in
                if let isRenewed { leaseEnd = isRenewed ? asked + Timing.lease : 0 }
                renew(owner)
            }
        }
    }

    /// A worker that has lost its lease starts again, as a new worker.
    private func holdsLease() -> Bool {
        if world.now < leaseEnd { return true }
        world.note(.lost, self)
        end(restartAfter: 0)
        return false
    }

    private func reach(_ step: Step, _ key: Int) -> Bool {
        guard let pause = world.crashPause(step, key) else { return false }
        crash(restartAfter: pause)
        return true
    }

    // MARK: Jobs

    /// - Parameter isRepeat: whether the last request got no answer. Its repeat gets the same job.
    private func pick(_ owner: WorkerEpoch, isRepeat: Bool = false) {
        if !isRepeat { requests += 1 }
        let (request, jobs) = ("\(requests)", world.plan.jobs)
        // A request that commits after its repeat has found nothing would keep its job until the claim limit.
        world.database.ask(self, .claim(owner), mayBeLate: false) { ledger -> [(ModelDelivery, JobRow?)] in
            ledger.pick(1, by: owner, request: request)
            return ledger.taken(by: owner, request: request).map { delivery in
                let job = jobs[delivery.key]
                return (
                    delivery,
                    ledger.claimTaken(delivery.key, attemptsMax: job.attemptsMax, isRepeatable: job.isRepeatable)
                )
            }
        } then: { [self] answer in
            guard let answer else { return retryAfterPause(failures: 2) { [self] in pick(owner, isRepeat: true) } }
            guard let (delivery, row) = answer.first else { return after(Timing.poll) { [self] in pick(owner) } }
            guard let row else { return settle(delivery, isPublished: false, owner) }
            world.note(.claimedRemotely, self, delivery.key, number: row.token)
            if holdsLease(), !reach(.running, delivery.key) { run(delivery, row, owner) }
        }
    }

    private func run(_ delivery: ModelDelivery, _ row: JobRow, _ owner: WorkerEpoch) {
        let (key, job) = (delivery.key, world.plan.jobs[delivery.key])
        let number = world.checker.begun(
            InvariantChecker.Run(
                key: key, token: row.token, attempt: row.attempt, attemptsMax: row.attemptsMax, content: row.content,
                worker: name, crashes: row.crashes, isAlone: row.isAlone, company: []))
        if job.isPoison { return after(world.draw(5...80)) { [self] in crash(restartAfter: world.draw(100...600)) } }
        after(job.duration) { [self] in
            guard holdsLease() else { return }
            world.checker.effect(key, token: row.token, downstreamKey: 0)
            world.checker.lookAtLease(key, token: row.token)
            if reach(.effect, key) { return }
            let settlement = settlement(job.results[min(number, job.results.count - 1)], row)
            complete(ModelCompletion(key: key, token: row.token, settlement: settlement), delivery, owner)
        }
    }

    private func settlement(_ result: RunResult, _ row: JobRow) -> Settlement {
        let delay = Duration.milliseconds(250)
        switch result {
        case .succeed: return .succeed(output: "{}")
        case .transient where row.attempt < row.attemptsMax:
            return .retry(Failure.transient, delay: delay, spendsAttempt: true)
        case .throttled: return .retry(Failure.throttled, delay: delay, spendsAttempt: false)
        case .snoozed: return .snooze(delay: delay)
        case .transient, .permanent: return .discard(Failure.permanent)
        case .unsafe: return .markIndeterminate(Failure.unsafe)
        }
    }

    private func complete(_ completion: ModelCompletion, _ delivery: ModelDelivery, _ owner: WorkerEpoch) {
        let key = completion.key
        world.database.ask(self, .complete([completion])) { ledger in
            (ledger.complete([completion]), ledger.jobs[key]?.replyTo)
        } then: { [self] answer in
            guard let (answers, replyTo) = answer else {
                return retryAfterPause(failures: 2) { [self] in complete(completion, delivery, owner) }
            }
            if reach(.completed, key) { return }
            let state = completion.settlement.state
            // The leader answers repeats.
            guard state.isFinal, case .settled(_, let waiters)? = answers.first, waiters.isEmpty else {
                return settle(delivery, isPublished: false, owner)
            }
            var messages: [SimulatedMessage] = [.result(key: key, state: state, id: JobResult(key, state).id)]
            if let replyTo { messages.append(.reply(key: key, state: state, to: replyTo)) }
            world.broker.publish(messages, by: self) { [self] confirmed in
                if !reach(.published, key) { settle(delivery, isPublished: !confirmed.contains(false), owner) }
            }
        }
    }

    private func settle(_ delivery: ModelDelivery, isPublished: Bool, _ owner: WorkerEpoch) {
        world.database.ask(self, .other, { $0.settle([delivery], isPublished: isPublished) }) { [self] _ in
            pick(owner)
        }
    }
}
