import FleetModel
import PostgresClient
import Synchronization

/// A row of `gaia.dependency`: a job waits for an upstream job.
package struct Dependency: Sendable {
    let job, upstream: JobIdentity
}

/// What the leader did with a page of dependencies.
package struct DependencyReview: Sendable {
    /// Where the next page begins. Nil after the last page.
    package let last: Dependency?
    package let hasChanged: Bool
}

/// Jobs with the same type and state that one job waits for, or that wait for it.
package struct RelatedJobs: Sendable {
    /// Nil if the ledger does not have them.
    package let type: String?
    /// A ``JobState``, `waiting` (for other jobs), `blocked`, `dead-lettered` or `absent`.
    package let state: String
    package let always: Bool
    /// Then ``always`` is true too.
    package let onFailure: Bool
    package let count: Int
    package let examples: [JobIdentity]
}

extension FleetStore {
    /// Notifies the leader that `gaia.wake` has new rows.
    package static let wakeChannel = "gaia_wake"

    /// Follows the oldest rows of `gaia.wake`. Rows stay if their job is locked, or if they cause an error.
    ///
    /// - Returns: how many rows were followed, whether any are left, and one of the errors.
    package func followWakes(
        atMost limit: Int, term: Int64
    ) async throws -> (followed: Int, hasMore: Bool, failure: String?) {
        let round = try await pool.execute(SQL.followWakes(limit: limit, term: term))
        return round.map { ($0.followed, $0.hasMore, $0.failure) } ?? (0, false, nil)
    }

    /// Compares a page of open dependencies with the ledger, and releases, blocks or cancels their jobs. Each statement stands
    /// alone: if the leader dies between them, the next one comes to the same verdicts.
    package func reviewDependencies(
        after previous: Dependency?, atMost limit: Int, term: Int64
    ) async throws -> DependencyReview {
        let start = JobIdentity(subsystem: "", key: "")
        let (job, upstream) = (previous?.job ?? start, previous?.upstream ?? start)
        let page = SQL.dependencyReview(
            limit: limit, subsystem: job.subsystem, key: job.key, upstreamSubsystem: upstream.subsystem,
            upstreamKey: upstream.key)
        var last: Dependency?
        var (changed, unchecked): ([Dependency], [Dependency]) = ([], [])
        for row in try await pool.execute(page) {
            let dependency = Dependency(
                job: JobIdentity(subsystem: row.subsystem, key: row.key),
                upstream: JobIdentity(subsystem: row.upstreamSubsystem, key: row.upstreamKey))
            if row.isLast { last = dependency }
            if row.verdict == "unchecked" {
                unchecked.append(dependency)
            } else if row.verdict != nil {
                changed.append(dependency)
            }
        }
        var jobs: Int64 = 0
        if !changed.isEmpty {
            jobs = try await pool.execute(
                SQL.dependencySettle(
                    subsystems: changed.map(\.job.subsystem), keys: changed.map(\.job.key),
                    upstreamSubsystems: changed.map(\.upstream.subsystem), upstreamKeys: changed.map(\.upstream.key),
                    term: term))
        }
        if !unchecked.isEmpty {
            try await pool.execute(
                SQL.dependencyCycles(
                    subsystems: unchecked.map(\.job.subsystem), keys: unchecked.map(\.job.key),
                    upstreamSubsystems: unchecked.map(\.upstream.subsystem),
                    upstreamKeys: unchecked.map(\.upstream.key), term: term))
        }
        return DependencyReview(last: last, hasChanged: jobs > 0)
    }

    /// The jobs that a job waits for, or those that wait for it. Groups that need an operator come first.
    ///
    /// - Returns: at most 20 groups with at most 5 examples each, and the number of jobs in all groups.
    package func related(to job: JobIdentity, upstream: Bool) async throws -> (groups: [RelatedJobs], total: Int) {
        let rows = try await pool.execute(
            SQL.relatedJobs(isUpstream: upstream, subsystem: job.subsystem, key: job.key, examplesMax: 5, limit: 20))
        let groups = rows.map { row in
            RelatedJobs(
                type: row.type, state: row.state, always: row.always, onFailure: row.onFailure, count: Int(row.jobs),
                examples: row.examples.map { JobIdentity(subsystem: row.subsystem, key: $0) }.sorted())
        }
        return (groups, Int(rows.first?.total ?? 0))
    }

    /// Follows the dependencies that block a job, or else those that keep it waiting, as far up as they go.
    ///
    /// - Returns: the last job on that way, and the job that waits for it.
    package func holdingUpstream(
        of job: JobIdentity, isBlocking: Bool
    ) async throws -> (cause: JobIdentity, next: JobIdentity)? {
        try await pool.execute(SQL.holdingUpstream(subsystem: job.subsystem, key: job.key, isBlocking: isBlocking)).map
        {
            (
                JobIdentity(subsystem: $0.subsystem, key: $0.key),
                JobIdentity(subsystem: $0.nextSubsystem, key: $0.nextKey)
            )
        }
    }

    /// The number of jobs that wait for one of these jobs to succeed.
    package func countDependents(of jobs: [JobIdentity]) async throws -> Int {
        Int(try await pool.execute(SQL.countDependents(jobs: jobs.map(\.description))))
    }
}

