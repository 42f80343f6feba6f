import AMQPClient
import FleetBroker
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import FoundationEssentials
import Glibc
import PostgresClient
import Synchronization

/// What the harness saw of a fault.
struct FaultOutcome: Sendable {
    /// The job queues that lost their messages.
    enum LostMessages: Sendable { case none, ofSwiftWorkers, all }

    /// Evidence that it happened, such as the process that was killed.
    var evidence: String
    /// When the fault ended, if the harness waited for the recovery after that.
    var ended: Duration?
    /// How long the fleet took to recover; nil if it did not, or if the harness did not wait for it.
    var recovery: Duration?
    /// The jobs that the harness waited for in vain.
    var stuck: [String]
    /// The running jobs that had to survive the fault and did not.
    var interrupted: [String] = []
    var lostMessages = LostMessages.none
    /// The jobs whose results can have been lost with a queue.
    var lostResults: Set<String> = []
    /// The changes of jobs that were committed and then lost.
    var lostChanges: [Observer.Transition] = []
    /// All commits after this time were lost, in seconds since 1970.
    var lostSince: Double?
    /// Since when commits may be lost, according to the fleet's alarm; nil without an alarm.
    var alarmSince: Double?

    init(_ evidence: String, ended: Duration? = nil, recovery: Duration? = nil, stuck: [String] = []) {
        (self.evidence, self.ended, self.recovery, self.stuck) = (evidence, ended, recovery, stuck)
    }
}

/// The record of an injected fault.
struct InjectionRecord: Sendable {
    let injection: Injection
    let began, ended: Duration
    var outcome: FaultOutcome

    var evidence: String { outcome.evidence }

    /// Whether the fault affected this process or its link to one of the servers.
    func hits(_ process: String) -> Bool {
        switch injection.fault {
        case .workerKill, .workerPause, .workerFreeze, .sessionKill, .sessionFreeze: evidence.hasPrefix("\(process) ")
        case .linkMute, .linkReset, .linkDelay, .databaseMute, .livenessReset:
            evidence.contains("between \(process.prefix { $0 != "." }) and ")
        // The ledger forgets that the worker finished its jobs, or stopped in order.
        case .databaseRestore, .databaseFailover: true
        // Any worker can lose its lease before it has connected again.
        case .databaseRestart, .databaseCrash, .databaseDiskFull, .databaseStop, .databaseSwitch, .connectionsFull: true
        default: false
        }
    }
}

/// Injects the faults of a schedule. Each injection returns evidence that it happened. If a fault cannot be injected, the run
/// ends, because a run without its faults proves nothing.
final class Injector: Sendable {
    /// Records that were read before a fault destroyed them.
    struct Saved {
        var deadLetters: [DeadLetter] = []
        var staleWrites: [Observer.StaleWrite] = []
        var deadlocks = 0
        var lostResults: Set<String> = []
    }

    let saved = Mutex(Saved())
    let target: EffectTarget
    let stack: Stack
    let fleet: Supervisors
    let observer: Observer
    let clock: RunClock
    /// The volume for the write-ahead log; nil if the log is with the data.
    let walVolume: SmallVolume?
    private let latest = Mutex("")
    private let records = Mutex<[InjectionRecord]>([])
    private let late = Mutex(Duration.zero)
    private let failure = Mutex<(any Error)?>(nil)

    init(
        stack: Stack, fleet: Supervisors, observer: Observer, clock: RunClock, target: EffectTarget,
        walVolume: SmallVolume?
    ) {
        self.target = target
        self.stack = stack
        self.fleet = fleet
        self.observer = observer
        self.clock = clock
        self.walVolume = walVolume
    }

    var count: Int { records.withLock { $0.count } }
    /// The name of the fault that began last.
    var lastFault: String { latest.withLock { $0 } }
    var done: [InjectionRecord] { records.withLock { $0.sorted { $0.began < $1.began } } }

    /// How long the schedule has stood still so far, because faults took longer than planned.
    var delay: Duration { late.withLock { $0 } }

