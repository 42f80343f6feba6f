import FleetModel
import FleetStack
import Testing

@testable import FleetChaos

@Suite("Checks of a fault injection run")
struct CheckerTests {
    /// The records of a run without problems: every job runs once, on one worker.
    struct SampleRun: Sendable {
        var workload: Workload
        var journal: [JournalEntry] = []
        var effects: [Effect] = []
        var results: [String: [String: Int]] = [:]
        var ledger: [String: Observer.LedgerRow] = [:]
        var transitions: [Observer.Transition] = []
        var staleWrites: [Observer.StaleWrite] = []
        var injections: [InjectionRecord] = []
        var ends: [Supervisor.Exit] = []
        var footprint = Footprint()
        var deadLetters: [(reason: String, key: String)] = []
        var left = 0
        var deadlocks = 0
        var live = LiveProbe.Record(confirmed: [1, 2], received: [[1, 2]])
        var pipelines: [Pipeline] = []
        var steps: [Observer.StepRecord] = []
        var lastResultAt: [String: Double] = [:]
        var survivors: [String] = []
        let hasPython: Bool

        init(groups: Int = 0, hasPython: Bool = false) {
            self.hasPython = hasPython
            workload = Workload(seed: 7, jobs: 400, groups: groups, hasUnruly: hasPython)
            let enqueued = workload.items.filter {
                !$0.isRolledBack && $0.parent.map { workload[$0].isRolledBack } != true
            }
            for item in enqueued where item.after.isEmpty { addRun(item) }
            for item in enqueued where !item.after.isEmpty {
                switch workload.fate(of: item, state: { ledger[$0]?.state }) {
                case .runs: addRun(item)
                case .waits: addUnrun(item, "scheduled")
                case .isCancelled: addUnrun(item, "cancelled")
                }
            }
            for item in workload.items where item.isRolledBack { note(item, .rolledBack) }
        }

        private mutating func addUnrun(_ item: Workload.Item, _ state: String) {
            note(item, .ok)
            move(item.key, nil, state, token: 0)
            ledger[item.key] = Observer.LedgerRow(state: state, token: 0, attempt: 0, crashes: 0, errors: "[]")
            if state == "cancelled" { results[item.key] = ["chaos/\(item.key)/cancelled": 1] }
        }

        /// A job with upstream jobs that is in this state.
        func downstream(_ state: String, ofHandler: Bool = false) -> Workload.Item {
            let found = workload.items.last { item in
                !item.after.isEmpty && ledger[item.key]?.state == state && (item.parent != nil) == ofHandler
                    && !isUpstream(item)
            }
            guard let found else { preconditionFailure("the seed gives such a job") }
            return found
        }

        private func isUpstream(_ item: Workload.Item) -> Bool {
            workload.items.contains { $0.after.contains { $0.index == item.index } }
        }

        mutating func addRun(_ item: Workload.Item) {
            if item.parent == nil { note(item, .ok) }
            let state =
                switch item.kind {
                case .failing, .poison, .flawed, .hang, .crash: "discarded"
                case .cancelled: "cancelled"
                case .effect, .lock, .once, .pulled, .task, .novel, .parent, .leak: "succeeded"
                }
            let token = item.group == nil ? 1 : Int64(item.index)
            move(item.key, nil, "running", token: token)
            let codes: [Workload.Kind: String] = [.hang: "timeout", .crash: "crash"]
            move(item.key, "running", state, token: token, error: codes[item.kind])
            let steps: [EffectReport.Step] =
                switch item.kind {
                case .effect, .once, .pulled, .task, .novel, .parent, .leak: [.effect]
                case .lock: [.begin, .end]
                case .failing, .poison, .hang, .crash: [.attempt]
                case .cancelled, .flawed: []
                }
            for step in steps { addEffect(item, step, token: token) }
            ledger[item.key] = Observer.LedgerRow(state: state, token: token, attempt: 1, crashes: 0, errors: "[]")
            results[item.key] = ["chaos/\(item.key)/\(state)": 1]
            if item.hasConflict { deadLetters.append(("conflict", item.key)) }
        }

