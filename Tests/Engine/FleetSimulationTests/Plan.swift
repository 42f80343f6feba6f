import FleetModel

/// The jobs and faults of a world, generated from a seed. All other random numbers of the world come from the same seed.
struct Plan: Sendable {
    let seed: UInt64
    /// The seed for all other random numbers. It differs from `seed` only in shrunk plans.
    var chance: UInt64
    var workers: Int
    var dispatchers: Int
    var slots: Int
    var jobs: [JobPlan]
    var faults: [Fault]
    /// Whether the world can have jobs in the backlog, or workflows.
    var hasOrder = false
    /// The mode of the subsystem, except while a fault switches it.
    var isFair = false
    var remoteWorkers = 0

    /// When the last fault ends.
    var calmAt: Int64 { faults.map { $0.at + $0.length }.max() ?? 0 }
}

struct JobPlan: Sendable {
    var publishes: [Publish]
    /// The results of its runs, in order. The last one is repeated for all further runs.
    var results: [RunResult]
    var duration: Int64
    var isRepeatable = true
    var attemptsMax: Int
    /// A lock that its handler takes.
    var lock: Int?
    /// Its handler always kills the worker.
    var isPoison = false
    /// Its payload is invalid for every worker.
    var isFlawed = false
    var cancelAt: Int64?
    /// Whether its handler ends when it is cancelled.
    var honoursCancellation = true
    /// With one of these, the first publish goes to the ledger, and repeats follow when it is there.
    var group: ModelGroup?
    var after: DependencyRow?
}

struct Publish: Sendable {
    var at: Int64
    var payload = 0
    /// If set, the job is a delayed one and goes to the dispatcher instead of the broker.
    var delay: Int64?
    /// Whether the job is enqueued by SQL. It has a delay then.
    var isBySQL = false
    var wantsReply = true
}

/// How one run of a handler ends.
enum RunResult: Sendable {
    case succeed, transient, throttled, snoozed, permanent, unsafe
}

/// The steps of a job at which its worker can be killed.
enum Step: Int, Sendable, CaseIterable {
    case claiming, claimed, running, effect, completing, completed, published
}

struct Fault: Sendable {
    enum Kind: Sendable {
        case crashWorker(Int)
        /// Crashes the first worker that reaches this step with this job.
        case crashAtStep(Step, key: Int)
        case pauseWorker(Int)
        case cutWorkerFromDatabase(Int)
        case cutWorkerFromBroker(Int)
        /// The server loses the session that holds the liveness lock.
        case loseLiveness(Int)
        /// The connection of the liveness lock is reset. Only the worker notices; the server keeps the old session for a while.
        case resetLiveness(Int)
        /// Packets between worker and database are dropped, without an error.
        case muteDatabase(Int)
        /// The database hangs, with all its connections, and continues later.
        case stopDatabase
        /// The database's clock is changed by this many milliseconds.
        case setClock(by: Int64)
        case drainWorker(Int)
        case crashDispatcher(Int)
        case pauseDispatcher(Int)
        case cutDispatcherFromDatabase(Int)
        /// The server loses the session that holds the leader's lock. The leader notices it later.
        case loseLeadership(Int)
        /// The server loses all sessions at once. Each process notices it later.
        case loseAllSessions
        case databaseOutage
        case brokerOutage
        /// This many of a thousand calls and confirms are lost.
        case losses(Int)
        /// The database is slow.
        case slowness
        /// The subsystem has the other mode for a while.
        case switchMode
        case crashRemoteWorker(Int)
        case pauseRemoteWorker(Int)
        case cutRemoteWorker(Int)
    }

    var at: Int64
    /// How long the fault lasts, or how long a crashed process stays dead.
    var length: Int64
    var kind: Kind
}

extension Plan {
    /// When jobs are published and faults happen.
    private static let span: ClosedRange<Int64> = 0...4_000