    /// Runs each injection at its time. If cancelled, it finishes the current injections, so that nothing stays broken, and returns.
    func run(_ plan: ChaosPlan) async throws {
        var tasks: [Task<Void, Never>] = []
        for injection in plan.injections {
            guard await awaitTurn(of: injection, in: plan) else { break }
            // A separate task, so that it is not cancelled with this one.
            tasks.append(
                Task {
                    do { try await carryOut(injection) } catch { failure.withLock { $0 = $0 ?? error } }
                })
        }
        for task in tasks { await task.value }
        if let error = failure.withLock({ $0 }) { throw error }
    }

    /// The schedule stands still until the faults that it has before this one are over. So a slow machine overlaps no faults that
    /// the schedule keeps apart. It stands still a second early, because the producers do too, and the fault must hit running jobs.
    ///
    /// - Returns: false if the run injects no more faults.
    private func awaitTurn(of injection: Injection, in plan: ChaosPlan) async -> Bool {
        let at = Duration.milliseconds(injection.at)
        let earlier = Set(plan.injections.filter { $0.end <= injection.at }.map(\.number))
        var hasFailed: Bool { failure.withLock { $0 != nil } }
        do {
            try await Task.sleep(until: clock.instant(at - .seconds(1) + delay))
            let (since, before) = (clock.now, delay)
            while !hasFailed, !earlier.isSubset(of: records.withLock { $0.map(\.injection.number) }) {
                try await Task.sleep(for: .milliseconds(20))
                late.withLock { $0 = before + clock.now - since }
            }
            try await Task.sleep(until: clock.instant(at + delay))
            return !hasFailed
        } catch {
            return false
        }
    }

    private func carryOut(_ injection: Injection) async throws {
        if injection.part == .broker { try await awaitService(before: injection) }
        if injection.part == .database { await observer.dropCutConnections() }
        latest.withLock { $0 = injection.fault.rawValue }
        let began = clock.now
        let probes = ProbeJobs(injection, observer, target)
        defer { probes.openGate() }
        let outcome: FaultOutcome
        do { outcome = try await perform(injection, probes) } catch {
            throw ChaosError("cannot inject fault \(injection.line): \(error)")
        }
        records.withLock {
            $0.append(
                InjectionRecord(injection: injection, began: began, ended: outcome.ended ?? clock.now, outcome: outcome)
            )
        }
    }

    /// Waits until workers consume jobs again, before the next fault of the broker. This shows that the fleet has recovered.
    /// Also, if a queue is deleted while a node of RabbitMQ 3.10 still starts, the node loses other queues too.
    private func awaitService(before injection: Injection) async throws {
        let queue = FleetBroker.jobsQueue(ChaosSubsystem.name)
        do {
            // Checked twice, since a quorum queue that has just started still counts its old consumers and has no leader yet.
            for _ in 1...2 {
                try await chaosEventually(
                    "workers to consume jobs again", every: .milliseconds(200)
                ) { await observer.consumers(of: queue) > 0 }
                try await Task.sleep(for: .seconds(2))
            }
        } catch let error as ChaosError {
            throw ChaosError("before fault \(injection.line): \(error)")
        }
    }

