/// How a parked branch wants the attempt to end. If there are several, the greatest counts.
struct AttemptEnding: Sendable, Comparable {
    enum Rank: Comparable {
        case wait
        /// A snooze, throttling or a limit.
        case later
        case stepRetry
        case handBack
        /// The replay has not reached a guarded step.
        case skipped
        /// The handler has a form that would lose a branch or a lock.
        case refusal
        case indeterminate
    }

    let rank: Rank
    let outcome: Outcome
    /// Decides between equal ranks: the step with the lowest number counts.
    var number = Int.max

    static let wait = AttemptEnding(rank: .wait, outcome: .suspended)

    /// Nil unless the error only asks to run again later.
    static func later(after error: any Error) -> AttemptEnding? {
        if let snooze = error as? JobSnooze { return AttemptEnding(rank: .later, outcome: .snoozed(snooze)) }
        let failure = JobFailure(error)
        guard case .throttled = failure.kind else { return nil }
        return AttemptEnding(rank: .later, outcome: .failed(failure))
    }

    static func == (one: Self, other: Self) -> Bool { (one.rank, one.number) == (other.rank, other.number) }
    static func < (one: Self, other: Self) -> Bool { (one.rank, other.number) < (other.rank, one.number) }
}

/// Thrown by the steps and waits of a branch that has lost a `first`, or whose sibling in an `all` has thrown. Its group catches it.
struct BranchStopped: Error, CustomStringConvertible {
    var description: String { "this branch ends here, because another branch of its group has thrown or won" }
}

/// Where the branches of an attempt are, and when the attempt ends. It only decides: ``AttemptSteps`` resumes the tasks.
struct AttemptState {
    /// The handler itself, or one closure of an `all` or a `first`.
    struct Branch {
        /// Its group, and its place there. Nil for the handler.
        var owner: (group: Int, index: Int)?
        /// Its own task. Only that one can wait.
        var task: Int?
        /// The executor of that task and of its children.
        var watch: ChildTaskWatch?
        /// It has returned, or waits for the branches of its own group.
        var isAway = false
        var waiters = 0
        /// The locks and permits that it holds, for an error message.
        var held: [String] = []
        /// It belongs to a `first`, and has not reached its wait.
        var mustWait = false

        var isRunning: Bool { !isAway && waiters == 0 }
    }

    struct Group {
        let name: String
        let parent: Int
        let count: Int
        /// The branches that have not ended.
        var open: Int
        /// The only branch that goes on: it has thrown in an `all`, or has won a `first`.
        var chosen: Int?
        /// For a `first`: the wait of each branch that has reached it.
        var waits: [Int: String] = [:]
    }

    /// A task that cannot go on for now.
    struct Waiter {
        enum Reason {
            /// It goes on in a later attempt.
            case parked(AttemptEnding)
            /// A new step waits for the replay to reach all guarded steps. `outer` is the outermost step that it is nested in.
            case guardedSteps(outer: ExactText?)
            /// A branch of this `first` waits for the winner to be known.
            case winner(group: Int)
        }

        let name: String
        let branch: Int
        let reason: Reason
        let continuation: CheckedContinuation<Void, any Error>
    }

    static let root = 0

    private var rootBranch = Branch()
    private var otherBranches: [Branch] = []
    var groups: [Group] = []
    private var running = 1
    private var waiters: [Int: Waiter] = [:]
    private var waitersMade = 0
    /// The tasks to resume after the lock is released, each with the error that it gets.
    var resumed: [(continuation: CheckedContinuation<Void, any Error>, error: (any Error)?)] = []

    /// The names that this attempt has reached, each with its branch.
    private var names: [ExactText: Int] = [:]
    /// Those of them that it can use again.
    private var freeNames: Set<ExactText> = []
    /// The guarded steps that this attempt has not reached, with their numbers.
    private var unreached: [ExactText: Int] = [:]
    /// The steps whose bodies run, except nested ones, each with its task unless that is the branch's own.
    private var inProgress: [ExactText: Int?] = [:]
    /// How many new steps wait for ``unreached``, by the step that they are nested in.
    private var holding: [ExactText?: Int] = [:]
    /// Rises with each step that is reached or ends.
    private(set) var progress = 0
    /// The child tasks that had a step in progress while a branch began to wait.
    private var tasksBesideWait: Set<Int> = []
    private var hasTaskAfterClose = false
    /// The handler has got the error of a wait. Until then, it cannot have started a task in reaction.
    var hasWaitThrown = false
    /// The branches that have parked where a guarded step may lie ahead of them, for example at a busy lock.
    var detainedBranches: Set<Int> = []

