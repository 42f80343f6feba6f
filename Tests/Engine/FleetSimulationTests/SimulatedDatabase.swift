import FleetStore

/// A PostgreSQL server with the ledger. Each call is one transaction. It can be lost before or after the commit, and it can
/// commit long after the caller has given up.
final class SimulatedDatabase {
    private unowned let world: World
    private(set) var ledger: LedgerModel
    private var isDown = false
    /// How far the database's clock is ahead.
    private(set) var clockAhead: Int64 = 0
    /// The database hangs until this time.
    private var stoppedUntil: Int64 = 0
    /// Processes whose packets are dropped without an error.
    private var silent: Set<ObjectIdentifier> = []
    /// Sessions whose clients are gone. The server has not noticed it yet.
    private var orphans: Set<Int> = []
    private var cut: [ObjectIdentifier: Int] = [:]
    private var sessions: [Int: Process] = [:]
    private var lastSession = 0

    init(_ world: World, keys: Int) {
        self.world = world
        ledger = LedgerModel(keys: keys, mutants: world.mutants)
        ledger.recheckAfter = Timing.recheck
        ledger.sweepPatience = Timing.sweepPatience
        ledger.isFair = world.plan.isFair
    }

    // MARK: Calls

    /// - Parameters:
    ///   - session: the session that the call uses; nil for any session of a pool.
    ///   - mayBeLate: whether the call can be carried out after the caller has given up.
    ///   - then: gets the answer; nil if it is unknown whether the call took effect.
    func ask<Answer>(
        _ process: Process, _ verb: InvariantChecker.Verb, session: Int? = nil, mayBeLate: Bool = true,
        _ body: @escaping (inout LedgerModel) -> Answer, then: @escaping (Answer?) -> Void
    ) {
        let (fate, life) = (world.drawCallResult(), process.life)
        afterHang { [self] in
            let isOpen = session.map { sessions[$0] != nil && !orphans.contains($0) } ?? true
            guard isReachable(process), isOpen, fate != .lostBefore else {
                return fail(process, life, then)
            }
            if fate == .late {
                fail(process, life, then)
                world.after(world.draw(50...2_500), nil) { [self] in
                    if !isDown, session == nil, mayBeLate { _ = execute(verb, body) }
                }
                return
            }
            let answer = execute(verb, body)
            guard fate != .lostAfter else { return fail(process, life, then) }
            world.after(world.databaseLatency(), process, life: life) { [self] in
                then(isReachable(process) ? answer : nil)
            }
        }
    }

    /// Does something after a delay, but not while the database hangs.
    private func afterHang(_ body: @escaping () -> Void) {
        world.after(max(world.databaseLatency(), stoppedUntil - world.now), nil) { [self] in
            if stoppedUntil > world.now { afterHang(body) } else { body() }
        }
    }

    private func fail<Answer>(_ process: Process, _ life: Int, _ then: @escaping (Answer?) -> Void) {
        let isSilent = silent.contains(ObjectIdentifier(process))
        world.after(world.draw(isSilent ? 500...800 : 5...200), process, life: life) { then(nil) }
    }

    private func execute<Answer>(_ verb: InvariantChecker.Verb, _ body: (inout LedgerModel) -> Answer) -> Answer {
        ledger.now = world.now + clockAhead
        let before = ledger
        let answer = body(&ledger)
        world.checker.saw(verb, before: before, after: ledger)
        return answer
    }

    // MARK: Sessions

    func connect(_ process: Process, then: @escaping (Int?) -> Void) {
        let life = process.life
        afterHang { [self] in
            guard isReachable(process), process.life == life else { return fail(process, life, then) }
            lastSession += 1
            let session = lastSession
            sessions[session] = process
            process.after(world.databaseLatency()) { then(session) }
        }
    }

    /// The server closes a session and releases its locks.
    func close(_ session: Int) {
        guard sessions.removeValue(forKey: session) != nil else { return }
        ledger.now = world.now + clockAhead
        for (worker, holder) in ledger.livenessLocks where holder == session { ledger.livenessLocks[worker] = nil }
        if ledger.leaderLock == session { ledger.leaderLock = nil }
        world.checker.seeLiveness(ledger)
    }

