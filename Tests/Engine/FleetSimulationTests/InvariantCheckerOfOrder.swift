import FleetModel
import FleetStore

/// Checks the order of groups and workflows. It reads only the plan and the states of the jobs, and never the backlog.
extension InvariantChecker {
    /// A claim has let a job run.
    mutating func seeOrder(_ key: Int, token: Int64, _ ledger: LedgerModel) {
        for earlier in earlierInGroup(key) {
            let state = ledger.jobs[earlier]?.state
            if state?.isFinal != true || blocksGroup(earlier, ledger) {
                violate(.groupsKeepOrder, key, "job \(earlier) is \(state?.rawValue ?? "missing")")
            }
            // A job that was cancelled before it ran has shown its token to nobody.
            if let shown = accounts[earlier].runs.map(\.token).max(), token <= shown {
                violate(.groupTokensRise, key, "token \(token) follows token \(shown) of job \(earlier)")
            }
        }
        if let after = plans[key].after {
            let state = ledger.jobs[after.upstream]?.state
            if state != .succeeded, !(after.always && (state?.isFinal == true || needsOperator(after.upstream, ledger)))
            {
                violate(.upstreamComesFirst, key, "job \(after.upstream) is \(state?.rawValue ?? "missing")")
            }
        }
    }

    /// Whether a job cannot end without an operator, because a job before it has failed or was never enqueued.
    func needsOperator(_ key: Int, _ ledger: LedgerModel) -> Bool {
        if ledger.jobs[key]?.state.isFinal == true { return false }
        if earlierInGroup(key).contains(where: { blocksGroup($0, ledger) }) { return true }
        guard let after = plans[key].after else { return false }
        if after.always, followsMissingJob(key) { return true }
        return plans[after.upstream].publishes.isEmpty || needsOperator(after.upstream, ledger)
            || !after.always && hasFailed(after.upstream, ledger)
    }

    /// An `always` job also waits for the jobs before a cancelled one.
    private func followsMissingJob(_ key: Int) -> Bool {
        plans[key].after.map { plans[$0.upstream].publishes.isEmpty || followsMissingJob($0.upstream) } ?? false
    }

    private func earlierInGroup(_ key: Int) -> [Int] {
        guard let group = plans[key].group, let index = arrivals.firstIndex(of: key) else { return [] }
        return arrivals[..<index].filter { plans[$0].group?.name == group.name }
    }

    private func blocksGroup(_ key: Int, _ ledger: LedgerModel) -> Bool {
        plans[key].group?.skips == false && hasFailed(key, ledger)
    }

    private func hasFailed(_ key: Int, _ ledger: LedgerModel) -> Bool {
        ledger.jobs[key]?.state == .discarded || ledger.jobs[key]?.state == .indeterminate
    }
}
