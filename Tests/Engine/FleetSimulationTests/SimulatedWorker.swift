import AMQPClient
import CoreMetrics
import FleetBroker
import FleetModel
import FleetStore
import FleetWorker

/// A simulated worker process. The fleet's own `WorkerCore` makes all decisions; broker, ledger and handlers are simulated.
final class SimulatedWorker: Process {
    private(set) var core: WorkerCore?
    // The liveness lock.
    private var worker: Int64?
    private var session: Int?
    private var isTakingLock = false
    // The broker.
    private var generation: Int?
    private var isConsuming = false
    /// The deliveries, by tag.
    private var deliveries: [AMQPDeliveryTag: JobDelivery] = [:]
    // Handlers.
    var handlers: [ObjectIdentifier: SimulatedHandler] = [:]
    var lastLockRequest: Int64 = 0
    // Stopping.
    private var isDraining = false
    private var hasLeft = false
    private var restartAfter: Int64 = 0

    /// The clock that the core sees.
    private static let beginning = ContinuousClock.now
    var clock: ContinuousClock.Instant { Self.beginning + .milliseconds(world.now) }
    /// When the open renewal was sent. Only a mutant uses it.
    private var renewalAsked: ContinuousClock.Instant?

    // MARK: Start and end

    override func start() {
        super.start()
        register()
    }

    override func forget() {
        if let owner = core?.lease.owner, !hasLeft { world.expectRescue(of: owner, name) }
        (core, worker, session, generation, renewalAsked) = (nil, nil, nil, nil, nil)
        (isTakingLock, isConsuming, isDraining, hasLeft) = (false, false, false, false)
        (deliveries, handlers) = ([:], [:])
    }

    private func register() {
        let asked = clock
        world.database.ask(self, .other, { $0.register(lease: Timing.lease) }) { [self] owner in
            guard let owner else { return retryAfterPause(failures: 2) { [self] in register() } }
            worker = owner.worker
            world.note(.registered, self, number: owner.worker)
            isTakingLock = true
            takeLock { [self] in
                isTakingLock = false
                var settings = WorkerCore.Settings(
                    slots: ["test": world.plan.slots], lease: .milliseconds(Timing.lease),
                    drain: .milliseconds(Timing.drain))
                settings.types = ["test": [SimulatedJob.type]]
                settings.flush = .milliseconds(Timing.flush)
                // So short that many jobs count as long.
                settings.handOver = .milliseconds(Timing.lease / 10)
                core = WorkerCore(
                    settings, owner: owner, askedAt: asked, now: clock, seed: UInt64(bitPattern: world.draw(0 ... .max))
                )
                isConsuming = true
                connect()
                tick()
                pollCancellations()
                pollBacklog()
                if world.plan.hasOrder { compareClaims() }
            }
        }
    }

    private func tick() {
        after(Timing.sweep) { [self] in
            feed(.tick)
            tick()
        }
    }

    /// Kills the worker if the plan says so for this step of this job.
    ///
    /// - Returns: whether the worker is dead.
    func reach(_ step: Step, _ key: Int) -> Bool {
        guard let pause = world.crashPause(step, key) else { return false }
        crash(restartAfter: pause)
        return true
    }

    // MARK: The core

    func feed(_ event: WorkerCore.Event) {
        var now = clock
        // The mutant checks the lease only after a renewal has failed.
        if world.mutants.contains(.leaseNotWatched), let renewalAsked { now = min(now, renewalAsked) }
        for action in core?.handle(event, at: now) ?? [] {
            perform(action)
            if core == nil { return }
        }
    }