        mutating func note(_ item: Workload.Item, _ outcome: JournalEntry.Outcome) {
            journal.append(
                JournalEntry(
                    at: .seconds(item.index), key: item.key, nonce: "first", route: item.route,
                    outcome: outcome, why: ""))
        }

        mutating func move(
            _ key: String, _ old: String?, _ new: String, token: Int64, oldToken: Int64? = nil, isStolen: Bool = false,
            at: Double = 1, worker: Int64 = 1, error: String? = nil
        ) {
            transitions.append(
                Observer.Transition(
                    at: at, key: key, oldState: old, newState: new, token: token,
                    oldToken: old == nil ? nil : oldToken ?? token, worker: worker, epoch: 1, isStolen: isStolen,
                    application: "worker-1.1", error: error))
        }

        /// Lets the first attempt of a good job end in a crash of its process.
        mutating func crashGoodJob(on worker: Int64) {
            let key = item(.pulled).key
            transitions.removeAll { $0.key == key }
            move(key, nil, "running", token: 1, worker: worker)
            move(key, "running", "retrying", token: 1, worker: worker, error: "crash")
        }

        mutating func addEffect(
            _ item: Workload.Item, _ step: EffectReport.Step, token: Int64, nonce: String = "first",
            lockToken: Int64? = nil, isAccepted: Bool = true, at: Int? = nil
        ) {
            effects.append(
                Effect(
                    at: .seconds(at ?? effects.count), key: item.key, step: step, token: token, nonce: nonce,
                    process: 1, lock: item.kind == .lock ? item.lock : nil,
                    lockToken: item.kind == .lock ? lockToken ?? Int64(item.index) : nil, isAccepted: isAccepted))
        }

        func item(_ kind: Workload.Kind, route: Workload.Route? = nil) -> Workload.Item {
            let plain = workload.items.lazy.filter { $0.kind == kind && !$0.isRolledBack && !$0.hasConflict }
            guard
                let item = plain.first(where: { $0.after.isEmpty && !isUpstream($0) && $0.route == route ?? $0.route })
            else { preconditionFailure("the seed gives one of each kind") }
            return item
        }

        mutating func set(_ kind: Workload.Kind, state: String, token: Int64 = 1, errors: String = "[]") {
            ledger[item(kind).key] = Observer.LedgerRow(
                state: state, token: token, attempt: 1, crashes: 1, errors: errors)
        }

        /// Lets two tasks in one directory run at the same time. The arguments are the ends of their paths.
        mutating func runAtOnce(_ first: String, _ second: String) {
            let tasks = workload.items.filter { $0.kind == .task && !$0.isRolledBack && !isUpstream($0) }
            let pairs = tasks.filter { $0.path == $0.lock + first }.flatMap { one in
                tasks.filter { $0.key != one.key && $0.path == one.lock + second }.map { [one.key, $0.key] }
            }
            guard let keys = pairs.first else { preconditionFailure("the seed gives two such tasks") }
            transitions.removeAll { keys.contains($0.key) }
            for key in keys { move(key, "queued", "running", token: 1, oldToken: 0) }
            for key in keys { move(key, "running", "succeeded", token: 1) }
        }

        /// The first two jobs of a group.
        var pair: (first: Workload.Item, second: Workload.Item) {
            let jobs = workload.items.filter { $0.group == 0 }
            return (jobs[0], jobs[1])
        }

        /// Removes all records of a job except the producer's.
        mutating func forget(_ key: String) {
            (ledger[key], results[key]) = (nil, nil)
            transitions.removeAll { $0.key == key }
            effects.removeAll { $0.key == key }
        }

        mutating func inject(
            _ fault: Fault, at began: Int, _ evidence: String = "", _ change: (inout FaultOutcome) -> Void = { _ in }
        ) {
            var outcome = FaultOutcome(evidence)
            change(&outcome)
            let injection = Injection(
                number: injections.count + 1, at: began * 1_000, fault: fault, part: .broker, milliseconds: 0, choice: 0
            )
            injections.append(
                InjectionRecord(
                    injection: injection, began: .seconds(began), ended: .seconds(began), outcome: outcome))
        }