    /// A process has closed a session. The server notices it when the connection works.
    func drop(_ session: Int, by process: Process) {
        if orphans.contains(session) { return }
        world.after(world.draw(1...300), nil) { [self] in
            if isReachable(process) { close(session) } else if sessions[session] != nil { drop(session, by: process) }
        }
    }

    func forget(_ process: Process) {
        for session in sessionsOf(process) {
            world.after(world.draw(0...20), nil) { [self] in close(session) }
        }
    }

    /// The server closes the sessions of a process. The process notices it later.
    func loseSessions(of process: Process, noticedWithin span: Int64) {
        for session in sessionsOf(process) {
            close(session)
            process.after(world.draw(0...span)) { process.sessionLost(session) }
        }
    }

    /// The connections of a process are reset. The server does not notice it yet, and keeps the sessions with their locks.
    func resetSessions(of process: Process, keptFor span: Int64) {
        for session in sessionsOf(process) {
            orphans.insert(session)
            process.after(world.draw(0...50)) { process.sessionLost(session) }
            world.after(span, nil) { [self] in close(session) }
        }
    }

    private func sessionsOf(_ process: Process) -> [Int] {
        sessions.filter { $0.value === process }.map(\.key).sorted()
    }

    /// Ends the session of a leader that hangs, if it still leads in that term.
    func depose(_ sign: LeaderLiveness) {
        world.after(world.databaseLatency(), nil) { [self] in
            let session = Int(sign.session)
            guard !isDown, let leader = sessions[session], ledger.leaderLock == session, ledger.term <= sign.term
            else { return }
            close(session)
            leader.after(world.databaseLatency()) { leader.sessionLost(session) }
        }
    }

    // MARK: Faults

    private func isReachable(_ process: Process) -> Bool { !isDown && cut[ObjectIdentifier(process)] == nil }

    /// Interrupts the network between a process and the server. If it lasts long enough, each side notices it separately.
    func cutOff(_ process: Process, for length: Int64, isSilent: Bool = false) {
        let name = ObjectIdentifier(process)
        cut[name, default: 0] += 1
        if isSilent { silent.insert(name) }
        world.note(.cut, process)
        let (life, began) = (process.life, world.now)
        world.after(Timing.noticed, nil) { [self] in
            if length > Timing.noticed, process.life == life, stoppedUntil < began {
                (process as? SimulatedWorker)?.lookAtDeliveries()
            }
        }
        for session in sessionsOf(process) {
            world.after(world.draw(0...2_000), nil) { [self] in
                if cut[name] != nil { close(session) }
            }
            process.after(world.draw(0...1_000)) { [self] in
                if cut[name] != nil { process.sessionLost(session) }
            }
        }
        world.after(length, nil) { [self] in
            cut[name] = (cut[name] ?? 1) > 1 ? (cut[name] ?? 1) - 1 : nil
            silent.remove(name)
            world.note(.repaired, process)
            // The process now notices which sessions the server has closed.
            process.after(world.draw(0...200)) { process.sessionLost(0) }
        }
    }

    func outage(for length: Int64) {
        if isDown { return }
        isDown = true
        for (session, process) in sessions.sorted(by: { $0.key < $1.key }) {
            close(session)
            process.after(world.draw(0...200)) { process.sessionLost(session) }
        }
        world.after(length, nil) { [self] in
            isDown = false
            ledger.startedAt = world.now + clockAhead
        }
    }

    /// The database hangs for a while. All callers wait.
    func stop(for length: Int64) {
        stoppedUntil = max(stoppedUntil, world.now + length)
        // No worker loses its lease in such a short time.
        if length < 2 * Timing.grace + Timing.poll { return }
        world.after(length, nil) { [self] in
            if stoppedUntil <= world.now { world.checker.databaseStop = world.now - length...world.now }
        }
    }

    func setMode(isFair: Bool) { ledger.isFair = isFair }

    /// Sets the database's clock forward or back.
    func setClock(by step: Int64) { clockAhead += step }

    func isOpen(_ session: Int) -> Bool { sessions[session] != nil && !orphans.contains(session) }
}
