import FleetModel

/// Shrinks a plan that breaks a rule, as far as it still breaks the same rule.
struct Shrinking {
    private let mutants: Set<Mutant>
    private let invariant: Invariant
    private(set) var plan: Plan
    private var triesLeft: Int

    /// - Parameter tries: the most smaller plans to try.
    static func shrink(_ plan: Plan, breaking invariant: Invariant, mutants: Set<Mutant>, tries: Int = 1_500) -> Plan {
        var shrinking = Shrinking(mutants: mutants, invariant: invariant, plan: plan, triesLeft: tries)
        while shrinking.pass() {}
        return shrinking.plan
    }

    /// - Returns: whether something could be removed.
    private mutating func pass() -> Bool {
        var isSmaller = false
        for index in plan.faults.indices.reversed() { isSmaller = attempt { $0.faults.remove(at: index) } || isSmaller }
        // Jobs keep their numbers, because faults and the history refer to them.
        for key in plan.jobs.indices where !plan.jobs[key].isLeftOut {
            isSmaller = attempt { $0.jobs[key].leaveOut() } || isSmaller
        }
        for key in plan.jobs.indices {
            for index in plan.jobs[key].publishes.indices.dropFirst().reversed() {
                isSmaller = attempt { $0.jobs[key].publishes.remove(at: index) } || isSmaller
            }
            if plan.jobs[key].cancelAt != nil { isSmaller = attempt { $0.jobs[key].cancelAt = nil } || isSmaller }
            if plan.jobs[key].lock != nil { isSmaller = attempt { $0.jobs[key].lock = nil } || isSmaller }
            if plan.jobs[key].results.count > 1 {
                isSmaller = attempt { $0.jobs[key].results.removeFirst() } || isSmaller
            }
        }
        return isSmaller
    }

    /// Removing something changes all later random numbers. So each smaller plan is tried with several seeds.
    private mutating func attempt<Ignored>(_ change: (inout Plan) -> Ignored) -> Bool {
        var smaller = plan
        _ = change(&smaller)
        for luck in 0..<Self.luckMax where triesLeft > 0 {
            triesLeft -= 1
            smaller.chance = plan.chance &+ luck
            if World(smaller, mutants: mutants).run().violation?.invariant == invariant {
                plan = smaller
                return true
            }
        }
        return false
    }

    private static let luckMax: UInt64 = 12
}

extension JobPlan {
    var isLeftOut: Bool { publishes.isEmpty && cancelAt == nil }

    mutating func leaveOut() {
        publishes = []
        cancelAt = nil
    }
}

extension Plan: CustomStringConvertible {
    var description: String {
        var lines = ["seed \(seed), chance \(chance): \(workers) workers of \(slots) slots, \(dispatchers) dispatchers"]
        if hasOrder { lines.append("  mode \(isFair ? "fair" : "fifo"), \(remoteWorkers) remote workers") }
        for (key, job) in jobs.enumerated() where !job.isLeftOut { lines.append("  job \(key): \(job)") }
        for fault in faults { lines.append("  \(fault)") }
        return lines.joined(separator: "\n")
    }
}

extension JobPlan: CustomStringConvertible {
    var description: String {
        var words = publishes.map { publish in
            "at \(publish.at)" + (publish.payload == 0 ? "" : " another payload")
                + (publish.delay.map { " for \($0) later" } ?? "") + (publish.wantsReply ? "" : " without reply")
        }
        words.append("\(results.map { "\($0)" }.joined(separator: ", ")) after \(duration) ms")
        if !isRepeatable { words.append("unrepeatable") }
        if isPoison { words.append("kills its worker") }
        if !honoursCancellation { words.append("ignores cancellation") }
        if let group { words.append("in group \(group.name)" + (group.skips ? ", which skips it" : "")) }
        if let after { words.append("after job \(after.upstream)" + (after.always ? ", always" : "")) }
        if let lock { words.append("takes lock \(lock)") }
        if let cancelAt { words.append("cancelled at \(cancelAt)") }
        return words.joined(separator: "; ") + "; at most \(attemptsMax) attempts"
    }
}

extension Fault: CustomStringConvertible {
    var description: String { "\(at) ms: \(kind) for \(length) ms" }
}