    private func perform(_ injection: Injection, _ probes: ProbeJobs) async throws -> FaultOutcome {
        let length = Duration.milliseconds(injection.milliseconds)
        let isEven = injection.choice.isMultiple(of: 2)
        let evidence: String
        switch injection.fault {
        case .workerKill, .webKill: evidence = try await kill(supervisor(injection.part))
        case .sessionKill: evidence = try await kill(busySession(injection.part))
        case .sessionFreeze: evidence = try await freeze(busySession(injection.part), for: length)
        case .workerPause, .workerFreeze: evidence = try await freeze(supervisor(injection.part), for: length)
        case .workerDrain, .dispatcherDrain: evidence = try await drain(supervisor(injection.part))
        case .leaderKill: evidence = try await killLeader()
        case .leaderFreeze: evidence = try await freezeLeader(for: length)
        case .workerDiskFull: evidence = try await fillLog(of: supervisor(injection.part), for: length)
        case .workerClock: evidence = try await shiftClock(of: supervisor(injection.part), injection, for: length)
        case .brokerRestart, .brokerKill, .brokerFreeze, .memoryAlarm, .loginRefused:
            evidence = try await injectBrokerFault(injection.fault, for: length)
        case .consumerTimeout: evidence = try await shortenConsumerTimeout(probes, for: length)
        case .nodeKill, .nodeFreeze, .nodePartition, .majorityLoss:
            evidence = try await injectClusterFault(injection, for: length)
        case .databaseRestart, .databaseCrash, .commitCut, .databaseLock, .commitDelay, .connectionsFull,
            .databaseDiskFull, .databaseStop:
            evidence = try await injectDatabaseFault(injection.fault, for: length)
        case .linkMute, .linkReset, .linkDelay, .databaseMute, .livenessReset:
            evidence = try await injectLinkFault(supervisor(injection.part), injection, for: length)
        case .modeSwitch: evidence = try await switchMode(within: length)
        case .queueDelete: return try await deleteQueue()
        case .brokerDiskLost: return try await loseBrokerDisk(probes)
        case .databaseRestore: return try await restoreBackup(probes, purging: isEven, for: length)
        case .databaseFailover: return try await failOver(probes, for: length)
        case .databaseSwitch: return try await switchOver(probes)
        case .leaderCut: return try await cutLeader(probes, silently: isEven)
        case .openTransaction: return try await leaveTransactionsOpen(probes, committing: isEven, for: length)
        }
        return FaultOutcome(evidence)
    }

    private func switchMode(within length: Duration) async throws -> String {
        let (store, name) = (FleetStore(pool: observer.pool), ChaosSubsystem.name)
        let isFair = try await !observer.insist("select from gaia.subsystem where name = '\(name)' and mode = 'fair'")
            .isEmpty
        let modes: [SubsystemMode] = isFair ? [.fifo, .fair, .fifo] : [.fair, .fifo, .fair]
        for mode in modes {
            // An earlier fault can have cut the connection.
            try await chaosEventually("\(name) to be \(mode.rawValue)") {
                (try? await store.setMode(mode, of: name)) == true
            }
            try await Task.sleep(for: length / modes.count)
        }
        return "\(name) was switched to \(modes.map(\.rawValue).joined(separator: ", then "))"
    }

    // MARK: Processes

    private func supervisor(_ part: Fault.Part) throws -> Supervisor {
        guard let supervisor = fleet.all.first(where: { $0.name == part.name }) else {
            throw ChaosError("\(part.name) has no supervisor")
        }
        return supervisor
    }

    /// Gives a session a moment to claim a job, so that the fault usually hits one.
    private func busySession(_ part: Fault.Part) async throws -> Supervisor {
        let session = try supervisor(part)
        let sql =
            "select from gaia.pull_claim c join gaia.worker w on w.id = c.worker where w.name = '\(session.process)'"
        let deadline = ContinuousClock.now + .milliseconds(1_500)
        // The database can be unavailable at this moment.
        while ContinuousClock.now < deadline, (try? await observer.ask(sql))?.isEmpty == true {
            try await Task.sleep(for: .milliseconds(20))
        }
        return session
    }

    private func kill(_ supervisor: Supervisor) async throws -> String {
        let process = supervisor.processName(try await supervisor.signal(SIGKILL, isEnd: true))
        try await chaosEventually("\(process) to end", every: .milliseconds(5)) {
            supervisor.ends.contains { $0.process == process }
        }
        return "\(process) killed"
    }

    private func drain(_ supervisor: Supervisor) async throws -> String {
        let process = supervisor.processName(try await supervisor.signal(SIGTERM, isEnd: true))
        let end: Supervisor.Exit = try await awaitValue("\(process) to drain") {
            supervisor.ends.first { $0.process == process }
        }
        return "\(process) \(end.status)"
    }

    private func freeze(_ supervisor: Supervisor, for length: Duration) async throws -> String {
        let process = supervisor.processName(try await supervisor.pause())
        try await Task.sleep(for: length)
        try await supervisor.signal(SIGCONT)
        return "\(process) stopped for \(length.milliseconds) ms"
    }

    func leader() async throws -> Supervisor {
        try await awaitValue("a dispatcher to lead") { () -> Supervisor? in
            // The database can be unavailable at this moment.
            let name = try? await observer.leader()
            return fleet.dispatchers.first { $0.process == name && $0.processID != nil }
        }
    }

