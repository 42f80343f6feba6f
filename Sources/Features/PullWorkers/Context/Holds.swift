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

extension FleetStore {
    /// The context that a Swift handler would have for this claim, and the job without its payload. Nil if the worker does not own
    /// the job with this token.
    ///
    /// - Throws: ``PullRefusal`` unless the credential can act as the worker, and its epoch has not ended.
    func context(of claim: ClaimID, _ caller: PullCaller) async throws -> (context: JobContext, job: Job)? {
        let (identity, owner) = (claim.identity, caller.owner)
        let query = SQL.contextOfClaim(
            subsystem: identity.subsystem, key: identity.key, token: claim.token, worker: owner.worker,
            epoch: owner.epoch)
        guard let row = try await refusable(query.after(caller.check())) else { return nil }
        let context = try JobContext(
            type: JobType(validating: row.type), key: identity.key, attempt: row.attempt, token: claim.token,
            subject: row.subject, traceparent: row.traceparent)
        let job = Job(
            type: context.type, key: context.key, payload: [], group: row.groupName.map { JobGroup($0) }, run: row.run)
        return (context: context, job: job)
    }

    /// The rate that applies to a name.
    func rate(of name: String) async throws -> LimitRule? {
        let row = try await pool.execute(SQL.limitOfName(name: name))
        guard let pattern = row.name, let rate = row.rate else { return nil }
        return LimitRule(name: pattern, rate: rate, burst: row.burst)
    }

    /// Tries once to get a lock or a permit. It is harmless to repeat.
    ///
    /// - Parameter wait: how long the caller will try again. With zero, a request that gets nothing is withdrawn.
    package func take(_ hold: Hold, within wait: Duration) async throws -> HoldAnswer {
        let (owner, job) = (hold.owner, hold.claim.identity)
        let row = try await pool.execute(
            SQL.holdTake(
                worker: owner.worker, epoch: owner.epoch, subsystem: job.subsystem, key: job.key,
                token: hold.claim.token,
                isPermit: hold.isPermit, name: hold.name, use: Int64(hold.use), wait: wait))
        return switch row.answer {
        case "held": .held(token: row.lockToken)
        case "closed": .closed(pause: row.pause ?? .zero)
        case "stale": .stale
        case "too-many": .tooMany
        default: .busy
        }
    }

    /// Releases a lock or a permit, if the claim has it.
    package func release(_ hold: Hold) async throws {
        let (owner, job) = (hold.owner, hold.claim.identity)
        try await pool.execute(
            SQL.holdReturn(
                worker: owner.worker, epoch: owner.epoch, subsystem: job.subsystem, key: job.key,
                token: hold.claim.token,
                isPermit: hold.isPermit, name: hold.name, use: Int64(hold.use)))
    }

    /// Releases the locks and permits of claims that have ended.
    package func releaseEndedHolds() async throws { try await pool.execute(SQL.holdsEnd()) }
}
