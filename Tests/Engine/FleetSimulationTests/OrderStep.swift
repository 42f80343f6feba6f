import FleetModel
import FleetStore

/// One operation of the backlog or of workflows, which is executed on the model and on the database.
enum OrderStep: Sendable {
    case setMode(isFair: Bool)
    case store(ClaimQuestion, WorkerEpoch)
    /// Enqueues a new job.
    case enqueue(Int, ModelGroup?, after: DependencyRow?, delay: Int64, isBySQL: Bool)
    case admit([Int])
    case pick(Int, WorkerEpoch, request: String, type: Int)
    case claimTaken(Int, attemptsMax: Int, isRepeatable: Bool)
    /// - Parameter isStale: whether the call names another delivery than the current one.
    case settle(Int, isStale: Bool, isPublished: Bool, pause: Int64?)
    case sweep
    case review(term: Int64)
}

extension LedgerStep {
    /// Like ``next(_:_:)``, with the backlog and workflows. Most steps move a job on, because a group needs many steps to advance.
    static func nextWithOrder(_ ledger: LedgerModel, _ random: inout SplitMix64) -> LedgerStep {
        func draw(_ range: Range<Int>) -> Int { Int.random(in: range, using: &random) }
        if ledger.workers.isEmpty || ledger.term == 0 || draw(0..<4) == 0 { return next(ledger, &random) }
        let worker = draw(0..<ledger.workers.count)
        let owner = WorkerEpoch(worker: Int64(worker + 1), epoch: ledger.workers[worker].epoch)
        if ledger.workers[worker].isGone, draw(0..<3) == 0 { return .beginEpoch(owner.worker, lease: 50_000) }
        let taken = ledger.backlog.indices.filter { ledger.backlog[$0]?.state == .taken }
        let key = taken.isEmpty || draw(0..<5) == 0 ? draw(0..<keys) : random.pick(taken)
        let question = ClaimQuestion(
            key: key, content: JobContent(), attemptsMax: 3, isRepeatable: draw(0..<5) > 0,
            replyTo: random.pick([nil, 0, 1]))
        let absent = ledger.jobs.indices.filter { ledger.jobs[$0] == nil }
        if !absent.isEmpty, draw(0..<2) == 0 {
            guard ledger.isFair else { return .order(.setMode(isFair: true)) }
            let new = random.pick(absent)
            let after =
                new > 0 && draw(0..<4) == 0 ? DependencyRow(upstream: draw(0..<new), always: draw(0..<3) == 0) : nil
            // The model has no gaia.break_group_cycles. So a job of a group waits only for an earlier job that waits for none.
            let hasGroup =
                after.map { !$0.always && ledger.jobs[$0.upstream] != nil && ledger.dependencies[$0.upstream] == nil }
                ?? true
            let group = hasGroup ? ModelGroup(name: draw(0..<5) / 4, skips: draw(0..<2) == 0) : nil
            let delay: Int64 = draw(0..<8) == 0 ? 50_000 : 0
            return .order(.enqueue(new, group, after: after, delay: delay, isBySQL: draw(0..<4) == 0))
        }
        switch draw(0..<25) {
        case 0: return .order(.setMode(isFair: draw(0..<2) == 0))
        case 1: return .order(.store(question, owner))
        case 2, 3: return .order(.admit(Array(0..<keys).shuffled(using: &random)))
        case 4...7:
            return .order(.pick(draw(1..<3), owner, request: "\(draw(0..<9))", type: draw(0..<10) / 9))
        case 8, 9: return .order(.claimTaken(key, attemptsMax: 3, isRepeatable: question.isRepeatable))
        case 10, 11: return .claim([question], ledger.backlog[key]?.taker?.owner ?? owner)
        case 12...15:
            return .complete([
                ModelCompletion(
                    key: key, token: ledger.jobs[key]?.token ?? 1,
                    settlement: draw(0..<3) == 0 ? .succeed(output: "{}") : settlement(&random))
            ])
        case 16...19:
            return .order(
                .settle(
                    key, isStale: draw(0..<8) == 0, isPublished: draw(0..<2) == 0,
                    pause: draw(0..<6) == 0 ? 50_000 : nil))
        case 20: return .order(.sweep)
        case 21: return .order(.review(term: ledger.term - (draw(0..<6) == 0 ? 1 : 0)))
        case 22, 23:
            return random.pick([
                .due(term: ledger.term), .stageInBacklog(term: ledger.term), .results(term: ledger.term),
            ])
        default:
            return random.pick([.pass(100_000), .endEpoch(owner, isSilent: true, term: ledger.term), .cancel(key)])
        }
    }
}

extension LedgerModel {
    /// - Returns: the answer as text, in the same form as `RealLedger`.
    mutating func perform(_ step: OrderStep) -> String {
        switch step {
        case .setMode(let isFair): self.isFair = isFair
        case .store(let question, let owner): return store(question, by: owner).words
        case .enqueue(let key, let group, let after, let delay, let isBySQL):
            let answer = schedule(
                key, JobContent(), replyTo: nil, delay: delay, isBySQL: isBySQL, group: group, after: after)
            return "\(answer)"
        case .admit(let keys): return "\(admit(keys).count)"
        case .pick(let wanted, let owner, let request, let type):
            pick(wanted, by: owner, request: request, type: type)
            return "\(taken(by: owner, request: request).map(\.key).sorted())"
        case .claimTaken(let key, let attemptsMax, let isRepeatable):
            return claimTaken(key, attemptsMax: attemptsMax, isRepeatable: isRepeatable) == nil ? "0" : "1"
        case .settle(let key, let isStale, let isPublished, let pause):
            let delivery = ModelDelivery(key: key, takenAt: isStale ? Int64.min : backlog[key]?.taker?.takenAt)
            settle([delivery], isPublished: isPublished, pause: pause)
        case .sweep: return "\(sweepBacklog())"
        case .review(let term): apply(verdicts(), term: term)
        }
        return "done"
    }
}