    /// No step begins any more, except inside a step that is in progress.
    private(set) var isClosed = false
    /// The handler has ended, or its worker has.
    private(set) var isOver = false
    private(set) var isInterrupted = false
    /// Replaces whatever the handler returns or throws.
    private(set) var ending: AttemptEnding?

    // MARK: Branches

    subscript(branch id: Int) -> Branch { id == Self.root ? rootBranch : otherBranches[id - 1] }

    mutating func change(branch id: Int, _ change: (inout Branch) -> Void) {
        if self[branch: id].isRunning { running -= 1 }
        if id == Self.root { change(&rootBranch) } else { change(&otherBranches[id - 1]) }
        if self[branch: id].isRunning { running += 1 }
    }

    /// - Returns: the group, and the first of its branches. The others follow it.
    mutating func beginGroup(_ name: String, in parent: Int, count: Int, isRace: Bool, chosen: Int?) -> (
        group: Int, firstBranch: Int
    ) {
        let (group, firstBranch) = (groups.count, otherBranches.count + 1)
        groups.append(Group(name: name, parent: parent, count: count, open: count, chosen: chosen))
        otherBranches += (0..<count).map { Branch(owner: (group, $0), mustWait: isRace) }
        running += count
        change(branch: parent) { $0.isAway = count > 0 }
        return (group, firstBranch)
    }

    /// The last branch lets its parent run at the same moment, so the attempt never seems idle in between.
    mutating func endBranch(_ id: Int, of group: Int) {
        change(branch: id) { $0.isAway = true }
        groups[group].open -= 1
        if groups[group].open == 0 { change(branch: groups[group].parent) { $0.isAway = false } }
    }

    /// The branch, and those in whose groups it is.
    func ancestry(of id: Int) -> [Branch] {
        Array(sequence(first: self[branch: id]) { $0.owner.map { self[branch: groups[$0.group].parent] } })
    }

    /// Whether another branch was chosen in a group around this one.
    func isStopped(_ id: Int) -> Bool {
        ancestry(of: id).compactMap(\.owner).contains { owner in
            groups[owner.group].chosen.map { $0 != owner.index } ?? false
        }
    }

    /// The names that the branches of a group have reached, except those of the chosen one.
    func stoppedSteps(of group: Int) -> [String] {
        names.filter { _, id in
            ancestry(of: id).compactMap(\.owner).contains { $0.group == group && $0.index != groups[group].chosen }
        }.keys.sorted().map(\.text)
    }

    /// Lets only this branch go on, unless another was chosen before.
    mutating func choose(_ index: Int, of group: Int) {
        guard groups[group].chosen == nil else { return }
        groups[group].chosen = index
        for (id, waiter) in waiters {
            if stops(waiter) {
                resume(id, throwing: BranchStopped())
            } else if case .winner(group) = waiter.reason {
                resume(id, throwing: nil)
            }
        }
    }

    private func stops(_ waiter: Waiter) -> Bool {
        switch waiter.reason {
        // The handler must not react to a sibling's error while the effect of this step is unknown.
        case .parked(let ending) where ending.rank == .indeterminate: false
        // A step that is in progress is not interrupted.
        case .guardedSteps(outer: .some): false
        case .parked, .guardedSteps, .winner: isStopped(waiter.branch)
        }
    }

    // MARK: Steps

    mutating func expect(guarded steps: [ExactText: Int]) { unreached = steps }

    /// Returns false if the attempt has used the name already.
    mutating func take(_ name: String, for branch: Int) -> Bool {
        guard names[name] == nil || freeNames.remove(ExactText(name)) != nil else { return false }
        names[name] = branch
        reach(name)
        return true
    }

    /// Lets the handler try a step again that has thrown without an outcome.
    mutating func giveBack(_ name: String) { freeNames.insert(ExactText(name)) }

    mutating func reach(_ name: String) {
        progress += 1
        guard unreached.removeValue(forKey: ExactText(name)) != nil, unreached.isEmpty else { return }
        for (id, waiter) in waiters {
            if case .guardedSteps = waiter.reason { resume(id, throwing: nil) }
        }
    }

    var hasReachedGuardedSteps: Bool { unreached.isEmpty }

    /// The guarded steps that this attempt has not reached, in no order.
    var unreachedSteps: Dictionary<ExactText, Int>.Keys { unreached.keys }

    func isUnreached(_ name: String) -> Bool { unreached[name] != nil }

