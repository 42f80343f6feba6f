import FleetModel
import FleetStore
import Foundation
import PostgresClient

/// A request that reports outcomes, and may claim the worker's next jobs.
package struct PullExchange: Sendable {
    package let report: PullReport
    package let next: PullRequest?

    package init(_ report: PullReport, next: PullRequest? = nil) { (self.report, self.next) = (report, next) }
}

/// The successes that one transaction has written.
package struct PullSuccesses: Sendable {
    /// Pass it to `FleetStore.notePublished` when the results are published. Otherwise the leader publishes them after some seconds.
    package let publication = UUID()
    /// One for each request. Nil if nothing was written for it, and it must take the usual way. `next` is nil if its claim was not made.
    package fileprivate(set) var answers: [(receipts: [PullReceipt], next: PullAnswer?)?]
}

/// The short way for successes: see `Schema/pull-successes.sql`.
extension FleetStore {
    /// Writes the successes of jobs without steps, settles their deliveries and claims the next jobs, in one round trip. It waits only a
    /// moment for a lock.
    ///
    /// - Throws: `PostgresError`. The usual way then finds out what was written.
    package func succeed(_ exchanges: [PullExchange], plugins: PullPlugins = PullPlugins()) async throws
        -> PullSuccesses
    {
        var successes = PullSuccesses(answers: exchanges.map { _ in nil })
        let batch = SuccessBatch(exchanges)
        if batch.reports.isEmpty { return successes }
        let writing = batch.writing(as: successes.publication, plugins)
        let ((rows, waiters, names), claimed) = try await pool.execute(
            Self.answering(batch.claims.map(\.request), plugins, after: writing))
        let written = Dictionary(rows.map { (JobIdentity(subsystem: $0.subsystem, key: $0.key), $0) }) { first, _ in
            first
        }
        var nextAnswers: [Int: PullAnswer] = [:]
        for (claim, answer) in zip(batch.claims, claimed) { nextAnswers[claim.report] = answer }
        for (number, (index, report)) in batch.reports.enumerated() {
            guard let name = names[number] else { continue }
            let receipts = try report.outcomes.map { outcome -> PullReceipt in
                let claim = outcome.claim
                guard let row = written[claim.identity], let output = outcome.output else { return .stale }
                let attempt = try PulledAttempt(succeeded: row, claim, of: report.caller.owner, worker: name)
                let completion = Completion(
                    identity: claim.identity, owner: attempt.owner, token: claim.token, attempt: row.attempt,
                    settlement: .succeed(output: output), hasSteps: false)
                return .written(attempt, completion, finishedAt: row.finishedAt, waiters: waiters[claim.identity] ?? [])
            }
            successes.answers[index] = (receipts, nextAnswers[number])
        }
        return successes
    }

    /// Notes that the results of these publications are published, or that the leader was asked to publish them.
    package func notePublished(_ publications: [UUID]) async throws {
        if publications.isEmpty { return }
        try await pool.execute(SQL.pullPublished(publications: publications.map(\.uuidString)))
    }

    /// Has the leader publish the results that a web process has not published in time.
    ///
    /// - Parameter looksEverywhere: false to look only at the last minute, which is cheaper.
    package func recoverPublications(looksEverywhere: Bool, term: Int64) async throws {
        try await pool.execute(SQL.pullRecoverPublications(looksEverywhere: looksEverywhere, term: term))
    }
}

/// The requests that may be able to take the short way. It has each job once, and one claim for each worker.
private struct SuccessBatch {
    /// With their positions among all requests.
    private(set) var reports: [(index: Int, report: PullReport)] = []
    /// With the positions of their reports.
    private(set) var claims: [(report: Int, request: PullRequest)] = []

    init(_ exchanges: [PullExchange]) {
        var (jobs, claiming) = (Set<JobIdentity>(), Set<Int64>())
        for (index, exchange) in exchanges.enumerated() {
            let report = exchange.report
            guard report.verb == .complete,
                report.outcomes.allSatisfy({ $0.output != nil && jobs.insert($0.claim.identity).inserted })
            else { continue }
            if let next = exchange.next, claiming.insert(next.caller.owner.worker).inserted {
                claims.append((reports.count, next))
            }
            reports.append((index, report))
        }
    }

    /// The jobs that have succeeded, their waiters, and for each report the name of its worker if it was written.
    typealias Written = ([SQL.PullSucceedRow], [JobIdentity: [Waiter]], [String?])

    func writing(as publication: UUID, _ plugins: PullPlugins) -> PostgresQuery<([ClaimRow], Written)> {
        let (callers, outcomes) = (reports.map(\.report.caller), reports.flatMap(\.report.outcomes))
        let (jobs, claiming) = (outcomes.map(\.claim), Set(claims.map(\.report)))
        let succeeding = SQL.pullSucceed(
            publication: publication.uuidString, principals: callers.map(\.credential.hash),
            scopes: callers.map(\.credential.scopeLines), workers: callers.map(\.owner.worker),
            epochs: callers.map(\.owner.epoch), areClaiming: reports.indices.map(claiming.contains),
            reports: reports.enumerated().flatMap { repeatElement($0 + 1, count: $1.report.outcomes.count) },
            subsystems: jobs.subsystems, keys: jobs.keys, tokens: jobs.tokens, outputs: outcomes.compactMap(\.output))
        let servers = outcomes.compactMap(\.enqueuedOn)
        let checked = servers.isEmpty ? succeeding : succeeding.after(FleetStore.requiring(servers: servers))
        let waiters = FleetStore.waiters(keys: jobs.keys).before(
            SQL.holdsOfWorkersEnd(workers: callers.map(\.owner.worker)))
        let settling = SQL.pullSettleSucceeded(
            publication: publication.uuidString, claimingWorkers: claims.map(\.request.caller.owner.worker))
        return checked.after(SQL.pullShared()).and(waiters, settling).and(nextClaims(plugins)).map { ($0.1, $0.0) }
    }

    private func nextClaims(_ plugins: PullPlugins) -> PostgresQuery<[ClaimRow]> {
        if claims.isEmpty { return .skipped([]) }
        let callers = claims.map(\.request.caller)
        return SQL.pullClaimAfter(
            workers: callers.map(\.owner.worker), reports: claims.map { $0.report + 1 },
            principals: callers.map(\.credential.hash), scopes: callers.map(\.credential.scopeLines),
            epochs: callers.map(\.owner.epoch), requests: claims.map(\.request.id),
            jobsMax: claims.map(\.request.jobsMax),
            choosers: plugins.chooserSettings)
    }
}

extension PulledOutcome {
    /// Nil unless the attempt has succeeded with an output.
    fileprivate var output: String? { if case .succeeded(let output) = outcome { output } else { nil } }
}