        var violations: [Violation] {
            Checker(
                Evidence(
                    workload: workload, journal: journal, effects: effects, results: results, ledger: ledger,
                    transitions: transitions,
                    workerNames: [1: "worker-1.1", 9: "session-1.1", 10: "session-2.1", 11: "session-3.1"],
                    staleWrites: staleWrites,
                    injections: injections,
                    ends: ends, footprint: footprint, connectionsMax: 66, deadLetters: deadLetters,
                    leftInQueues: left, deadlocks: deadlocks, epoch: 0, live: live, pipelines: pipelines, steps: steps,
                    lastResultAt: lastResultAt, hasPython: hasPython, survivors: survivors)
            ).violations()
        }
    }

    @Test("A run without problems has no violation")
    func clean() {
        let violations = SampleRun().violations
        #expect(violations.isEmpty, "\(violations)")
    }

    /// A problem in the records, and the guarantee that it violates.
    struct Defect: Sendable, CustomStringConvertible {
        let description: String
        let invariant: String
        let happen: @Sendable (inout SampleRun) -> Void

        init(_ description: String, breaks invariant: String, _ happen: @escaping @Sendable (inout SampleRun) -> Void) {
            self.description = description
            self.invariant = invariant
            self.happen = happen
        }
    }

    private static let defects = pipelineDefects + jobDefects + unrulyDefects

    private static let unrulyDefects = [
        Defect("a program that outlives its job", breaks: "unruly jobs harm no others") { $0.survivors = ["hang-1"] },
        Defect("a good job that crashes in a process of its own", breaks: "unruly jobs harm no others") { run in
            run = SampleRun(hasPython: true)
            run.crashGoodJob(on: 10)
        },
        Defect("hanging jobs that never began", breaks: "unruly jobs harm no others") { run in
            run = SampleRun(hasPython: true)
            run.effects.removeAll { $0.key.hasPrefix("hang-") }
        },
        Defect("crashing jobs that end with another error", breaks: "unruly jobs harm no others") { run in
            run = SampleRun(hasPython: true)
            for index in run.transitions.indices where run.transitions[index].error == "crash" {
                run.transitions[index].error = "timeout"
            }
        },
    ]