    private func perform(_ action: WorkerCore.Action) {
        switch action {
        case .ask(let request): ask(request)
        case .run(let runs):
            for run in runs where begin(run) { return }
        case .cancel(let runs): for run in runs { interrupt(run) }
        case .publish(let batch, let lane): publish(batch, lane)
        case .conclude(let batch):
            // If the worker crashes before this ends, the messages are redelivered and the results are published again.
            deletePublished(batch.flatMap(\.waiters), tries: 4) { [self] in
                world.broker.acknowledge(batch.compactMap(\.acknowledge), by: self)
                feed(.concluded(batch.count))
            }
        case .acknowledge(let tags): world.broker.acknowledge(tags, by: self)
        case .requeue(let tags):
            if world.mutants.contains(.keepsDeliveries), !isDraining { break }
            world.note(.givenBack, self, number: Int64(tags.count))
            world.broker.requeue(tags, by: self)
        case .deadLetter(let tags): world.broker.deadLetter(tags, by: self)
        case .consume(_, let slots):
            isConsuming = slots > 0
            world.note(.consuming, self, number: Int64(slots))
            world.broker.consume(self, isConsuming)
        case .tick(let time): after((time - clock).milliseconds + 1) { [self] in feed(.tick) }
        case .lost: world.note(.lost, self)
        case .end(let end): ended(end)
        }
    }

    private func ended(_ end: WorkerCore.End) {
        switch end {
        case .drained:
            world.note(.drained, self)
            hasLeft = true
            self.end(restartAfter: restartAfter)
        case .timedOut where world.mutants.contains(.drainsWithoutEnd): break
        case .timedOut, .overrun: crash(restartAfter: restartAfter)
        }
    }

    // MARK: The liveness lock

    private func takeLock(then: @escaping () -> Void) {
        guard let worker else { return }
        let again = { [self] in retryAfterPause(failures: 1, initial: 20, cap: 200) { [self] in takeLock(then: then) } }
        world.database.connect(self) { [self] opened in
            guard let opened else { return again() }
            session = opened
            world.database.ask(self, .other, session: opened) { ledger in
                if ledger.livenessLocks[worker] == nil { ledger.livenessLocks[worker] = opened }
                return ledger.livenessLocks[worker] == opened
            } then: { [self] held in
                if held == true {
                    // If the session was lost in the meantime, the worker notices it now.
                    after(world.draw(0...50)) { [self] in sessionLost(0) }
                    return then()
                }
                // The mutant keeps this connection open, so the worker cannot open another.
                if world.mutants.contains(.livenessConnectionLeaks) { return }
                // The server has not noticed yet that the old session is gone.
                world.database.drop(opened, by: self)
                session = nil
                again()
            }
        }
    }

    /// After the faults are over, each running worker must hold its liveness lock.
    func lookAtLiveness() {
        guard let core, let worker, isUp, !core.isDraining, !wasPaused(within: Timing.settling),
            world.now > world.plan.calmAt + Timing.settling, world.database.ledger.livenessLocks[worker] == nil
        else { return }
        world.checker.violate(.livenessIsHeld, nil, "\(name) does not hold it")
    }

    /// Deliveries that the worker neither runs nor settles.
    private var idleDeliveries: Int {
        guard let core else { return 0 }
        return world.broker.unsettled(of: self) - core.deliveriesInProgress
    }

    /// Called when the worker has been without a database long enough to notice it. It must have returned idle deliveries.
    func lookAtDeliveries() {
        // Without a broker it cannot return messages.
        guard core?.isDraining == false, !wasPaused(within: Timing.lease), world.broker.isReachable(self),
            idleDeliveries > 0
        else { return }
        world.checker.violate(
            .idleDeliveriesAreReturned, nil, "\(name) keeps \(idleDeliveries) messages without a database")
    }

    override func sessionLost(_ lost: Int) {
        guard let session, session == lost || lost == 0 && !world.database.isOpen(session), !isTakingLock else {
            return
        }
        world.database.drop(session, by: self)
        self.session = nil
        isTakingLock = true
        takeLock { [self] in isTakingLock = false }
    }

    // MARK: The broker

    private func connect() {
        guard generation == nil else { return }
        let slots = world.plan.slots
        world.broker.connect(self, prefetch: slots + (slots + 1) / 2, isConsuming: isConsuming) { [self] opened in
            guard let opened else { return retryAfterPause(failures: 2) { [self] in connect() } }
            generation = opened
            world.broker.consume(self, isConsuming)
        }
    }