/// One request of a running attempt to enqueue jobs, all or none. A repeat changes nothing.
package struct EnqueueCall: Sendable {
    fileprivate let attempt: ClaimID
    fileprivate let next: JobIdentity?
    fileprivate let query: PostgresQuery<String>
    /// About how much memory it needs.
    let bytes: Int

    /// - Parameter step: the innermost step in whose body the attempt enqueues the jobs.
    package init(
        _ jobs: [JobDocument], after: [Upstream], before next: JobIdentity?, always: Bool, onFailure: Bool,
        by attempt: JobContext, within step: String?
    ) {
        let documents = "[\(jobs.map { $0.line(hasKey: true, hasSender: true) }.joined(separator: ","))]"
        let upstream = after.document
        (self.attempt, self.next) = (ClaimID(attempt.identity, token: attempt.token), next)
        bytes = documents.utf8.count + upstream.utf8.count + 500
        query = SQL.fanOut(
            subsystem: attempt.type.subsystem, key: attempt.key, token: attempt.token, traceparent: attempt.traceparent,
            jobs: documents, after: upstream, nextSubsystem: next?.subsystem, nextKey: next?.key, always: always,
            onFailure: onFailure, step: step)
    }
}

/// The workflows of the handlers of one worker.
package final class LedgerWorkflows: Sendable {
    private let store: FleetStore
    private let lastWrite = Mutex<Task<Void, any Error>?>(nil)

    /// How long a call is repeated while the database does not answer.
    private static let patience: Duration = .seconds(10)

    package init(store: FleetStore) { self.store = store }

    /// Runs one write at a time. Otherwise many handlers could keep all connections busy until the worker's lease has ended.
    func inTurn(_ body: @escaping @Sendable () async throws -> Void) async throws {
        let write = lastWrite.withLock { last in
            let task = Task { [previous = last] in
                _ = await previous?.result
                try Task.checkCancellation()
                try await body()
            }
            last = task
            return task
        }
        defer { write.cancel() }
        // A cancelled handler does not wait for the writes of others.
        try await write.value(afterCancellation: .zero)
    }

    /// - Parameter server: where the attempt's earlier calls were stored; nil if there were none.
    /// - Returns: the server that has stored this one.
    /// - Throws: ``WorkflowError``, ``ClaimLost``, or an error for which `DatabaseFault.isOtherServer` is true.
    package func enqueue(_ call: EnqueueCall, on server: String?) async throws -> String {
        let (usedServer, answer) = try await execute(
            FleetStore.requiring(servers: server.map { [$0] } ?? []).and(call.query))
        let (parent, name) = (call.attempt.identity, call.next?.description ?? "")
        switch answer {
        case "enqueued": return usedServer
        case "fenced":
            throw ClaimLost(
                "this attempt (token \(call.attempt.token)) no longer owns \(parent), so it cannot enqueue jobs")
        case "absent":
            throw WorkflowError.unavailable("there is no job \(name); enqueue it with \(parent) in 'after'")
        case "not-waiting":
            throw WorkflowError.invalid(
                "\(name) does not wait for \(parent), or it no longer waits; see: \(shell: "gaia job explain \(name)")"
            )
        default: throw UnknownState(name: answer)
        }
    }

    /// Throws as ``enqueue(_:on:)`` does if the ledger is on another server now.
    package func require(server: String) async throws {
        try await repeating { _ = try await store.server(expected: server) }
    }

    package func upstreams(
        of job: JobIdentity, from first: JobIdentity?, atMost count: Int
    ) async throws -> [UpstreamResult] {
        let page = SQL.upstreamResults(
            subsystem: job.subsystem, key: job.key, firstSubsystem: first?.subsystem ?? "", firstKey: first?.key ?? "",
            limit: count)
        return try await execute(page).map(Self.result)
    }

    package func failures(before job: JobIdentity, atMost count: Int) async throws -> [UpstreamResult] {
        try await execute(SQL.upstreamFailures(subsystem: job.subsystem, key: job.key, limit: count)).map(Self.result)
    }

    private static func result(_ row: SQL.UpstreamResultsRow) -> UpstreamResult {
        let job = JobIdentity(subsystem: row.subsystem, key: row.key)
        return UpstreamResult(
            job: job, state: row.state.flatMap(JobState.init(rawValue:)),
            output: row.output.map(RawJSON.init(unchecked:)), outputError: row.outputError,
            code: row.isMessage ? "dead-lettered" : row.code,
            message: row.isMessage
                ? "its message was dead-lettered; see: \(shell: "gaia dead show \(job)")" : row.message)
    }

    private func execute<Answer>(_ query: PostgresQuery<Answer>) async throws -> Answer {
        try await repeating { try await store.pool.execute(query) }
    }

    /// The statements are harmless to repeat, also if it is unknown whether they were committed.
    private func repeating<Value>(_ body: () async throws -> Value) async throws -> Value {
        do {
            let loop = RetryLoop(limit: Self.patience)
            return try await loop(isHopeless: { ($0 as? PostgresError)?.isTransient != true }, body)
        } catch let error as PostgresError where !DatabaseFault.isOtherServer(error) {
            // Classes 22 and 23: the database has refused the values.
            guard let state = error.sqlState, state.hasPrefix("22") || state.hasPrefix("23") else {
                throw WorkflowError.unavailable(error.description)
            }
            throw WorkflowError.invalid(error.message + (error.hint.map { "; \($0)" } ?? ""))
        }
    }
}
