import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Decides everything that a worker does: events go in, actions come out.
///
/// ```
///  broker ─▶ Intake ─▶ Claiming ─▶ RunningJobs ─▶ Settling ─▶ Publishing ─▶ broker
///  messages  wait for   ledger:     handlers       ledger:     results       acknowledgements
///            a slot     claim                      complete
///            └── Lease, DatabaseReachability: can jobs be claimed, can they run? ──┘
/// ```
///
/// This is a pure state machine, without a clock, locks, tasks or I/O. ``Worker`` performs the actions on the real servers.
/// `FleetSimulationTests` performs them on simulated servers that fail in every way, and checks docs/guarantees.md.
///
/// Read the files in this order. Search for "Crash table" to find the code behind each row of the table in docs/guarantees.md:
///
/// | file | decides | a worker … |
/// |---|---|---|
/// | `WorkerCore` | which part handles an event; how the worker stops | |
/// | `Lease`, `DatabaseReachability` | whether jobs can be claimed and run | hangs past its lease; cannot reach the database |
/// | `Intake`, `SlotShares` | which messages get a slot | |
/// | `Picking` | which messages go into the backlog; when jobs are picked from it, and settled | |
/// | `Claiming` | what each answer to a claim means | dies before or after its claim, or again and again because of one job |
/// | `RunningJobs` | which handlers run, and which are cancelled | |
/// | `HandOver` | when the ledger takes the place of a message | |
/// | `Settling` | what is recorded when a handler ends | dies while a completion commits |
/// | `Publishing` | when a message can be acknowledged | dies before the result is published, or before the acknowledgement |
/// | `LedgerRequests` | what to do when the ledger answers, or does not | |
///
/// Other code decides the remaining rows. The leading dispatcher decides that a worker is dead (`WorkerWatch`) and publishes
/// jobs whose message is lost (`QueueComparison`). `LedgerCheck.swift` notices lost commits, and `Receiving.swift`
/// payloads that crash the worker. `LivenessLock` reconnects. `FleetCoordination` frees the locks of a lost job.
package struct WorkerCore: Sendable {
    package typealias Instant = ContinuousClock.Instant

    package struct Settings: Sendable {
        /// The number of slots of each subsystem.
        package var slots: [String: Int]
        /// The types that the worker picks from the backlog of each subsystem.
        package var types: [String: [JobType]] = [:]
        /// Subsystems whose slots are not lent.
        package var fixed: Set<String> = []
        package var lendsSlots = true
        package var lease: Duration
        /// How long jobs can keep running after ``Event/stop(immediately:)``.
        package var drain: Duration
        package var retryAgeMax = RetryPolicy.ageDefault
        /// How long the worker waits for database and broker after the drain time. What is not done then is redelivered.
        package var flush: Duration = .seconds(6)
        /// How long a job runs before the ledger takes the place of its message.
        package var handOver = Self.handOverDefault
        package static let handOverDefault: Duration = .seconds(10)
        /// How often time limits are checked.
        package var sweep = Interruption.sweep

        package init(slots: [String: Int], lease: Duration, drain: Duration) {
            (self.slots, self.lease, self.drain) = (slots, lease, drain)
        }
    }

    /// An input of the state machine.
    package enum Event: Sendable {
        /// Time has passed. Send one every ``Settings/sweep``, and at the time that ``Action/tick(at:)`` names.
        case tick
        case arrived([Arrival])
        /// Messages that no handler here can run.
        case refused([RejectedDelivery])
        /// A handler has ended.
        case ended(Run, Outcome)
        case answered(Response)
        case unanswered(Request, RequestFailure)
        /// `areKept`: the ledger has the results and replies that were refused, so that the leader repeats them.
        case published([Publication], Publishing.Lane, [AMQPPublishOutcome], isOpen: Bool, areKept: Bool = false)
        /// The deliveries of this many publications were acknowledged.
        case concluded(Int)
        /// Events to publish once. No delivery depends on them.
        case events([AMQPMessage])
        case cancelled(JobIdentity, reason: String)
        /// The ledger has lost the claims or the locks of these runs.
        case disowned([Run])
        /// These types and subsystems are paused now, and no others.
        case paused(Pauses)
        /// What the ledger says about the backlogs of these subsystems.
        case backlogs([String: BacklogState])
        /// The ledger has notified that a pick in this subsystem can find more.
        case backlogChanged(String)
        /// Report the load soon, for example because somebody runs `gaia top`.
        case reportRequested
        /// The ledger refused a write because this epoch has ended.
        case fenced(WorkerEpoch)
        /// Stop. `immediately`: do not wait for running jobs, because a connection has failed for good.
        case stop(immediately: Bool)
    }

    /// Something for ``Worker`` to do.
    package enum Action: Sendable {
        case ask(Request)
        /// Call these handlers. Send ``Event/ended(_:_:)`` when one ends.
        case run([Run])
        /// Cancel the tasks of these handlers.
        case cancel([Run])
        case publish([Publication], Publishing.Lane)
        /// Everything in these is confirmed: delete the repeats that were answered, then acknowledge the deliveries.
        case conclude([Publication])
        case acknowledge([AMQPDeliveryTag])
        case requeue([AMQPDeliveryTag])
        /// Reject them, so that the broker moves them to `gaia.dead`.
        case deadLetter([AMQPDeliveryTag])
        /// Set the prefetch limit for this many slots. With none, stop consuming.
        case consume(String, slots: Int)
        case tick(at: Instant)
        /// The lease is lost. A separate ``cancel(_:)`` stops the handlers.
        case lost(Lease.Loss, running: Int)
        case end(End)
    }

    /// Why the worker has stopped.
    package enum End: Sendable, Equatable {
        case drained
        /// Some handlers have not ended, or some outcomes were not written or published, in time. Their messages are redelivered.
        case timedOut
        /// This many handlers ignore their cancellation, and other workers may run their jobs by now. Only exiting stops them.
        case overrun(Int)
    }

    private enum Phase {
        case serving
        case draining(interruptAt: Instant, giveUpAt: Instant)
        /// Everything is done. The worker waits for the ledger to release its lease.
        case leaving(giveUpAt: Instant)
        case over
    }

    let settings: Settings
    private var phase = Phase.serving
    var now: Instant
    private var sweepAt: Instant
    private var shareAt: Instant
    private var overrunAt: Instant?
    private var tickAt: Instant?
    private var wasAcceptingJobs = true
    private var couldClaim = true
    var random: SplitMix64
    var actions: [Action] = []

    package internal(set) var lease: Lease
    var database: DatabaseReachability
    package internal(set) var intake: Intake
    package private(set) var shares: SlotShares
    package private(set) var pauses = Pauses()
    package var running = RunningJobs()
    package internal(set) var claiming: Claiming
    var picking: Picking
    var handOver: HandOver
    var lockedPauses = LockedPauses()
    var refusals = Batcher<RejectedDelivery>(batchMax: 1)
    var settledRuns: Batcher<SettledRun>
    package internal(set) var publishing = Publishing()

    /// - Parameters:
    ///   - owner: the worker's first epoch.
    ///   - askedAt: when that epoch was requested. The lease counts from then.
    ///   - seed: for random pauses.
    package init(_ settings: Settings, owner: WorkerEpoch, askedAt: Instant, now: Instant, seed: UInt64) {
        self.settings = settings
        self.now = now
        (sweepAt, shareAt) = (now, now + Self.sharingInterval)
        lease = Lease(owner, askedAt: askedAt, length: settings.lease)
        database = DatabaseReachability(patience: settings.lease / 4)
        intake = Intake(slots: settings.slots)
        shares = SlotShares(declared: settings.slots, fixed: settings.fixed)
        claiming = Claiming(now: now)
        picking = Picking(subsystems: settings.slots.keys.sorted())
        handOver = HandOver(dueAt: now)
        settledRuns = Batcher(batchMax: BatchLimit.completion, pace: Pace(now: now))
        random = SplitMix64(seed: seed)
    }

    /// How often slots are redistributed between subsystems.
    static let sharingInterval: Duration = .seconds(1)

    // MARK: Events

    package mutating func handle(_ event: Event, at now: Instant) -> [Action] { handle([event], at: now) }

    /// Takes several events before it starts the next batches.
    package mutating func handle(_ events: [Event], at now: Instant) -> [Action] {
        self.now = max(self.now, now)
        if case .over = phase { return [] }
        for event in events { take(event) }
        if now >= sweepAt { sweep() }
        advance()
        defer { actions = [] }
        return actions
    }

    private mutating func take(_ event: Event) {
        switch event {
        case .tick: break
        case .arrived(let arrivals): arrive(arrivals)
        case .refused(let refusals): self.refusals.add(contentsOf: refusals)
        case .ended(let run, let outcome):
            settle(run, outcome)
            intake.release(run.identity.subsystem)
        case .answered(let answer):
            database.answered(at: now)
            handleResponse(answer)
        case .unanswered(let request, .noAnswer):
            database.failed()
            handleFailure(of: request, .noAnswer)
        case .unanswered(let request, let failure):
            // The database is reachable: it refused the request itself.
            database.answered(at: now)
            handleFailure(of: request, failure)
        case .published(let batch, let lane, let outcomes, let isOpen, let areKept):
            let (done, flawed) = publishing.published(
                batch, lane, outcomes, isOpen: isOpen, areKept: areKept, at: now, using: &random)
            for case let taken? in done.lazy.map(\.taken) { picking.settle(taken, isPublished: true) }
            if !done.isEmpty { actions.append(.conclude(done)) }
            if !flawed.isEmpty { actions.append(.deadLetter(flawed)) }
        case .concluded(let count): publishing.concluded(count)
        case .events(let events):
            var publication = Publication()
            publication.bestEffort = events
            publishing.add([publication])
        case .cancelled(let identity, let reason):
            // The request may have been read during an earlier attempt. It must not interrupt the undos that it has caused.
            if let run = running.entries[identity]?.run, run.ownership.undoReason == nil {
                interrupt([run]) { _ in .cancelled(reason) }
            }
        case .disowned(let runs): interrupt(runs)
        case .paused(let pauses): pause(pauses)
        case .backlogs(let states): follow(states)
        case .backlogChanged(let subsystem): expectJobs(of: subsystem)
        case .reportRequested: lease.renewSoon(at: now)
        case .fenced(let owner): lease.markUncertain(owner, at: now)
        case .stop(let immediately): stop(immediately: immediately)
        }
    }

    /// Checks everything that has a time limit.
    private mutating func sweep() {
        sweepAt = now + settings.sweep
        if lease.expires(at: now) { lost(.unrenewed) }
        // Crash table: "cannot reach the database". Other workers may reach it, so return the unclaimed messages.
        if database.becameUnreachable(at: now) { returnUnclaimed() }
        interrupt(running.expired(at: now)) { $0.expiryKind }
        if let overrunAt, now >= overrunAt {
            self.overrunAt = nil
            let count = running.formerHandlers(lease.owner)
            if count > 0 { return end(.overrun(count)) }
        }
        if case .draining(let interruptAt, let giveUpAt) = phase {
            if now >= interruptAt {
                interrupt(running.activeRuns)
            } else if running.active == 0 {
                // No job runs any more. Only outcomes are left, which database or broker do not accept. Do not wait for the drain
                // time.
                phase = .draining(interruptAt: now, giveUpAt: now + settings.flush)
            }
            if now >= giveUpAt { return end(.timedOut) }
        }
        if case .leaving(let giveUpAt) = phase, now >= giveUpAt { return end(.timedOut) }
        if now >= shareAt { shareSlots() }
        handOverMessages()
    }

    /// Starts every stage that can start now.
    private mutating func advance() {
        if isAcceptingJobs != wasAcceptingJobs || canClaim != couldClaim {
            (wasAcceptingJobs, couldClaim) = (isAcceptingJobs, canClaim)
            for subsystem in settings.slots.keys.sorted() { consume(subsystem) }
            if !isAcceptingJobs { arrive(intake.removeAll()) }
            if !canClaim { requeue(claiming.stores.removeAll()) }
        }
        arrive(intake.due(at: now))
        if let request = lease.request(at: now, isIdle: running.isEmpty) { ask(request) }
        claim()
        // Claims can return picked jobs.
        askBacklogs()
        if let batch = refusals.next(at: now) { ask(.refuse(batch[0])) }
        if let batch = settledRuns.next(at: now) { ask(.complete(batch)) }
        while let (batch, lane) = publishing.next(at: now) { actions.append(.publish(batch, lane)) }
        leaveIfDrained()
        // Ask for a tick only for a later time. A stage that is due already waits for something else.
        var wake = claiming.wake(after: now, settledRuns.wakeAt)
        // The regular ticks bring a later pick closer.
        if let pick = picking.wake(after: now), pick <= now + settings.sweep { wake = min(wake ?? pick, pick) }
        guard let wake, tickAt.map({ $0 <= now || wake < $0 }) ?? true else { return }
        tickAt = wake
        actions.append(.tick(at: wake))
    }

    mutating func ask(_ request: Request) {
        database.asked(at: now)
        actions.append(.ask(request))
    }

    // MARK: Accepting jobs

    /// Whether jobs can be claimed.
    var canClaim: Bool { !isDraining && !database.isUnreachable && claiming.unconfirmed.isEmpty }

    /// Whether this worker accepts messages. While a job runs alone, or waits to, other workers should get them.
    var isAcceptingJobs: Bool { canClaim && claiming.suspects.isEmpty && !claiming.isAlone }

    mutating func arrive(_ arrivals: [Arrival]) {
        var others = arrivals
        if canClaim, arrivals.contains(where: { isForBacklog($0) }) {
            others = arrivals.filter { !isForBacklog($0) }
            let stored = arrivals.filter { isForBacklog($0) }
            claiming.stores.add(contentsOf: stored)
        }
        requeue(isAcceptingJobs ? intake.arrive(others) : others)
    }

    mutating func requeue(_ arrivals: [Arrival]) { requeue(arrivals.map(\.tag)) }

    mutating func requeue(_ tags: [DeliveryTag]) {
        for case .backlog(let delivery) in tags { picking.settle(delivery, isPublished: false) }
        let messages = tags.compactMap(\.message)
        if !messages.isEmpty { actions.append(.requeue(messages)) }
    }

    mutating func consume(_ subsystem: String) {
        // A flood must leave the broker fast, whatever the slots do. Only in the backlog can other jobs overtake it.
        if picking.isUsed(subsystem) {
            return actions.append(.consume(subsystem, slots: canClaim ? BatchLimit.store : 0))
        }
        let isPaused = pauses.stopsQueues(of: subsystem) || !isAcceptingJobs
        actions.append(.consume(subsystem, slots: isPaused ? 0 : shares.slots[subsystem] ?? 0))
    }

    /// Stops consuming for paused subsystems, and returns their waiting messages to the broker.
    private mutating func pause(_ new: Pauses) {
        let old = pauses
        pauses = new
        for subsystem in settings.slots.keys.sorted()
        where new.stopsQueues(of: subsystem) != old.stopsQueues(of: subsystem) {
            consume(subsystem)
            requeue(intake.setPaused(subsystem, new.stopsQueues(of: subsystem)))
        }
    }

    private mutating func shareSlots() {
        shareAt = now + Self.sharingInterval
        guard settings.lendsSlots, settings.slots.count > 1 else { return }
        let before = shares.slots
        var loads = intake.loads(before)
        // The worker does not know how many jobs wait in a backlog. It asks for as many slots again as it has.
        for lane in picking.lanes where lane.isDue(at: now) {
            guard let slots = before[lane.subsystem], let busy = loads[lane.subsystem]?.busy, busy >= slots else {
                continue
            }
            loads[lane.subsystem]?.waiting += max(slots, 1)
        }
        for subsystem in shares.tick(loads).sorted() {
            intake.release(subsystem, (shares.slots[subsystem] ?? 0) - (before[subsystem] ?? 0))
            consume(subsystem)
        }
    }

    // MARK: Losing the lease

    /// The lease is lost. Other workers can claim the jobs that run here, now or as soon as the lease has ended.
    mutating func lost(_ loss: Lease.Loss) {
        actions.append(.lost(loss, running: running.active))
        interrupt(running.activeRuns)
        for suspect in claiming.suspects.removeAll() { handBack(suspect.arrival, suspect.ownership, suspect.owner) }
        // The ledger may reject these outcomes. The worker that receives the messages next finds out.
        let tags = running.takeSettledTags()
        if !tags.isEmpty { actions.append(.requeue(tags)) }
        // Handlers have the last fifth of the lease to end, less the time between two checks.
        let overrunAt = now + (lease.endsAt - lease.expiresAt) - settings.sweep * 2
        self.overrunAt = min(self.overrunAt ?? overrunAt, overrunAt)
    }

    /// Cancels handlers. By default they are cancelled so that other workers can run their jobs.
    private mutating func interrupt(_ runs: [Run], because why: (Run) -> Interruption = { _ in .handBack }) {
        let interrupted = running.interrupt(runs, because: why, at: now)
        if !interrupted.isEmpty { actions.append(.cancel(interrupted)) }
    }

    // MARK: Stopping

    private mutating func stop(immediately: Bool) {
        let interruptAt = immediately ? now : now + settings.drain
        switch phase {
        case .serving: break
        case .draining(let earlier, _) where interruptAt < earlier: break
        case .draining, .leaving, .over: return
        }
        phase = .draining(interruptAt: interruptAt, giveUpAt: interruptAt + settings.flush)
        sweepAt = now
    }

    private mutating func leaveIfDrained() {
        guard case .draining(_, let giveUpAt) = phase, running.isEmpty, claiming.isIdle, refusals.isEmpty,
            settledRuns.isEmpty, publishing.isEmpty, picking.isIdle
        else { return }
        guard let owner = lease.end() else { return end(.drained) }
        phase = .leaving(giveUpAt: min(giveUpAt, now + .seconds(3)))
        ask(.release(owner))
    }

    mutating func end(_ end: End) {
        phase = .over
        actions.append(.end(end))
    }

    /// Deliveries whose jobs this worker owns, or whose outcomes it still has to write or publish.
    package var deliveriesInProgress: Int { running.entries.count + claiming.suspects.total + publishing.total }

    /// The jobs whose messages this worker holds without a claim, or with one that has no answer yet.
    package var unclaimed: [JobIdentity] { unclaimedArrivals.map(\.identity) }

    /// Whether such a message of one of these subsystems had arrived by `time`.
    func holdsMessages(of subsystems: [String], from time: Instant) -> Bool {
        // A rejected message can still turn out to be a job for another release.
        let isRejecting = refusals.items.contains {
            $0.rejectedAt <= time && subsystems.contains(FleetBroker.subsystem(ofQueue: $0.delivery.queue))
        }
        return isRejecting
            || unclaimedArrivals.contains {
                $0.tag.message != nil && ($0.delivered <= time || $0.isForOtherWorker)
                    && subsystems.contains($0.identity.subsystem)
            }
    }

    private var unclaimedArrivals: [Arrival] {
        intake.all + claiming.claims.items + claiming.stores.items
    }

    /// Which of these claims, which the ledger showed at `readAt`, belong to no job here. None if a claim from that time may
    /// still wait for its answer.
    package func forgotten(_ claims: [ClaimID], readAt: Instant) -> [ClaimID] {
        guard claiming.claims.isEmpty || claiming.lastAnswerAt > readAt, claiming.suspects.isEmpty,
            claiming.unconfirmed.isEmpty
        else { return [] }
        return claims.filter { running.entries[$0.identity] == nil }
    }

    package var isDraining: Bool { if case .serving = phase { false } else { true } }
}