    func connectionLost(_ lost: Int) {
        guard generation == lost else { return }
        generation = nil
        retryAfterPause(failures: 1) { [self] in connect() }
    }

    func arrive(_ delivery: JobDelivery, _ tag: AMQPDeliveryTag) {
        world.note(.delivered, self, delivery.key, number: Int64(tag.value))
        deliveries[tag] = delivery
        var message = delivery.message(tag)
        if world.mutants.contains(.adoptsAnyRepeat),
            let run = core?.running.entries[JobIdentity(number: delivery.key)]?.run
        {
            message.properties.replyTo = run.arrival.job.replyTo
        }
        if world.plan.jobs[delivery.key].isFlawed {
            return feed(.refused([RejectedDelivery(message, Rejection(.invalidParameters, "flawed"))]))
        }
        do throws(Rejection) {
            let arrival = try Arrival(
                message, definitions: SimulatedHandler.definitions(world.plan.jobs[delivery.key]),
                metrics: SimulatedHandler.metrics, payloadBytesMax: 1_000)
            feed(.arrived([arrival]))
        } catch {
            preconditionFailure("the simulation only has valid messages: \(error)")
        }
    }

    private func publish(_ batch: [Publication], _ lane: Publishing.Lane) {
        if world.mutants.contains(.ackBeforePublish) {
            world.broker.acknowledge(batch.compactMap(\.acknowledge), by: self)
        }
        let messages = batch.flatMap { publication in
            (publication.required + publication.bestEffort).map {
                SimulatedMessage($0, publication.acknowledge.flatMap { deliveries[$0] }, world.mutants)
            }
        }
        world.broker.publish(messages, by: self) { [self] confirmed in
            for case .result(let key, _, _) in messages where reach(.published, key) { return }
            let outcomes = zip(messages, confirmed).map { message, isConfirmed -> AMQPPublishOutcome in
                if isConfirmed { return .confirmed }
                // As if gaia.dead were full.
                if case .deadLetter(let delivery) = message, delivery.key.isMultiple(of: 2) { return .refused }
                return .unknown(reason: "lost")
            }
            feed(.published(batch, lane, outcomes, isOpen: generation != nil))
        }
    }

    /// If this fails, the waiters stay in the ledger and are answered again, with the same message id.
    private func deletePublished(_ waiters: [Waiter], tries: Int, then: @escaping () -> Void) {
        if waiters.isEmpty || tries == 0 { return then() }
        world.database.ask(
            self, .other,
            { ledger in
                for waiter in waiters { ledger.answered(waiter.identity.number, Int(waiter.replyTo ?? "") ?? -1) }
            }
        ) { [self] done in
            if done != nil { return then() }
            retryAfterPause(failures: 2) { [self] in deletePublished(waiters, tries: tries - 1, then: then) }
        }
    }

    // MARK: Requests to the database

    private func ask(_ request: WorkerCore.Request) {
        if case .renew(_, let asked) = request { renewalAsked = asked }
        answer(to: request) { [self] answer in
            if case .renew = request { renewalAsked = nil }
            feed(answer.map { .answered($0) } ?? .unanswered(request, .noAnswer))
        }
    }

    private func pollCancellations() {
        after(Timing.orders) { [self] in
            pollCancellations()
            guard !handlers.isEmpty, let owner = core?.lease.owner else { return }
            world.database.ask(self, .other, { $0.cancelledJobs(owner) }) { [self] keys in
                for key in keys ?? [] { feed(.cancelled(JobIdentity(number: key), reason: "cancelled")) }
            }
        }
    }

    // MARK: Draining

    func drain(restartAfter pause: Int64) {
        guard isUp, core != nil, !isDraining else { return }
        isDraining = true
        restartAfter = pause
        let life = life
        world.after(Timing.drain + Timing.flush + 2 * Timing.sweep, nil) { [self] in
            if self.life == life, !isPaused, !wasPaused(within: Timing.drain + Timing.flush) {
                world.checker.violate(.drainsInTime, nil, "\(name) is still running")
            }
        }
        feed(.stop(immediately: false))
    }
}