    private func killLeader() async throws -> String {
        let supervisor = try await leader()
        let process = supervisor.process
        let evidence = try await kill(supervisor)
        return try await evidence + ", \(nextLeader(after: process))"
    }

    private func freezeLeader(for length: Duration) async throws -> String {
        let supervisor = try await leader()
        let process = supervisor.processName(try await supervisor.pause())
        let next: String
        do { next = try await nextLeader(after: process) } catch {
            try await supervisor.signal(SIGCONT)
            throw error
        }
        try await Task.sleep(for: length)
        try await supervisor.signal(SIGCONT)
        return "\(process) stopped, \(next)"
    }

    /// The next leader can be the restarted dispatcher, for example if the others still wait to reconnect after an earlier fault.
    private func nextLeader(after name: String) async throws -> String {
        let began = clock.now
        let next: String = try await awaitValue("a leader other than \(name)", every: .milliseconds(10)) {
            () -> String? in
            let leader = try? await observer.leader()
            return leader == name ? nil : leader
        }
        return "\(next) leads after \((clock.now - began).milliseconds) ms"
    }

    private func fillLog(of supervisor: Supervisor, for length: Duration) async throws -> String {
        try await supervisor.set(Supervisor.LaunchOptions(log: "/dev/full"))
        let process = supervisor.process
        try await Task.sleep(for: length)
        let isAlive = supervisor.processID != nil
        try await supervisor.set(Supervisor.LaunchOptions())
        return "\(process) logged to a full device\(isAlive ? "" : " and ended")"
    }

    private func shiftClock(of supervisor: Supervisor, _ injection: Injection, for length: Duration) async throws
        -> String
    {
        let clockLibrary = "\(try Programs.directory())/libClockShift.so"
        guard FileManager.default.fileExists(atPath: clockLibrary) else {
            throw ChaosError(
                "libClockShift.so is not in the program's directory. Build the whole package, or skip this fault with "
                    + "--without worker-clock")
        }
        let shift = injection.choice.isMultiple(of: 2) ? "3600" : "-3600"
        try await supervisor.set(
            Supervisor.LaunchOptions(environment: [
                "LD_PRELOAD": clockLibrary, "GAIA_CLOCK_SHIFT_SECONDS": shift,
            ]))
        try await chaosEventually("libClockShift.so to be loaded in \(supervisor.name)") {
            guard let id = supervisor.processID else { return false }
            return (try? readText("/proc/\(id)/maps"))?.contains("libClockShift") ?? false
        }
        let process = supervisor.process
        try await Task.sleep(for: length)
        try await supervisor.set(Supervisor.LaunchOptions())
        return "the clock of \(process) was \(shift) s off"
    }

    // MARK: Links

    private func injectLinkFault(_ supervisor: Supervisor, _ injection: Injection, for length: Duration) async throws
        -> String
    {
        let isBroker = injection.choice.isMultiple(of: 2) && ![.databaseMute, .livenessReset].contains(injection.fault)
        let links = isBroker ? supervisor.brokerLinks : [supervisor.databaseLink]
        let name = "\(supervisor.name) and \(isBroker ? "broker" : "database")"
        try await chaosEventually("a connection between \(name)") {
            links.reduce(0) { $0 + $1.connections } > 0
        }
        switch injection.fault {
        case .linkReset:
            let count = links.reduce(0) { $0 + $1.reset() }
            return "\(count) connections between \(name) reset"
        case .livenessReset:
            let count = supervisor.databaseLink.orphan(for: length)
            return "\(count) connections between \(name) reset; the server kept them for \(length.milliseconds) ms"
        case .databaseMute:
            supervisor.databaseLink.set(FaultyLink.Impairment(muted: Set(FaultyLink.Direction.allCases)))
        case .linkDelay:
            for link in links { link.set(FaultyLink.Impairment(delay: .milliseconds(500))) }
        default:
            let direction: FaultyLink.Direction = injection.choice % 4 < 2 ? .outbound : .inbound
            for link in links { link.set(FaultyLink.Impairment(muted: [direction])) }
        }
        try await Task.sleep(for: length)
        for link in links { link.set(FaultyLink.Impairment()) }
        return "between \(name)"
    }
}
