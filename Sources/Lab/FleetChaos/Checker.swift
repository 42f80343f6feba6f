import FleetModel
import FleetStack

/// A guarantee that was violated, and the jobs concerned.
package struct Violation: Sendable, Codable {
    package let invariant: String
    package let text: String
    /// Some of the jobs concerned.
    package let keys: [String]
}

/// All records of a run.
struct Evidence: Sendable {
    let workload: Workload
    let journal: [JournalEntry]
    let effects: [Effect]
    /// The ids of each job's results, and how often each was received.
    let results: [String: [String: Int]]
    let ledger: [String: Observer.LedgerRow]
    let transitions: [Observer.Transition]
    /// The worker's name by its id in `gaia.worker`.
    let workerNames: [Int64: String]
    let staleWrites: [Observer.StaleWrite]
    let injections: [InjectionRecord]
    let ends: [Supervisor.Exit]
    let footprint: Footprint
    /// The limit for the fleet's connections to the database.
    let connectionsMax: Int
    /// The messages in `gaia.dead`.
    let deadLetters: [(reason: String, key: String)]
    /// Messages, and rows of the backlog.
    let leftInQueues: Int
    /// The deadlocks that PostgreSQL counted.
    let deadlocks: Int
    /// The database's time when the load began.
    let epoch: Double
    var live = LiveProbe.Record()
    /// The pipelines that were started.
    var pipelines: [Pipeline] = []
    var steps: [Observer.StepRecord] = []
    /// When the last result of each job arrived, in seconds since 1970.
    var lastResultAt: [String: Double] = [:]
    var hasPython = false
    /// The unruly jobs whose process or program has not ended.
    var survivors: [String] = []
}

/// Checks the records of a run against the guarantees.
struct Checker: Sendable {
    let evidence: Evidence
    let losses: Losses
    private let byKey: [String: Workload.Item]
    private let transitions: [String: [Observer.Transition]]
    let effects: [String: [Effect]]
    private let acknowledged: Set<String>
    /// The jobs of handlers that have run.
    private let possibleChildren: Set<String>

    init(_ evidence: Evidence) {
        self.evidence = evidence
        let losses = Losses(evidence.injections, evidence.workload, evidence.journal)
        self.losses = losses
        byKey = Dictionary(uniqueKeysWithValues: evidence.workload.items.map { ($0.key, $0) })
        transitions = Dictionary(grouping: evidence.transitions, by: \.key)
        effects = Dictionary(grouping: evidence.effects, by: \.key)
        func children(ofParents isIncluded: (String) -> Bool) -> Set<String> {
            let items = evidence.workload.items.filter {
                $0.parent.map { isIncluded(evidence.workload[$0].key) } ?? false
            }
            return Set(items.map(\.key))
        }
        acknowledged = children { evidence.ledger[$0]?.state == "succeeded" }.union(
            evidence.journal.filter { $0.outcome == .ok }.map(\.key))
        possibleChildren = children {
            evidence.ledger[$0]?.token ?? 0 > 0 || losses.changes(of: $0).contains(where: \.isClaim)
        }
    }

    /// Checks all guarantees.
    func violations() -> [Violation] {
        [
            ("no confirmed job is lost", noJobIsLost()), ("every job in the ledger ends", everyJobEnds()),
            ("a job ends once", endsOnce()),
            ("jobs end in the right state", endsAsItShould() + pipelinesEndAsPlanned()),
            ("successful jobs had an effect", successMeansEffect()),
            ("repeated effects are explained", repeatsAreExplained()),
            ("unrepeatable jobs run at most once", unrepeatable()),
            ("only enqueued jobs run", onlyEnqueuedJobsRun()), ("tokens rise", tokensRise()),
            ("a lock has one owner", lockTokens()), ("live workers keep their jobs", ownersKeepJobs()),
            ("no job runs past its worker's lease", ownersStop()),
            ("each finished job has a result with one id", results()),
            ("repeated results are explained", repeatedResults()), ("only one job per key runs", conflicts()),
            ("good jobs are not discarded", goodJobs()), ("only the leader writes", staleLeaders()),
            ("the fleet recovers by itself", recoveries()), ("lost commits raise an alarm", alarms()),
            ("a planned switch cancels no job", interruptions()),
            ("memory, descriptors, threads bounded", bounds()),
            ("no process ends unexpectedly", processes()),
            ("nothing is left in the queues or the backlog", leftovers()),
            ("transactions do not deadlock", deadlocks()),
            ("tasks with overlapping paths never run at once", overlappingTasks()),
            ("live events arrive once and in order", liveEvents()),
            ("jobs start after their upstream jobs", workflowOrder()),
            ("groups run in order, one job at a time", groupOrder()),
            ("recorded steps do not run again", recordedSteps()),
            ("unrepeatable steps run at most once", unrepeatableSteps()),
            ("signals arrive once and in order", signalsArrive()),
            ("clean-up jobs run once and last", cleanUps()),
            ("unruly jobs harm no others", unrulyJobs()),
        ].flatMap { name, found in
            found.map { Violation(invariant: name, text: $0.text, keys: $0.keys) }
        }
    }

