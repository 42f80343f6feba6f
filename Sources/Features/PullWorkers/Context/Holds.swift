import FleetModel
import FleetStore
import PostgresClient

/// A lock or a permit that a claim of a pull worker has, or wants.
package struct Hold: Sendable {
    package let owner: WorkerEpoch
    package let claim: ClaimID
    package let name: String
    package let isPermit: Bool
    /// Rises if the claim takes the name again, so that a late copy of an earlier release changes nothing.
    package let use: Int

    fileprivate var values: [PostgresValue] {
        owner.values(claim) + [.bool(isPermit), .text(name), .int64(Int64(use))]
    }
}

package enum HoldAnswer: Sendable, Equatable {
    /// Only a lock has a token.
    case held(token: Int64?)
    case busy
    case closed(pause: Duration)
    /// The claim has ended.
    case stale
    /// The worker has too many locks and permits.
    case tooMany
}

extension WorkerEpoch {
    fileprivate func values(_ claim: ClaimID) -> [PostgresValue] {
        values + [.text(claim.identity.subsystem), .text(claim.identity.key), .int64(claim.token)]
    }
}

extension FleetStore {
    /// The context that a Swift handler would have for this claim, and the job without its payload. Nil if the worker does not own
    /// the job with this token.
    ///
    /// - Throws: ``PullRefusal`` unless the credential can act as the worker, and its epoch has not ended.
    func context(of claim: ClaimID, _ caller: PullCaller) async throws -> (context: JobContext, job: Job)? {
        try await refusable([caller.check(), (SQL.contextOfClaim, caller.owner.values(claim))])[1].first.map { row in
            let context = try JobContext(
                type: JobType(validating: row.get(0)), key: claim.identity.key,
                attempt: Int(row.get(1, as: Int32.self)),
                token: claim.token, subject: row.get(2), traceparent: row.get(3))
            let (group, run) = (try row.get(4, as: String?.self), try row.get(5, as: String?.self))
            let job = Job(
                type: context.type, key: context.key, payload: [], group: group.map { JobGroup($0) }, run: run)
            return (context: context, job: job)
        }
    }

    /// The rate that applies to a name.
    func rate(of name: String) async throws -> LimitRule? {
        let row = try await pool.execute(SQL.limitOfName, [.text(name)]).single()
        return try row.get(1, as: Double?.self).map { try LimitRule(name: row.get(0), rate: $0, burst: row.get(2)) }
    }

    /// Tries once to get a lock or a permit. It is harmless to repeat.
    ///
    /// - Parameter wait: how long the caller will try again. With zero, a request that gets nothing is withdrawn.
    package func take(_ hold: Hold, within wait: Duration) async throws -> HoldAnswer {
        let row = try await pool.execute(SQL.holdTake, hold.values + [.int64(wait.milliseconds)]).single()
        return switch try row.get(0, as: String.self) {
        case "held": .held(token: try row.get(1))
        case "closed": .closed(pause: .milliseconds(try row.get(2, as: Int64.self)))
        case "stale": .stale
        case "too-many": .tooMany
        default: .busy
        }
    }

    /// Releases a lock or a permit, if the claim has it.
    package func release(_ hold: Hold) async throws { try await pool.execute(SQL.holdReturn, hold.values) }

    /// Releases the locks and permits of claims that have ended.
    package func releaseEndedHolds() async throws { try await pool.execute(SQL.holdsEnd, []) }

    /// The same for these workers, in the transaction that completes their jobs.
    static func releasingEndedHolds(of workers: [Int64]) -> (PostgresStatement, [PostgresValue]) {
        (SQL.holdsOfWorkersEnd, [.int64Array(workers)])
    }
}