    mutating func beginStep(_ name: String, inChildTask task: Int?) { inProgress[ExactText(name)] = .some(task) }

    mutating func endStep(_ name: String) {
        inProgress.removeValue(forKey: ExactText(name))
        progress += 1
    }

    var endsInWait: Bool { ending?.rank == .wait && !isInterrupted && !isOver }

    /// Whether a task that asks for a step in a closed attempt was alive beside the wait that has closed it. There are three signs: the
    /// wait has not thrown yet, the task had a step in progress then, or the wait's error has cancelled it.
    /// A handler can also start tasks after it has caught that error. The first of those is not cancelled, and it ends this check.
    mutating func isDropped(task: Int, isCancelled: Bool) -> Bool {
        guard endsInWait, !hasTaskAfterClose else { return false }
        if !hasWaitThrown || isCancelled || tasksBesideWait.contains(task) { return true }
        hasTaskAfterClose = true
        return false
    }

    // MARK: Waiting

    mutating func add(_ waiter: Waiter) {
        if stops(waiter) { return resumed.append((waiter.continuation, BranchStopped())) }
        waitersMade += 1
        waiters[waitersMade] = waiter
        change(branch: waiter.branch) { $0.waiters += 1 }
        var isDone = false
        switch waiter.reason {
        case .parked(let ending):
            if ending.rank == .wait { tasksBesideWait.formUnion(inProgress.values.compactMap(\.self)) }
        case .guardedSteps(let outer):
            holding[outer, default: 0] += 1
            isDone = unreached.isEmpty
        case .winner(let group): isDone = groups[group].chosen != nil
        }
        if isClosed || isInterrupted {
            resumeAll()
        } else if isDone {
            resume(waitersMade, throwing: nil)
        }
    }

    private mutating func resume(_ id: Int, throwing error: (any Error)?) {
        guard let waiter = waiters.removeValue(forKey: id) else { return }
        change(branch: waiter.branch) { $0.waiters -= 1 }
        if case .guardedSteps(let outer) = waiter.reason {
            holding[outer] = holding[outer].flatMap { $0 > 1 ? $0 - 1 : nil }
        }
        resumed.append((waiter.continuation, error))
    }

    private mutating func resumeAll() {
        for (id, waiter) in waiters.sorted(by: { $0.key < $1.key }) {
            // If the attempt is cut short, a wait must not be its outcome: a branch that has timed out would never run again.
            if case .parked(let wanted) = waiter.reason, wanted.rank >= .stepRetry || isClosed && !isOver {
                raiseEnding(to: wanted)
            }
            resume(id, throwing: isClosed ? JobSuspension() : CancellationError())
        }
    }

    private mutating func raiseEnding(to other: AttemptEnding) { ending = ending.map { max(other, $0) } ?? other }

    // MARK: The end

    /// Whether no branch and no step can go on.
    var isIdle: Bool {
        !isClosed && running == 0 && !waiters.isEmpty && inProgress.keys.allSatisfy { holding[$0] != nil }
    }

    var isHolding: Bool { !holding.isEmpty }

    /// Ends the attempt as its parked branches ask, or as given if that ranks higher.
    mutating func close(as other: AttemptEnding? = nil) {
        isClosed = true
        if let other { raiseEnding(to: other) }
        resumeAll()
    }

    /// Ends the attempt because its new steps would come before a guarded step that the handler has not reached.
    mutating func closeAsSkipped() {
        // That is no sign of a deploy. The new steps have not run, and the next attempt checks again.
        if waiters.values.contains(where: { detainedBranches.contains($0.branch) && !isStopped($0.branch) }) {
            return close()
        }
        let held = waiters.filter { if case .guardedSteps = $0.value.reason { true } else { false } }
        guard let new = held.min(by: { $0.key < $1.key })?.value.name,
            let skipped = unreached.min(by: { $0.value < $1.value })?.key.text
        else { return close() }
        let failure = JobFailure(
            .unsafe, code: "step.skipped",
            message:
                "the handler has reached the new step '\(new)' without the recorded step '\(skipped)', so a deploy "
                + "has probably changed it; declare the change with 'formerly:', 'isInserted:' or 'removed' and retry the job, "
                + "or resolve the step '\(skipped)' as skipped")
        close(as: AttemptEnding(rank: .skipped, outcome: .failed(failure.from(step: skipped))))
    }

    mutating func interrupt() {
        isInterrupted = true
        resumeAll()
    }

    mutating func finish() {
        isOver = true
        close()
    }
}