    static let invariants = 33

    typealias Finding = (text: String, keys: [String])

    /// One finding for all jobs with the same violation.
    func finding(_ keys: some Sequence<String>, _ text: (Int) -> String) -> [Finding] {
        let all = Array(keys).sorted()
        return all.isEmpty ? [] : [(text(all.count), Array(all.prefix(5)))]
    }

    private func liveEvents() -> [Finding] { evidence.live.faults.map { ($0, []) } }

    // MARK: Final states

    private func fate(_ key: String) -> Workload.Fate? {
        byKey[key].map { item in evidence.workload.fate(of: item) { evidence.ledger[$0]?.state } }
    }

    private func noJobIsLost() -> [Finding] {
        func isExcused(_ key: String) -> Bool {
            // If the ledger has the success of a parent, it must have the children too, whatever it has lost.
            let parent = byKey[key]?.parent.flatMap { evidence.ledger[evidence.workload[$0].key] }
            return losses.canHaveLost(key) && parent?.state != "succeeded"
        }
        let absent = acknowledged.filter { evidence.ledger[$0] == nil && !isExcused($0) }
        return finding(absent) { "\($0) confirmed jobs are not in the ledger" }
    }

    /// No fault excuses a job from this.
    private func everyJobEnds() -> [Finding] {
        let open = evidence.ledger.filter { !Observer.Transition.ends.contains($1.state) && fate($0) != .waits }
        return finding(open.keys.filter { !Pipeline.has($0) } + openPipelineJobs) { "\($0) jobs have not ended" }
    }

    private func endsOnce() -> [Finding] {
        // A flawed job does not keep its key. If its enqueue is repeated after a lost answer, that is a new job. Probe jobs are
        // retried, and indeterminate steps are resolved.
        let transitions = self.transitions.filter { byKey[$0.key]?.kind != .flawed && !ProbeJobs.isProbe($0.key) }
            .mapValues { $0.filter { !(Pipeline.has($0.key) && $0.newState == "indeterminate") } }
        let several = transitions.filter { $0.value.filter(\.isEnd).count > 1 }.keys
        let left = transitions.filter { _, lines in zip(lines, lines.dropFirst()).contains { $0.0.isEnd } }.keys
        return finding(several) { "\($0) jobs ended more than once" }
            + finding(left) { "\($0) jobs changed their state after they had ended" }
    }

    /// The final states that are correct for a kind of job.
    private static func expectedStates(_ kind: Workload.Kind) -> Set<String> {
        switch kind {
        case .effect, .lock, .pulled, .task, .novel, .parent, .leak: ["succeeded"]
        case .once: ["succeeded", "indeterminate"]
        case .failing, .poison, .flawed, .hang, .crash: ["discarded"]
        case .cancelled: ["cancelled"]
        }
    }