    private static let jobDefects = [
        Defect("a confirmed job that is not in the ledger", breaks: "no confirmed job is lost") { run in
            run.forget(run.item(.effect).key)
        },
        Defect("a job that stays queued", breaks: "every job in the ledger ends") { $0.set(.effect, state: "queued") },
        Defect("a job that ends twice", breaks: "a job ends once") {
            $0.move($0.item(.effect).key, "running", "succeeded", token: 1)
        },
        Defect("a job that runs again after its end", breaks: "a job ends once") {
            $0.move($0.item(.effect).key, "succeeded", "running", token: 2, oldToken: 1)
        },
        Defect("a discarded job that should succeed", breaks: "jobs end in the right state") {
            $0.set(.effect, state: "discarded")
            $0.results[$0.item(.effect).key] = ["chaos/\($0.item(.effect).key)/discarded": 1]
        },
        Defect("a success without an effect", breaks: "successful jobs had an effect") { run in
            let key = run.item(.effect).key
            run.effects.removeAll { $0.key == key }
        },
        Defect("a success with a token that had no effect", breaks: "successful jobs had an effect") {
            $0.set(.effect, state: "succeeded", token: 2)
        },
        Defect("a job with a lock and without its last effect", breaks: "successful jobs had an effect") { run in
            let key = run.item(.lock).key
            run.effects.removeAll { $0.key == key && $0.step == .end }
        },
        Defect("a job that still runs after another worker's claim", breaks: "no job runs past its worker's lease") {
            run in
            let item = run.item(.effect)
            run.transitions.removeAll { $0.key == item.key }
            run.effects.removeAll { $0.key == item.key }
            run.move(item.key, nil, "running", token: 1)
            run.move(item.key, "running", "running", token: 2, oldToken: 1, worker: 2)
            run.move(item.key, "running", "succeeded", token: 2, worker: 2)
            run.set(.effect, state: "succeeded", token: 2)
            for token in Int64(1)...2 { run.addEffect(item, .effect, token: token) }
        },
        Defect("two effects for one claim", breaks: "repeated effects are explained") {
            $0.addEffect($0.item(.effect), .effect, token: 1)
        },
        Defect("an effect for a claim that is not in the ledger", breaks: "repeated effects are explained") {
            $0.addEffect($0.item(.effect), .effect, token: 9)
        },
        Defect("a second effect of a job that must not be repeated", breaks: "unrepeatable jobs run at most once") {
            $0.set(.once, state: "succeeded", token: 2)
            $0.addEffect($0.item(.once), .effect, token: 2)
        },
        Defect("an effect of a job that was not enqueued", breaks: "only enqueued jobs run") { run in
            let key = run.item(.effect).key
            run.journal.removeAll { $0.key == key }
        },
        Defect("an effect of a job whose enqueue failed", breaks: "only enqueued jobs run") { run in
            let item = run.item(.effect)
            run.journal.removeAll { $0.key == item.key }
            run.note(item, .failed)
        },
        Defect("an effect of a job whose transaction was rolled back", breaks: "only enqueued jobs run") {
            run in
            let item = run.item(.effect)
            run.journal.removeAll { $0.key == item.key }
            run.note(item, .rolledBack)
        },
        Defect("a claim that does not raise the token", breaks: "tokens rise") {
            $0.transitions.insert(
                Observer.Transition(
                    at: 0, key: $0.item(.effect).key, oldState: "queued", newState: "running", token: 1, oldToken: 1,
                    worker: 1, epoch: 1, isStolen: false, application: ""), at: 0)
        },
        Defect("a target that accepts a lower token after a higher one", breaks: "tokens rise") { run in
            let item = run.item(.effect)
            run.effects.removeAll { $0.key == item.key }
            run.set(.effect, state: "succeeded", token: 2)
            run.addEffect(item, .effect, token: 2)
            run.addEffect(item, .effect, token: 1)
        },
        Defect("two jobs with the same token of a lock", breaks: "a lock has one owner") { run in
            let other = run.item(.lock)
            guard
                let same = run.workload.items.first(where: {
                    $0.kind == .lock && $0.lock == other.lock && $0.key != other.key && !$0.isRolledBack
                })
            else { preconditionFailure("the seed gives two jobs for a lock") }
            run.effects.removeAll { $0.key == same.key && $0.step == .begin }
            run.addEffect(same, .begin, token: 1, lockToken: Int64(other.index))
        },
        Defect("a job claimed from a worker with a valid lease", breaks: "live workers keep their jobs") { run in
            let item = run.item(.effect)
            run.transitions.removeAll { $0.key == item.key }
            run.move(item.key, nil, "running", token: 1)
            run.move(item.key, "running", "running", token: 2, oldToken: 1, isStolen: true)
            run.move(item.key, "running", "succeeded", token: 2)
            run.set(.effect, state: "succeeded", token: 2)
            run.addEffect(item, .effect, token: 2)
        },
        Defect("a job that ends without a result", breaks: "each finished job has a result with one id") {
            $0.results[$0.item(.effect).key] = nil
        },
        Defect("results with two ids", breaks: "each finished job has a result with one id") {
            $0.results[$0.item(.effect).key]?["another/succeeded"] = 1
        },
        Defect("a result that differs from the ledger", breaks: "each finished job has a result with one id") {
            $0.results[$0.item(.effect).key] = ["chaos/k/discarded": 1]
        },
        Defect("effects of two jobs with the same key", breaks: "only one job per key runs") {
            $0.set(.effect, state: "succeeded", token: 2)
            $0.addEffect($0.item(.effect), .effect, token: 2, nonce: "other")
        },
        Defect("a good message in gaia.dead as poison", breaks: "good jobs are not discarded") {
            $0.deadLetters.append(("poison", $0.item(.effect).key))
        },
        Defect("a good message in gaia.dead as a conflict", breaks: "good jobs are not discarded") {
            $0.deadLetters.append(("conflict", $0.item(.effect).key))
        },
        Defect("a job discarded for crashes that it did not cause", breaks: "good jobs are not discarded") {
            $0.set(.failing, state: "discarded", errors: #"[{"at": "now", "code": "poison", "attempt": 1}]"#)
        },
        Defect("a write of a dispatcher that no longer leads", breaks: "only the leader writes") {
            $0.staleWrites.append(
                Observer.StaleWrite(
                    what: "DELETE of scheduled_job", application: "dispatcher-1", leader: "dispatcher-2"))
        },
        Defect("a job that stays queued without a confirmed enqueue", breaks: "every job in the ledger ends") { run in
            let item = run.item(.effect)
            run.journal.removeAll { $0.key == item.key }
            run.note(item, .unknown)
            run.set(.effect, state: "queued")
        },
        Defect("a job that is stuck until a later fault frees it", breaks: "the fleet recovers by itself") {
            $0.inject(.leaderCut, at: 1) { $0.stuck = ["probe-1-due-1"] }
        },
        Defect("a failover without an alarm", breaks: "lost commits raise an alarm") {
            $0.inject(.databaseFailover, at: 9) { $0.lostSince = 5 }
        },
        Defect("an alarm that names a time after the first lost commit", breaks: "lost commits raise an alarm") {
            $0.inject(.databaseRestore, at: 9) { ($0.lostSince, $0.alarmSince) = (5, 6) }
        },
        Defect("a job that a planned switch interrupts", breaks: "a planned switch cancels no job") {
            $0.inject(.databaseSwitch, at: 1) { $0.interrupted = ["probe-1-held-1"] }
        },
        Defect("a worker that uses too much memory", breaks: "memory, descriptors, threads bounded") {
            $0.footprint.add(.memory, 1_024, of: "worker-1.1")
        },
        Defect("too many database connections", breaks: "memory, descriptors, threads bounded") {
            $0.footprint.connections = 67
        },
        Defect("a process that crashes", breaks: "no process ends unexpectedly") {
            $0.ends.append(
                Supervisor.Exit(at: .zero, process: "worker-1.1", status: .signalled(11), wasRequested: false))
        },
        Defect("a process killed by neither the harness nor a job", breaks: "no process ends unexpectedly") { run in
            let deaths = run.effects.count { $0.step == .attempt } + 1
            for _ in 0..<deaths {
                run.ends.append(Supervisor.Exit(at: .zero, process: "w", status: .signalled(9), wasRequested: false))
            }
        },
        Defect("a process that ends with status 0 without a reason", breaks: "no process ends unexpectedly") {
            $0.ends.append(Supervisor.Exit(at: .zero, process: "worker-1.1", status: .exited(0), wasRequested: false))
        },
        Defect(
            "a process that was ready and ends because a server is unavailable", breaks: "no process ends unexpectedly"
        ) {
            $0.ends.append(
                Supervisor.Exit(
                    at: .zero, process: "worker-1.1", status: .exited(69), wasRequested: false, wasReady: true))
        },
        Defect("messages left in a queue", breaks: "nothing is left in the queues or the backlog") { $0.left = 1 },
        Defect("a result that is published again without a cause", breaks: "repeated results are explained") {
            let key = $0.item(.effect).key
            $0.results[key] = $0.results[key]?.mapValues { $0 + 1 }
        },
        Defect("a deadlock", breaks: "transactions do not deadlock") { $0.deadlocks = 1 },
        Defect("a live event that arrives twice", breaks: "live events arrive once and in order") {
            $0.live.received = [[1, 1, 2]]
        },
        Defect("two running tasks for one file", breaks: "tasks with overlapping paths never run at once") {
            $0.runAtOnce("/a", "/a")
        },
        Defect(
            "running tasks for a directory and a file in it", breaks: "tasks with overlapping paths never run at once"
        ) { $0.runAtOnce("", "/a") },
        Defect("a pull job that is missing after another queue was deleted", breaks: "no confirmed job is lost") {
            run in
            run.forget(run.item(.pulled, route: .broker).key)
            run.inject(.queueDelete, at: 1_000) { $0.lostMessages = .ofSwiftWorkers }
        },
        Defect("a job that starts before its upstream jobs end", breaks: "jobs start after their upstream jobs") {
            run in
            let key = run.downstream("succeeded").key
            run.transitions = run.transitions.filter { $0.key == key } + run.transitions.filter { $0.key != key }
        },
        Defect("a blocked job that runs", breaks: "jobs start after their upstream jobs") { run in
            let item = run.downstream("scheduled")
            run.forget(item.key)
            run.addRun(item)
        },
        Defect("two jobs of a group that overlap", breaks: "groups run in order, one job at a time") { run in
            run = SampleRun(groups: 4)
            run.addEffect(run.pair.first, .begin, token: Int64(run.pair.first.index))
        },
        Defect("two jobs of a group with one token", breaks: "groups run in order, one job at a time") { run in
            run = SampleRun(groups: 4)
            run.addEffect(run.pair.second, .begin, token: Int64(run.pair.first.index), isAccepted: false)
        },
        Defect("a job that is never released", breaks: "every job in the ledger ends") { run in
            let key = run.downstream("succeeded").key
            run.forget(key)
            run.ledger[key] = Observer.LedgerRow(state: "scheduled", token: 0, attempt: 0, crashes: 0, errors: "[]")
        },
        Defect("a job that a successful handler has lost", breaks: "no confirmed job is lost") { run in
            run.forget(run.downstream("succeeded", ofHandler: true).key)
        },
    ]

    @Test("A job of a group can run again after a later one, if a restore has lost the claim of that")
    func restoredGroup() {
        var run = SampleRun(groups: 4)
        #expect(run.violations.isEmpty, "\(run.violations)")
        let second = run.pair.second
        run.addEffect(second, .begin, token: 0, at: 0)
        run.effects.insert(run.effects.removeLast(), at: 0)
        #expect(run.violations.contains { $0.invariant.hasPrefix("groups run in order") })
        run.move(second.key, "queued", "running", token: 0, at: 0)
        let lost = run.transitions.removeLast()
        run.inject(.databaseRestore, at: 0) { $0.lostChanges = [lost] }
        #expect(run.violations.isEmpty, "\(run.violations)")
    }

    @Test("A failover does not excuse a lost child of a successful job, nor the job that has not waited for that child")
    func lostLink() throws {
        var run = SampleRun()
        let part = run.workload[try #require(run.downstream("succeeded", ofHandler: true).after.last).index]
        run.forget(part.key)
        run.move(part.key, nil, "queued", token: 0, at: 0)
        let lost = run.transitions.removeLast()
        run.inject(.databaseFailover, at: 0) { $0.lostChanges = [lost] }
        let broken = Set(run.violations.map(\.invariant))
        #expect(broken.isSuperset(of: ["jobs start after their upstream jobs", "no confirmed job is lost"]))
    }

    @Test("Tasks for different files of one directory can run at the same time")
    func separatePaths() {
        var run = SampleRun()
        run.runAtOnce("/a", "/b")
        #expect(run.violations.isEmpty)
    }

    @Test("Each problem is reported as a violation of exactly one guarantee", arguments: defects)
    func detects(defect: Defect) {
        var run = SampleRun()
        defect.happen(&run)
        let broken = Set(run.violations.map(\.invariant))
        #expect(broken == [defect.invariant])
    }

    @Test("Only the result of a pull job can be repeated without a fault, and only after a second")
    func slowConfirm() {
        func broken(_ kind: Workload.Kind, after seconds: Double) -> [String] {
            var run = SampleRun()
            let key = run.item(kind).key
            run.results[key] = ["chaos/\(key)/succeeded": 2]
            run.lastResultAt[key] = 1 + seconds
            return run.violations.map(\.invariant)
        }
        #expect(broken(.pulled, after: 1.5).isEmpty)
        #expect(broken(.pulled, after: 0.5) == ["repeated results are explained"])
        #expect(broken(.effect, after: 1.5) == ["repeated results are explained"])
    }

    @Test("A crash can interrupt a good job that shares its process")
    func sharedProcess() {
        var run = SampleRun(hasPython: true)
        run.crashGoodJob(on: 11)
        let violations = run.violations
        #expect(violations.isEmpty, "\(violations)")
    }

    @Test("A pause of a Python worker excuses no effect after the lease, because its handlers are not paused")
    func pausedPython() {
        func broken(worker: Int64, _ name: String) -> [String] {
            var run = SampleRun(hasPython: true)
            let item = run.item(.pulled)
            run.transitions.removeAll { $0.key == item.key }
            run.effects.removeAll { $0.key == item.key }
            run.move(item.key, nil, "running", token: 1, at: 1, worker: worker)
            run.move(item.key, "running", "running", token: 2, oldToken: 1, at: 8)
            run.move(item.key, "running", "succeeded", token: 2, at: 9)
            run.set(.pulled, state: "succeeded", token: 2)
            run.addEffect(item, .effect, token: 2, at: 8)
            run.addEffect(item, .effect, token: 1, isAccepted: false, at: 20)
            run.inject(.sessionFreeze, at: 2, "\(name) stopped for 7000 ms")
            return run.violations.map(\.invariant)
        }
        #expect(broken(worker: 9, "session-1.1").isEmpty)
        #expect(broken(worker: 10, "session-2.1") == ["no job runs past its worker's lease"])
    }

    @Test("These tests cover every guarantee")
    func complete() { #expect(Set(Self.defects.map(\.invariant)).count == Checker.invariants) }

    @Test("A job lost with its deleted queue is no violation, but one confirmed after that is")
    func deletedQueue() {
        var run = SampleRun()
        let item = run.item(.effect, route: .broker)
        run.forget(item.key)
        run.inject(.queueDelete, at: item.index + 1) { $0.lostMessages = .ofSwiftWorkers }
        #expect(run.violations.isEmpty)
        run.injections = []
        run.inject(.queueDelete, at: item.index - 1) { $0.lostMessages = .ofSwiftWorkers }
        #expect(run.violations.map(\.invariant) == ["no confirmed job is lost"])
    }

    @Test(
        "A job discarded after a fault was injected into its worker is no violation, but one without a fault is")
    func takenForPoison() {
        func broken(_ struck: String, at: Int, by fault: Fault = .workerFreeze) -> Set<String> {
            var run = SampleRun()
            let key = run.item(.effect).key
            run.set(
                .effect, state: "discarded", token: 3, errors: #"[{"at": "now", "code": "poison", "attempt": 1}]"#)
            run.results[key] = ["chaos/\(key)/discarded": 1]
            run.transitions.removeAll { $0.key == key }
            run.move(key, nil, "running", token: 1, at: 10)
            run.move(key, "running", "running", token: 2, oldToken: 1, at: 20)
            run.move(key, "running", "running", token: 3, oldToken: 2, at: 30)
            run.move(key, "running", "discarded", token: 3, at: 38)
            run.inject(fault, at: at, struck)
            return Set(run.violations.map(\.invariant))
        }
        #expect(broken("worker-1.1 stopped for 8000 ms", at: 31).isEmpty)
        #expect(broken("between worker-1 and database", at: 31, by: .linkMute).isEmpty)
        let violated: Set<String> = ["jobs end in the right state", "good jobs are not discarded"]
        #expect(broken("worker-1.2 stopped for 8000 ms", at: 31) == violated)
        #expect(broken("between worker-2 and database", at: 31, by: .linkMute) == violated)
        #expect(broken("worker-1.1 stopped for 8000 ms", at: 25) == violated)
        #expect(broken("worker-1.1 stopped for 8000 ms", at: 39) == violated)
        #expect(broken("worker-1.1 exited(0)", at: 31, by: .workerDrain) == violated)
    }
}
