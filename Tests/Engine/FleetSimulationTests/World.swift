import FleetModel
import FleetStore

/// Time limits in milliseconds. Most are a tenth of the fleet's real settings.
enum Timing {
    static let lease: Int64 = 3_000
    /// After this time a worker has noticed that the database is unreachable. This is a sixth of the lease until the next
    /// request, the same time without an answer, and the time to detect a dead connection.
    static let noticed: Int64 = 2_200
    static let recheck: Int64 = 3_000
    static let sweepPatience: Int64 = 1_000
    static let grace: Int64 = 1_000
    static let poll: Int64 = 200
    static let leadershipAttempt: Int64 = 250
    static let termRenewal: Int64 = 500
    static let termLease: Int64 = 2_000
    static let orders: Int64 = 500
    static let lockPoll: Int64 = 500
    static let lockWait: Int64 = 2_000
    static let sweep: Int64 = 100
    /// How long a handler can still run after its worker has noticed that the lease is lost.
    static let overrun: Int64 = 500
    static let drain: Int64 = 1_500
    static let flush: Int64 = 1_500
    /// The broker closes a connection that was silent for this long.
    static let heartbeat: Int64 = 2_000
    /// From the end of all faults until some dispatcher leads.
    static let takeover: Int64 = 4_000
    /// From the end of all faults until every worker has its liveness lock again.
    static let settling: Int64 = 1_000
    /// The longest time that a world can take after its last fault.
    static let patience: Int64 = 180_000
}

/// A simulated fleet, with a virtual clock that jumps from event to event.
final class World {
    /// Whether a call or message is lost.
    enum CallResult {
        case none, lostBefore, lostAfter
        /// The caller has given up, but the call is carried out later.
        case late
    }

    struct Outcome: Sendable {
        let violation: Violation?
        let history: History
        let endedAt: Int64
    }

    let plan: Plan
    let mutants: Set<Mutant>
    private(set) var now: Int64 = 0
    private var random: SplitMix64
    private var queue = EventQueue()
    private(set) var history = History()
    var checker: InvariantChecker
    private(set) lazy var database = SimulatedDatabase(self, keys: plan.jobs.count)
    private(set) lazy var broker = SimulatedBroker(self)
    private lazy var workers = (0..<plan.workers).map { SimulatedWorker(self, name: "worker \($0)") }
    private lazy var dispatchers = (0..<plan.dispatchers).map { SimulatedDispatcher(self, name: "dispatcher \($0)") }
    private lazy var remoteWorkers = (0..<plan.remoteWorkers).map {
        SimulatedRemoteWorker(self, name: "remote worker \($0)")
    }
    private var processes: [Process] { workers as [Process] + dispatchers as [Process] + remoteWorkers as [Process] }
    private lazy var producer = SimulatedProducer(self, name: "producer")
    /// Faults of the kind `crashAtStep` that have not happened yet.
    private var plannedCrashes: [Fault] = []
    /// How many of a thousand calls are lost.
    private var lossRate: Int64 = 0
    private var isSlow = false
    private var openChecks = 0
    private var isOver = false

    init(_ plan: Plan, mutants: Set<Mutant> = []) {
        self.plan = plan
        self.mutants = mutants
        random = SplitMix64(seed: plan.chance).split("world")
        checker = InvariantChecker(plan.jobs)
    }

    // MARK: Running

    /// Runs until all jobs are done or a rule was broken.
    func run() -> Outcome {
        producer.start()
        for process in processes { after(draw(0...100), nil) { process.start() } }
        for (number, fault) in plan.faults.enumerated() { set(fault, number) }
        checkForEnd()
        var busy = 0
        while !isOver, checker.violation == nil, let event = queue.next() {
            busy = event.time == now ? busy + 1 : 0
            if busy > 20_000 { checker.violate(.timePasses, nil, "there are 20,000 events at the same time") }
            now = event.time
            checker.now = now
            perform(event)
        }
        if checker.violation == nil {
            checker.conclude(database.ledger, at: now)
            for worker in workers { worker.lookAtLiveness() }
            lookAtLeader()
        }
        for process in processes { process.discard() }
        queue.clear()
        return Outcome(violation: checker.violation, history: history, endedAt: now)
    }

    /// Checks the term of the leader, after it had time to notice that its term has ended.
    private func lookAtLeader() {
        let ledger = database.ledger
        let time = max(plan.calmAt, ledger.termRenewedAt - database.clockAhead) + 3 * Timing.termRenewal
        guard now > time,
            let leader = dispatchers.first(where: { $0.session != nil && $0.session == ledger.leaderLock }),
            let term = leader.term, term != ledger.term
        else { return }
        checker.violate(
            .leaderIsCurrent, nil, "\(leader.name) leads in term \(term), but the current term is \(ledger.term)")
    }

    private func perform(_ event: EventQueue.Event) {
        guard let process = event.process else { return event.action() }
        guard process.life == event.life, process.isUp else { return }
        if process.isPaused { process.postpone(event) } else { event.action() }
    }

    private func checkForEnd() {
        after(Timing.poll, nil) { [self] in
            isOver = isQuiet || now > plan.calmAt + Timing.patience
            if !isOver { checkForEnd() }
        }
    }

    private var isQuiet: Bool {
        now > plan.calmAt + Timing.settling && openChecks == 0 && producer.open == 0 && broker.isEmpty
            && checker.unfinished(database.ledger).isEmpty && checker.leftInBacklog(database.ledger).isEmpty
            && database.ledger.wakes.isEmpty
            && database.ledger.scheduledJobs.allSatisfy { $0?.dueAt ?? LedgerModel.never >= LedgerModel.never }
    }