    private static func isDiscardedAsPoison(_ row: Observer.LedgerRow) -> Bool {
        row.state == "discarded" && row.errors.contains(#""code": "poison""#)
    }

    /// Whether a good job was discarded because three of its workers were lost. After two losses, which other jobs can cause, a
    /// job runs alone on a worker. If the harness kills that worker too, the fleet cannot know that the job is not to blame.
    func isTakenForPoison(_ key: String) -> Bool {
        guard let row = evidence.ledger[key], Self.isDiscardedAsPoison(row), let lines = transitions[key],
            let last = lines.lastIndex(where: { $0.newState == "running" }),
            let worker = lines[last].worker.flatMap({ evidence.workerNames[$0] })
        else { return false }
        let claimed = lines[last].at - evidence.epoch
        let lost = lines[(last + 1)...].first.map { $0.at - evidence.epoch } ?? .infinity
        return evidence.injections.contains {
            $0.hits(worker) && $0.began.inSeconds < lost && $0.ended.inSeconds > claimed
        }
    }

    private func endsAsItShould() -> [Finding] {
        let wrong = evidence.ledger.filter { key, row in
            guard let item = byKey[key], Observer.Transition.ends.contains(row.state) else { return false }
            if fate(key) == .isCancelled { return row.state != "cancelled" }
            return !Self.expectedStates(item.kind).contains(row.state) && !isTakenForPoison(key)
        }.keys
        return finding(wrong) { "\($0) jobs ended in the wrong state" }
    }

    // MARK: Effects

    private func successMeansEffect() -> [Finding] {
        let without = evidence.ledger.filter { key, row in
            guard let item = byKey[key], row.state == "succeeded" else { return false }
            let steps: [EffectReport.Step] = item.kind == .lock ? [.begin, .end] : [.effect]
            // The effect must have the token of the success in the ledger.
            return !steps.allSatisfy { step in
                (effects[key] ?? []).contains { $0.step == step && $0.isAccepted && $0.token == row.token }
            }
        }.keys
        return finding(without) { "\($0) jobs succeeded without an effect with the same token" }
    }

    /// At most one effect for each claim. A repeated effect is correct only after another claim, which raises the token.
    private func repeatsAreExplained() -> [Finding] {
        let unexplained = effects.filter { key, effects in
            Dictionary(grouping: effects) { "\($0.step) \($0.stepName ?? "") \($0.token)" }.contains {
                $0.value.count > 1
            }
                || effects.contains { $0.token > evidence.ledger[key]?.token ?? 0 && !losses.hasClaim(of: $0) }
        }.keys
        return finding(unexplained) { "\($0) jobs had two effects for one claim, or an effect without a claim" }
    }

    private func unrepeatable() -> [Finding] {
        let repeated = effects.filter { key, effects in
            byKey[key]?.kind == .once && effects.count { !losses.hasClaim(of: $0) } > 1
        }.keys
        return finding(repeated) { "\($0) jobs were repeated although they must not be" }
    }

    private func onlyEnqueuedJobsRun() -> [Finding] {
        let known = possibleChildren.union(evidence.journal.map(\.key))
        let possible = possibleChildren.union(
            evidence.journal.filter { [.ok, .unknown].contains($0.outcome) }.map(\.key))
        let unknown = Set(effects.keys).union(evidence.ledger.keys).subtracting(known)
            .subtracting(evidence.pipelines.flatMap(\.keys)).filter { !ProbeJobs.isProbe($0) }
        let refused = Set(effects.keys).union(evidence.ledger.keys).intersection(known).subtracting(possible)
        return finding(unknown) { "\($0) jobs were never enqueued" }
            + finding(refused) { "\($0) jobs ran although their enqueue had failed or was rolled back" }
    }

    private func conflicts() -> [Finding] {
        let both = effects.filter { Set($0.value.filter { !losses.hasClaim(of: $0) }.map(\.nonce)).count > 1 }.keys
        return finding(both) { "for \($0) keys, two different jobs ran" }
    }

    // MARK: Claims

    /// All claims of a job in the order of time, also those that were lost.
    private func claims(of key: String) -> [Observer.Transition] {
        (losses.changes(of: key) + (transitions[key] ?? [])).filter(\.isClaim).sorted { $0.at < $1.at }
    }

    private func tokensRise() -> [Finding] {
        let falling = Set(transitions.keys).union(losses.changes.map(\.key)).filter { key in
            let tokens = claims(of: key).map(\.token)
            return zip(tokens, tokens.dropFirst()).contains { $0 >= $1 }
                || (transitions[key] ?? []).contains { line in
                    line.oldToken.map { line.token < $0 || (line.isClaim && line.token == $0) } ?? false
                }
        }
        let taken = effects.filter { _, effects in
            let tokens = effects.filter(\.isAccepted).map(\.token)
            return tokens != tokens.sorted()
        }.keys
        return finding(falling) { "the tokens of \($0) jobs did not rise with each claim" }
            + finding(taken) { "the target accepted a lower token after a higher one for \($0) jobs" }
    }

    /// Each token of a lock belongs to one claim, and the target accepts no outdated token. A handler asks for its lock after its
    /// claim, so it must get a higher token than all that were used before that claim.
    private func lockTokens() -> [Finding] {
        var broken: Set<String> = []
        for (_, effects) in Dictionary(grouping: evidence.effects.filter { $0.lock != nil }, by: { $0.lock ?? "" }) {
            var highest: Int64 = 0
            var owners: [Int64: String] = [:]
            for effect in effects {
                guard let token = effect.lockToken else { continue }
                if effect.isAccepted, token < highest { broken.insert(effect.key) }
                let owner = "\(effect.key) \(effect.token)"
                if owners.updateValue(owner, forKey: token) ?? owner != owner { broken.insert(effect.key) }
                if token < highest, let claim = claims(of: effect.key).first(where: { $0.token == effect.token }),
                    effects.contains(where: { $0.lockToken ?? 0 > token && $0.at.inSeconds < claim.at - evidence.epoch }
                    )
                {
                    broken.insert(effect.key)
                }
                highest = max(highest, token)
            }
        }
        return finding(broken) { "\($0) jobs used a lock with a token that was issued twice, or is lower than before" }
    }

    private func ownersKeepJobs() -> [Finding] {
        finding(Set(evidence.transitions.filter(\.isStolen).map(\.key))) {
            "\($0) running jobs were claimed from a worker with a valid lease"
        }
    }

    /// Seconds between a handler's last check for cancellation and the time that it writes into its report.
    private static let overlapMax = 1.0

    /// Another worker can claim a job before the lease has ended, if the first worker's session was lost. When that worker
    /// notices it depends on speed. Only the end of its lease is certain.
    private func ownersStop() -> [Finding] {
        let pulled = Set(evidence.pipelines.filter(\.isPulled).flatMap(\.keys))
        let late = effects.filter { key, effects in
            let pauses: [Fault] =
                byKey[key]?.kind.isPulled ?? pulled.contains(key) ? [.sessionFreeze] : [.workerFreeze, .workerPause]
            let claims = claims(of: key)
            return effects.contains { effect in
                guard let own = claims.first(where: { $0.token == effect.token }),
                    let next = claims.first(where: { $0.token > effect.token })
                else { return false }
                var end = max(next.at, own.leaseEnd ?? 0) - evidence.epoch
                for record in evidence.injections
                where own.at - evidence.epoch < record.ended.inSeconds && record.began < effect.at {
                    // When a process resumes, its handlers race with their cancellation. Python's are killed during the pause.
                    if pauses.contains(record.injection.fault), !hasOwnProcess(own),
                        own.worker.flatMap({ evidence.workerNames[$0] }).map(record.hits) == true
                    {
                        return false
                    }
                    // The last renewals of the lease were lost too.
                    if !record.outcome.lostChanges.isEmpty {
                        end = max(end, (record.ended + ChaosOptions.lease).inSeconds)
                    }
                }
                return effect.at.inSeconds > end + Self.overlapMax
            }
        }.keys
        return finding(late) {
            "\($0) jobs kept running after their lease had ended and another worker had claimed them"
        }
    }

    /// Uses the order of the records and no clock. A claim can use a path only after the commit that freed it.
    private func overlappingTasks() -> [Finding] {
        var running: [String: String] = [:]
        var overlapping: Set<String> = []
        for line in evidence.transitions {
            guard let item = byKey[line.key], item.kind == .task else { continue }
            running[line.key] = nil
            guard line.newState == "running" else { continue }
            let path = item.path + "/"
            for (key, other) in running where path.hasPrefix(other) || other.hasPrefix(path) {
                overlapping.formUnion([key, line.key])
            }
            running[line.key] = path
        }
        return finding(overlapping) { "\($0) tasks ran at the same time as a task with an overlapping path" }
    }

    /// Uses the order of the records too. The leader can release a job only after the commits that ended its upstream jobs. If
    /// these commits are lost later, the job's message can outlive them, and a worker claims it.
    private func workflowOrder() -> [Finding] {
        var ends: [String: String] = [:]
        var (started, early): (Set<String>, Set<String>) = ([], [])
        for line in evidence.transitions {
            if line.isEnd { ends[line.key] = line.newState }
            guard ["queued", "running"].contains(line.newState), let item = byKey[line.key],
                started.insert(line.key).inserted
            else { continue }
            // Only a job that was stored again from its message can have been released by ends that the ledger has lost.
            let fate = evidence.workload.fate(of: item) { key in
                let lost = losses.changes(of: key).filter { line.oldState == nil && $0.isEnd && $0.at <= line.at }
                return lost.last?.newState ?? ends[key] ?? "scheduled"
            }
            if fate != .runs { early.insert(line.key) }
        }
        return finding(early) { "\($0) jobs started before their upstream jobs had ended as they must" }
    }

    /// Uses only what the target saw. Each job reports its start and its end, so two jobs that overlap are out of order too: the
    /// target either accepts their effects in turns, or rejects one of the earlier job, which then returns with a higher token.
    /// A restore repeats jobs, so effects under lost claims do not count. Nor does a job that lost its place with its row.
    private func groupOrder() -> [Finding] {
        typealias Seen = (effect: Effect, item: Workload.Item)
        let seen = evidence.effects.compactMap { effect -> Seen? in
            guard let item = byKey[effect.key], item.group != nil, !losses.hasClaim(of: effect),
                !losses.changes(of: effect.key).contains(where: { $0.oldState == nil })
            else { return nil }
            return (effect, item)
        }
        var (early, low): (Set<String>, Set<String>) = ([], [])
        for group in Dictionary(grouping: seen, by: \.item.group).values {
            let accepted = group.filter(\.effect.isAccepted)
            for (one, next) in zip(accepted, accepted.dropFirst()) where one.item.index > next.item.index {
                early.insert(one.item.key)
            }
            let byJob = group.sorted { ($0.item.index, $0.effect.token) < ($1.item.index, $1.effect.token) }
            for (one, next) in zip(byJob, byJob.dropFirst())
            where one.item.index < next.item.index && one.effect.token >= next.effect.token {
                low.insert(next.item.key)
            }
        }
        return finding(early) { "\($0) jobs started before an earlier job of their group had ended" }
            + finding(low) { "\($0) jobs had a token that is not above those of the earlier jobs of their group" }
    }

    private func staleLeaders() -> [Finding] {
        evidence.staleWrites.prefix(5).map {
            ("\($0.application) wrote (\($0.what)) while \($0.leader) was the leader", [])
        }
    }

    // MARK: Results and dead letters

    private func results() -> [Finding] {
        let ended = evidence.ledger.filter { byKey[$0.key] != nil && Observer.Transition.ends.contains($0.value.state) }
        // The outcome of each id. A job whose end was lost can end in another way, or with another id, the second time.
        var results: [String: [String]] = [:]
        for (key, ids) in evidence.results where !ProbeJobs.isProbe(key) && !Pipeline.has(key) {
            var outcomes = ids.keys.map(Observer.Results.outcome)
            for lost in losses.changes(of: key) where lost.isEnd {
                let kept = lost.newState == ended[key]?.state ? 1 : 0
                if outcomes.count(where: { $0 == lost.newState }) > kept,
                    let index = outcomes.firstIndex(of: lost.newState)
                {
                    outcomes.remove(at: index)
                }
            }
            results[key] = outcomes
        }
        let missing = ended.keys.filter { results[$0, default: []].isEmpty && !losses.results.contains($0) }
        // A flawed job does not keep its key, so each enqueue that may have committed is a job of its own.
        let several = results.filter { key, outcomes in
            guard outcomes.count > 1, byKey[key]?.kind == .flawed else { return outcomes.count > 1 }
            return outcomes.count > evidence.journal.count { $0.key == key && [.ok, .unknown].contains($0.outcome) }
        }.keys
        let wrong = ended.filter { key, row in results[key, default: []].contains { $0 != row.state } }.keys
        return finding(missing) { "\($0) jobs ended without a result" }
            + finding(several) { "\($0) jobs have results with different ids" }
            + finding(wrong) { "the results of \($0) jobs differ from the ledger" }
    }

    /// Each enqueue gets a result. After each loss of a process or a server, up to three others can publish it again, because
    /// they do not know whether it arrived: the worker that published it, a worker that gets the job's message again, and the
    /// leader.
    private static let repeatsPerLoss = 3

    /// Whether the leader can have repeated the result of a pull job because something was slow: `gaia web` waits only a second for
    /// the broker's confirm, and a pull worker repeats a request that takes longer still.
    private func wasAnsweredSlowly(_ key: String) -> Bool {
        guard byKey[key]?.kind.isPulled == true, let claim = claims(of: key).last,
            let arrived = evidence.lastResultAt[key]
        else { return false }
        return arrived - claim.at >= 1
    }

    private func repeatedResults() -> [Finding] {
        let enqueues = Dictionary(
            grouping: evidence.journal.filter { [.ok, .unknown].contains($0.outcome) }, by: \.key)
        let losses = evidence.injections.map { $0.ended + ($0.outcome.recovery ?? .zero) } + evidence.ends.map(\.at)
        let unexplained = evidence.results.filter { key, ids in
            guard let first = enqueues[key]?.map(\.at).min() else { return false }
            // On a slow machine, a worker can lose its lease without a fault.
            let leases = Set((transitions[key] ?? []).compactMap(\.leaseEnd)).count
            let causes: Int = losses.count { $0 >= first } + leases + (wasAnsweredSlowly(key) ? 1 : 0)
            let explained = (enqueues[key]?.count ?? 0) + Self.repeatsPerLoss * causes
            return ids.values.max() ?? 0 > explained
        }.keys
        return finding(unexplained) { "the results of \($0) jobs were repeated without a cause" }
    }

    private func goodJobs() -> [Finding] {
        let wrong = evidence.deadLetters.filter { message in
            // Dead-lettering the second job with the same key is correct. While gaia.dead elects a leader, the broker does it.
            !(["conflict", "rejected"].contains(message.reason) && byKey[message.key]?.hasConflict == true)
                && !(message.reason == "poison" && isTakenForPoison(message.key))
                && byKey[message.key]?.kind != .flawed
        }
        let crashed = evidence.ledger.filter { key, row in
            // Crashes can affect a job, but it must not be discarded as their cause.
            Self.isDiscardedAsPoison(row) && byKey[key]?.kind != .poison && !isTakenForPoison(key)
        }.keys
        return finding(wrong.map(\.key)) {
            "\($0) messages are in gaia.dead without a cause, the first with the reason '\(wrong.first?.reason ?? "")'"
        } + finding(crashed) { "\($0) jobs were discarded for crashes that they did not cause" }
    }

    private func leftovers() -> [Finding] {
        evidence.leftInQueues > 0 ? [("\(evidence.leftInQueues) jobs are left in the queues or the backlog", [])] : []
    }

    /// The fleet repeats such transactions, but each repeat costs a second.
    private func deadlocks() -> [Finding] {
        evidence.deadlocks > 0 ? [("PostgreSQL reported \(evidence.deadlocks) deadlocks", [])] : []
    }

    // MARK: Processes

    /// Whether its worker is the Python worker that gives each job a process. The other one is never killed or paused.
    private func hasOwnProcess(_ change: Observer.Transition) -> Bool {
        let name = change.worker.flatMap { evidence.workerNames[$0] } ?? ""
        return evidence.hasPython && name.hasPrefix("session-\(ChaosOptions.sessions).")
    }

    /// The unruly jobs that began and ended with the right error. A few do not, because a fault can let a claim time out.
    var unrulyJobsThatRan: [Workload.Item] {
        let codes: [Workload.Kind: String] = [.hang: "timeout", .crash: "crash"]
        return evidence.workload.items.filter {
            $0.unrulyType != nil && effects[$0.key] != nil && transitions[$0.key]?.last?.error == codes[$0.kind]
        }
    }

    private func unrulyJobs() -> [Finding] {
        let types = Set(evidence.ledger.keys.compactMap { byKey[$0]?.unrulyType })
        let unproven = types.subtracting(unrulyJobsThatRan.compactMap(\.unrulyType))
        let crashes = evidence.transitions.filter { $0.error == "crash" && hasOwnProcess($0) }
        let harmed = Set(crashes.map(\.key)).filter { byKey[$0]?.kind != .crash }
        return finding(unproven) { "no job of \($0) unruly types ran and ended with the right error" }
            + finding(harmed) { "\($0) jobs crashed although they had a process of their own" }
            + finding(Set(evidence.survivors)) { "the processes or programs of \($0) unruly jobs still run" }
    }

    /// Seconds from the kill of a worker until another worker claimed its jobs, if no other fault was active.
    var rescueSeconds: [Double] {
        evidence.injections.filter { $0.injection.fault == .workerKill && isAlone($0) }.flatMap { record -> [Double] in
            let name = record.evidence.split(separator: " ").first.map(String.init) ?? ""
            let rows = Set(evidence.workerNames.filter { $0.value == name }.keys)
            let at = evidence.epoch + record.began.inSeconds
            // A parked job comes back only after a pause.
            return transitions.filter { byKey[$0.key]?.kind != .novel }.values.compactMap { lines in
                guard let last = lines.last(where: { $0.at <= at + 0.05 }), last.newState == "running",
                    let worker = last.worker, rows.contains(worker), let next = lines.first(where: { $0.at > last.at }),
                    next.at > at
                else { return nil }
                return next.at - at
            }
        }
    }

    private func isAlone(_ record: InjectionRecord) -> Bool {
        let after = record.ended + .seconds(3)
        return !evidence.injections.contains {
            $0.injection.number != record.injection.number && $0.began < after && $0.ended > record.began - .seconds(3)
        }
    }

    private func recoveries() -> [Finding] {
        evidence.injections.flatMap { record in
            finding(record.outcome.stuck) { "\($0) jobs were stuck because of \(record.injection.fault.rawValue)" }
        }
    }

    /// The alarm must not name a later time than ``FaultOutcome/lostSince``.
    private func alarms() -> [Finding] {
        evidence.injections.compactMap { record -> Finding? in
            guard let lost = record.outcome.lostSince else { return nil }
            let fault = record.injection.fault.rawValue
            guard let since = record.outcome.alarmSince else { return ("\(fault) raised no alarm", []) }
            return since > lost
                ? ("the alarm after \(fault) names a time \(Seconds.text(since - lost)) too late", []) : nil
        }
    }

    private func interruptions() -> [Finding] {
        finding(evidence.injections.flatMap(\.outcome.interrupted)) { "\($0) running jobs did not survive the switch" }
    }

    private func bounds() -> [Finding] {
        var findings: [Finding] = []
        for measure in Footprint.Measure.allCases {
            guard let peak = evidence.footprint.peaks[measure], peak.value > measure.limit else { continue }
            findings.append(("\(peak.process) had \(peak.value) \(measure.rawValue), more than \(measure.limit)", []))
        }
        let most = evidence.footprint.connections
        if most > evidence.connectionsMax {
            findings.append(("\(most) connections to the database, more than \(evidence.connectionsMax)", []))
        }
        return findings
    }

    private func processes() -> [Finding] {
        let poisonous = evidence.effects.filter { byKey[$0.key]?.kind == .poison }.count
        let killed = evidence.ends.filter { $0.status == .signalled(9) && !$0.wasRequested }
        let others = evidence.ends.filter { end in
            switch end.status {
            // 15: stopped before it had installed its signal handler, and so before it had done anything.
            case .signalled(let signal): signal != 9 && !(signal == 15 && end.wasRequested)
            // 69: the broker or database was unavailable for longer than a process waits at its start.
            case .exited(let code):
                !(code == 69 && !end.wasReady) && !(code == 0 && end.wasRequested)
            }
        }
        var findings: [Finding] = others.prefix(5).map { end in
            ("\(end.process) \(end.status)" + (end.lastLine.map { ": \($0)" } ?? ""), [])
        }
        if killed.count > poisonous {
            findings.append(("\(killed.count) processes were killed, but only \(poisonous) by poison jobs", []))
        }
        return findings
    }
}