    init(seed: UInt64) {
        var random = SplitMix64(seed: seed).split("plan")
        self.seed = seed
        chance = seed
        workers = Int.random(in: 2...4, using: &random)
        dispatchers = Int.random(in: 1...3, using: &random)
        slots = Int.random(in: 1...4, using: &random)
        jobs = []
        for _ in 0..<Int.random(in: 5...12, using: &random) { jobs.append(Self.job(&random)) }
        faults = []
        for _ in 0..<Int.random(in: 1...7, using: &random) {
            faults.append(Self.fault(&random, workers: workers, dispatchers: dispatchers, jobs: jobs.count))
        }
        switch Int.random(in: 0..<10, using: &random) {
        case 0: loseRepeats(&random)
        case 1: contendForLock(&random)
        default: break
        }
        if seed % 3 == 2 { addOrder(&random) }
    }

    /// Adds the backlog, with groups, remote workers and switches of the mode, and jobs that wait for others.
    private mutating func addOrder(_ random: inout SplitMix64) {
        func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }
        hasOrder = true
        isFair = chance(80)
        remoteWorkers = chance(50) ? 1 + (chance(50) ? 1 : 0) : 0
        let begin = Int64.random(in: 0...2_000, using: &random)
        // Remote workers can run any payload.
        for key in jobs.indices where remoteWorkers > 0 { jobs[key].isFlawed = false }
        for key in jobs.indices where !jobs[key].isFlawed {
            if isFair, chance(50) {
                jobs[key].group = ModelGroup(name: chance(70) ? 0 : 1, skips: chance(50))
                // Close together, so that the leader finds several of them at once.
                if chance(50) { jobs[key].publishes[0].at = begin + Int64.random(in: 0...100, using: &random) }
            } else if key > 0, chance(30) {
                let upstream = Int.random(in: 0..<key, using: &random)
                // A flawed job frees its key, so it can end twice.
                if !jobs[upstream].isFlawed { jobs[key].after = DependencyRow(upstream: upstream, always: chance(30)) }
            }
            guard jobs[key].group != nil || jobs[key].after != nil else { continue }
            jobs[key].publishes[0].delay = 0
            jobs[key].publishes[0].isBySQL = chance(50)
        }
        var kinds: [Fault.Kind] = [.switchMode, .switchMode]
        for worker in 0..<remoteWorkers {
            kinds += [.crashRemoteWorker(worker), .pauseRemoteWorker(worker), .cutRemoteWorker(worker)]
        }
        for kind in kinds where chance(40) {
            faults.append(
                Fault(
                    at: Int64.random(in: Self.span, using: &random),
                    length: Int64.random(in: 50...4_500, using: &random),
                    kind: kind))
        }
    }

    /// The same plan with a database clock that is set back and forth all the time, so that it also goes back in the few
    /// milliseconds between the publishing of a due job and its claim.
    func withUnsteadyClock() -> Plan {
        var plan = self
        for step in Int64(0)..<400 {
            plan.faults.append(Fault(at: step * 10, length: 0, kind: .setClock(by: step % 2 == 0 ? -500 : 500)))
        }
        return plan
    }

    /// Several workers have repeats of one job, cannot reach the database, and then die. The broker is also down for a moment.
    private mutating func loseRepeats(_ random: inout SplitMix64) {
        let key = Int.random(in: jobs.indices, using: &random)
        let begin = Int64.random(in: 300...2_000, using: &random)
        jobs[key].publishes = [0, 10, 20].map { Publish(at: begin + $0 * Int64.random(in: 1...3, using: &random)) }
        jobs[key].isFlawed = false
        jobs[key].duration = Int64.random(in: 1_500...3_000, using: &random)
        let survivor = Int.random(in: 0..<workers, using: &random)
        for worker in 0..<workers where worker != survivor {
            faults.append(Fault(at: begin - 10, length: 2_000, kind: .cutWorkerFromDatabase(worker)))
            faults.append(
                Fault(
                    at: begin + Int64.random(in: 300...900, using: &random), length: 2_000, kind: .crashWorker(worker)))
        }
        faults.append(Fault(at: begin + 200, length: 60, kind: .brokerOutage))
    }

    /// Several jobs need the same lock, and workers are paused while they hold it.
    private mutating func contendForLock(_ random: inout SplitMix64) {
        for key in jobs.indices where Int.random(in: 0...1, using: &random) == 0 { jobs[key].lock = 0 }
        for worker in 0..<workers - 1 {
            faults.append(
                Fault(
                    at: Int64.random(in: Self.span, using: &random),
                    length: Int64.random(in: 3_000...4_500, using: &random),
                    kind: .pauseWorker(worker)))
        }
    }

    private static func job(_ random: inout SplitMix64) -> JobPlan {
        func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }
        let begin = Int64.random(in: span, using: &random)
        var publishes = [Publish(at: begin, wantsReply: chance(60))]
        if chance(20) { publishes[0].delay = Int64.random(in: 0...2_000, using: &random) }
        while chance(35), publishes.count < 4 {
            publishes.append(
                Publish(
                    at: begin + Int64.random(in: chance(50) ? 0...60 : 0...1_500, using: &random),
                    payload: chance(20) ? 1 : 0,
                    wantsReply: chance(70)))
        }
        var results: [RunResult] = []
        while chance(35), results.count < 4 {
            results.append(random.pick([.transient, .transient, .throttled, .snoozed]))
        }
        results.append(chance(85) ? .succeed : random.pick([.transient, .permanent, .unsafe]))
        // If the ledger does not have the job of an invalid message, the message is only dead-lettered. So invalid jobs are
        // always delayed ones here, which are in the ledger.
        let isFlawed = chance(6)
        if isFlawed { publishes = [Publish(at: begin, delay: Int64.random(in: 1...2_000, using: &random))] }
        for index in publishes.indices where publishes[index].delay != nil { publishes[index].isBySQL = chance(50) }
        let isLong = chance(20)
        return JobPlan(
            publishes: publishes, results: results,
            duration: Int64.random(in: isLong ? 1_000...4_000 : 5...500, using: &random),
            isRepeatable: !chance(15), attemptsMax: Int.random(in: 1...4, using: &random),
            lock: chance(15) ? Int.random(in: 0...1, using: &random) : nil, isPoison: chance(4), isFlawed: isFlawed,
            cancelAt: chance(8) ? begin + Int64.random(in: -300...1_500, using: &random) : nil,
            honoursCancellation: chance(85))
    }

    private static func fault(_ random: inout SplitMix64, workers: Int, dispatchers: Int, jobs: Int) -> Fault {
        let worker = Int.random(in: 0..<workers, using: &random)
        let dispatcher = Int.random(in: 0..<dispatchers, using: &random)
        let key = Int.random(in: 0..<jobs, using: &random)
        let step = random.pick(Step.allCases)
        let kinds: [Fault.Kind] = [
            .crashWorker(worker), .crashWorker(worker), .crashAtStep(step, key: key), .crashAtStep(step, key: key),
            .crashAtStep(step, key: key), .pauseWorker(worker), .pauseWorker(worker), .cutWorkerFromDatabase(worker),
            .cutWorkerFromBroker(worker), .loseLiveness(worker), .drainWorker(worker), .crashDispatcher(dispatcher),
            .pauseDispatcher(dispatcher), .cutDispatcherFromDatabase(dispatcher), .loseLeadership(dispatcher),
            .loseAllSessions, .loseAllSessions, .cutWorkerFromBroker(worker), .databaseOutage, .brokerOutage,
            .losses(Int.random(in: 20...250, using: &random)), .slowness, .resetLiveness(worker),
            .muteDatabase(worker), .stopDatabase, .setClock(by: Int64.random(in: -10_000...60_000, using: &random)),
        ]
        return Fault(
            at: Int64.random(in: span, using: &random),
            length: random.pick([
                Int64.random(in: 50...900, using: &random), Int64.random(in: 900...2_900, using: &random),
                Int64.random(in: 2_900...5_000, using: &random),
            ]), kind: random.pick(kinds))
    }
}