    // MARK: Time and chance

    /// - Parameter life: the life of the process in which the action happens; nil for the current one.
    func after(_ delay: Int64, _ process: Process?, life: Int? = nil, _ action: @escaping () -> Void) {
        queue.insert(
            EventQueue.Event(
                time: now + max(delay, 0), tie: random.next(), process: process, life: life ?? process?.life ?? 0,
                action: action))
    }

    /// Delivers an event now that a process missed while it was paused.
    func reinsert(_ event: EventQueue.Event) {
        queue.insert(
            EventQueue.Event(
                time: now, tie: random.next(), process: event.process, life: event.life, action: event.action))
    }

    func draw(_ range: ClosedRange<Int64>) -> Int64 { Int64.random(in: range, using: &random) }

    /// A random generator for the fleet's own code.
    func generator() -> SplitMix64 { SplitMix64(seed: random.next()) }

    func databaseLatency() -> Int64 { isSlow && draw(0...3) == 0 ? draw(20...900) : draw(1...5) }

    func brokerLatency() -> Int64 { draw(1...8) }

    func drawCallResult() -> CallResult {
        if lossRate == 0 || draw(0...999) >= lossRate { return .none }
        switch draw(0...4) {
        case 0, 1: return .lostBefore
        case 2, 3: return .lostAfter
        default: return .late
        }
    }

    func note(_ fact: History.Fact, _ process: Process, _ key: Int = -1, number: Int64 = 0) {
        history.note(History.Line(time: now, actor: process.name, fact: fact, key: key, number: number))
    }

    // MARK: Faults

    private func set(_ fault: Fault, _ number: Int) {
        if case .crashAtStep = fault.kind { return plannedCrashes.append(fault) }
        after(fault.at, nil) { [self] in
            history.note(History.Line(time: now, actor: "\(fault.kind)", fact: .fault, key: -1, number: Int64(number)))
            inject(fault)
        }
    }

    private func inject(_ fault: Fault) {
        let length = fault.length
        switch fault.kind {
        case .crashWorker(let number): workers[number].crash(restartAfter: length)
        case .crashAtStep: break
        case .pauseWorker(let number): pause(workers[number], for: length)
        case .cutWorkerFromDatabase(let number): database.cutOff(workers[number], for: length)
        case .cutWorkerFromBroker(let number): broker.cutOff(workers[number], for: length)
        case .loseLiveness(let number): database.loseSessions(of: workers[number], noticedWithin: 700)
        case .resetLiveness(let number): database.resetSessions(of: workers[number], keptFor: length)
        case .muteDatabase(let number): database.cutOff(workers[number], for: length, isSilent: true)
        case .stopDatabase: database.stop(for: length)
        case .setClock(let step): database.setClock(by: step)
        case .drainWorker(let number): workers[number].drain(restartAfter: length)
        case .crashDispatcher(let number): dispatchers[number].crash(restartAfter: length)
        case .pauseDispatcher(let number): dispatchers[number].pause(for: length)
        case .cutDispatcherFromDatabase(let number): database.cutOff(dispatchers[number], for: length)
        case .loseLeadership(let number): database.loseSessions(of: dispatchers[number], noticedWithin: 1_500)
        case .loseAllSessions:
            for process in workers as [Process] + dispatchers as [Process] {
                database.loseSessions(of: process, noticedWithin: 900)
            }
        case .switchMode:
            database.setMode(isFair: !plan.isFair)
            after(length, nil) { [self] in database.setMode(isFair: plan.isFair) }
        case .crashRemoteWorker(let number): remoteWorkers[number].crash(restartAfter: length)
        case .pauseRemoteWorker(let number): remoteWorkers[number].pause(for: length)
        case .cutRemoteWorker(let number): database.cutOff(remoteWorkers[number], for: length)
        case .databaseOutage: database.outage(for: length)
        case .brokerOutage: broker.outage(for: length)
        case .losses(let rate):
            lossRate = Int64(rate)
            after(length, nil) { [self] in lossRate = 0 }
        case .slowness:
            isSlow = true
            after(length, nil) { [self] in isSlow = false }
        }
    }

    private func pause(_ worker: SimulatedWorker, for length: Int64) {
        worker.pause(for: length)
        if length > Timing.heartbeat { after(Timing.heartbeat, nil) { [self] in broker.disconnect(worker) } }
    }

    /// - Returns: how long the worker stays dead, if it must crash at this step of this job; nil otherwise.
    func crashPause(_ step: Step, _ key: Int) -> Int64? {
        let index = plannedCrashes.firstIndex {
            if case .crashAtStep(step, key) = $0.kind { $0.at <= now } else { false }
        }
        return index.map { plannedCrashes.remove(at: $0).length }
    }

    /// A worker has died in this epoch. Checks that the epoch is ended in time after the faults are over.
    func expectRescue(of owner: WorkerEpoch, _ name: String) {
        openChecks += 1
        func look(after span: Int64) {
            after(span, nil) { [self] in
                if let row = database.ledger.worker(owner.worker), database.ledger.isLockLost(row), span > Timing.lease
                {
                    // The server has restarted, so it is unknown until the end of the lease whether the worker is dead.
                    return look(after: Timing.lease)
                }
                openChecks -= 1
                checker.rescued(owner, name, database.ledger)
            }
        }
        look(after: max(plan.calmAt - now, 0) + Timing.takeover + Timing.grace + 2 * Timing.poll + 300)
    }
}
