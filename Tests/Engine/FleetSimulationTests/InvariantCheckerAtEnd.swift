import FleetModel
import FleetStore

/// Rules that must hold at the end, when all faults are over and all jobs are done.
extension InvariantChecker {
    /// Jobs whose enqueue was confirmed and that have no final state yet, although they need no operator.
    func unfinished(_ ledger: LedgerModel) -> [Int] {
        accounts.indices.filter {
            !accounts[$0].acknowledged.isEmpty && ledger.jobs[$0]?.state.isFinal != true && !needsOperator($0, ledger)
        }
    }

    /// Jobs that have a row in the backlog, although they neither block their group nor wait for an operator.
    func leftInBacklog(_ ledger: LedgerModel) -> [Int] {
        accounts.indices.filter { key in
            guard let row = ledger.backlog[key], row.state != .blocked else { return false }
            return row.state != .behind || !needsOperator(key, ledger)
        }
    }

    mutating func conclude(_ ledger: LedgerModel, at time: Int64) {
        now = time
        for key in unfinished(ledger) {
            violate(.finishes, key, "it is \(ledger.jobs[key].map { "\($0.state)" } ?? "not in the ledger")")
        }
        for key in leftInBacklog(ledger) { violate(.backlogEmpties, key, "its row is still there") }
        for key in accounts.indices {
            guard let row = ledger.jobs[key], row.state.isFinal else { continue }
            concludeEffects(key, row)
            if accounts[key].resultIDs.isEmpty { violate(.resultsArePublished, key, "it has no result") }
            concludeRepeats(key, row)
        }
    }

    /// Only one attempt with an effect can be unexplained. The others must have been lost, postponed, or claimed again by the
    /// same epoch.
    private mutating func concludeEffects(_ key: Int, _ row: JobRow) {
        let account = accounts[key]
        let explained = account.lostTokens.union(account.passedTokens)
        let open = account.effects.filter { !explained.contains($0) }
        if open.count > 1 { violate(.effectsAreExplained, key, "the effects of the tokens \(open) are unexplained") }
        if row.state == .succeeded, account.effects.isEmpty { violate(.successHasEffect, key, "it had no effect") }
    }

    private mutating func concludeRepeats(_ key: Int, _ row: JobRow) {
        for repeated in accounts[key].acknowledged {
            if repeated.content != row.content {
                if !accounts[key].deadLetter.contains(repeated.origin) {
                    violate(.conflictIsDeadLettered, key, "publish \(repeated.origin) was not dead-lettered")
                }
            } else if let replyTo = repeated.replyTo, !accounts[key].replied.contains(replyTo) {
                violate(.repliesArePublished, key, "publish \(replyTo) got no reply")
            }
        }
    }

    /// The epoch of this dead worker must have ended by now.
    mutating func rescued(_ owner: WorkerEpoch, _ name: String, _ ledger: LedgerModel) {
        if ledger.isLive(owner) { violate(.rescueInTime, nil, "\(owner) of \(name) has not ended") }
    }
}
