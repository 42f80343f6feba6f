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
        guard let row = try await pool.execute(SQL.followWakes, [.int64(term), .limit(limit)]).first else {
            return (0, false, nil)
        }
        return try (row.get(0, as: Int.self), row.get(1, as: Bool.self), row.get(2, as: String?.self))
    }

    /// Compares a page of open dependencies with the ledger, and releases, blocks or cancels their jobs. Each statement stands
    /// alone: if the leader dies between them, the next one comes to the same verdicts.
    package func reviewDependencies(
        after previous: Dependency?, atMost limit: Int, term: Int64
    ) async throws -> DependencyReview {
        let position = [previous?.job, previous?.upstream].flatMap { [$0?.subsystem ?? "", $0?.key ?? ""] }
        var last: Dependency?
        var (changed, unchecked): ([Dependency], [Dependency]) = ([], [])
        for row in try await pool.execute(SQL.dependencyReview, position.map { .text($0) } + [.limit(limit)]) {
            let dependency = try Dependency(
                job: JobIdentity(subsystem: row.get("subsystem"), key: row.get("key")),
                upstream: JobIdentity(subsystem: row.get("upstream_subsystem"), key: row.get("upstream_key")))
            if try row.get("is_last", as: Bool.self) { last = dependency }
            guard let verdict = try row.get("verdict", as: String?.self) else { continue }
            if verdict == "unchecked" {
                unchecked.append(dependency)
            } else {
                changed.append(dependency)
            }
        }
        func arguments(_ list: [Dependency]) -> [PostgresValue] {
            [PostgresValue.int64(term)] + list.map(\.job).values + list.map(\.upstream).values
        }
        var jobs: Int64 = 0
        if !changed.isEmpty {
            jobs = try await pool.execute(SQL.dependencySettle, arguments(changed)).single().get(0)
        }
        if !unchecked.isEmpty { try await pool.execute(SQL.dependencyCycles, arguments(unchecked)) }
        return DependencyReview(last: last, hasChanged: jobs > 0)
    }

    /// The jobs that a job waits for, or those that wait for it. Groups that need an operator come first.
    ///
    /// - Returns: at most 20 groups with at most 5 examples each, and the number of jobs in all groups.
    package func related(to job: JobIdentity, upstream: Bool) async throws -> (groups: [RelatedJobs], total: Int) {
        let rows = try await pool.execute(SQL.relatedJobs, job.values + [.bool(upstream), .int32(5), .limit(20)])
        let groups = try rows.map { row in
            let subsystem: String = try row.get("subsystem")
            let keys = try RawJSON(row.get("examples", as: String.self)).elements?.compactMap(\.string) ?? []
            return try RelatedJobs(
                type: row.get("type"), state: row.get("state"), always: row.get("always"),
                onFailure: row.get("on_failure"), count: row.get("jobs"),
                examples: keys.map { JobIdentity(subsystem: subsystem, key: $0) }.sorted())
        }
        return (groups, try rows.first?.get("total", as: Int.self) ?? 0)
    }

    /// Follows the dependencies that block a job, or else those that keep it waiting, as far up as they go.
    ///
    /// - Returns: the last job on that way, and the job that waits for it.
    package func holdingUpstream(
        of job: JobIdentity, isBlocking: Bool
    ) async throws -> (cause: JobIdentity, next: JobIdentity)? {
        try await pool.execute(SQL.holdingUpstream, job.values + [.bool(isBlocking)]).first.map {
            try ($0.identity(), JobIdentity(subsystem: $0.get(2), key: $0.get(3)))
        }
    }

    /// The number of jobs that wait for one of these jobs to succeed.
    package func countDependents(of jobs: [JobIdentity]) async throws -> Int {
        try await call("gaia.count_downstream", [.textArray(jobs.map(\.description)), .null]).single().get(0)
    }

    /// Subsystems, keys and upstream jobs, for `SQL.makeWait` and `SQL.hasDependencies`.
    static func dependencyArguments(_ requests: [JobDocument]) -> [PostgresValue] {
        requests.map(\.job.identity).values + [.textArray(requests.map(\.after.document))]
    }
}

/// One request of a running attempt to enqueue jobs, all or none. A repeat changes nothing.
package struct EnqueueCall: Sendable {
    fileprivate let attempt: ClaimID
    fileprivate let next: JobIdentity?
    fileprivate let arguments: [PostgresValue]
    /// About how much memory it needs.
    let bytes: Int

    package init(
        _ jobs: [JobDocument], after: [Upstream], before next: JobIdentity?, always: Bool, onFailure: Bool,
        by attempt: JobContext
    ) {
        let documents = "[\(jobs.map { $0.line(hasKey: true, hasSender: true) }.joined(separator: ","))]"
        let upstream = after.document
        (self.attempt, self.next) = (ClaimID(attempt.identity, token: attempt.token), next)
        bytes = documents.utf8.count + upstream.utf8.count + 500
        arguments = [
            .text(attempt.type.subsystem), .text(attempt.key), .int64(attempt.token), .optional(attempt.traceparent),
            .text(documents), .text(upstream), .optional(next?.subsystem), .optional(next?.key), .bool(always),
            .bool(onFailure),
        ]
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
        let answers = try await repeating {
            try await store.pool.pipeline([
                FleetStore.requiring(servers: server.map { [$0] } ?? []), (SQL.fanOut, call.arguments),
            ])
        }
        let (parent, name) = (call.attempt.identity, call.next?.description ?? "")
        switch try answers[1].single().get(0, as: String.self) {
        case "enqueued": return try answers[0].single().get(0)
        case "fenced":
            throw ClaimLost(
                "this attempt (token \(call.attempt.token)) no longer owns \(parent), so it cannot enqueue jobs")
        case "absent":
            throw WorkflowError.unavailable("there is no job \(name); enqueue it with \(parent) in 'after'")
        case "not-waiting":
            throw WorkflowError.invalid(
                "\(name) does not wait for \(parent), or it no longer waits; see: \(shell: "gaia job explain \(name)")"
            )
        case let answer: throw UnknownState(name: answer)
        }
    }

    /// Throws as ``enqueue(_:on:)`` does if the ledger is on another server now.
    package func require(server: String) async throws {
        try await repeating { _ = try await store.server(expected: server) }
    }

    package func upstreams(
        of job: JobIdentity, from first: JobIdentity?, atMost count: Int
    ) async throws -> [UpstreamResult] {
        let names = [job.subsystem, job.key, first?.subsystem ?? "", first?.key ?? ""]
        return try await execute(SQL.upstreamResults, names.map { .text($0) } + [.limit(count)]).map(Self.result)
    }

    package func failures(before job: JobIdentity, atMost count: Int) async throws -> [UpstreamResult] {
        try await execute(SQL.upstreamFailures, job.values + [.limit(count)]).map(Self.result)
    }

    private static func result(_ row: PostgresRow) throws -> UpstreamResult {
        let job = try row.identity()
        let isMessage = try row.get(6, as: Bool.self)
        return try UpstreamResult(
            job: job, state: row.get(2, as: String?.self).flatMap(JobState.init(rawValue:)),
            output: row.get(3, as: String?.self).map(RawJSON.init(unchecked:)),
            code: isMessage ? "dead-lettered" : row.get(4, as: String?.self),
            message: isMessage
                ? "its message was dead-lettered; see: \(shell: "gaia dead show \(job)")" : row.get(5, as: String?.self)
        )
    }

    private func execute(_ statement: PostgresStatement, _ arguments: [PostgresValue]) async throws -> PostgresRows {
        try await repeating { try await store.pool.execute(statement, arguments) }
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
