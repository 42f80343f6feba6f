import FleetModel
import FleetStore
import FleetWorker
import PostgresClient
import Synchronization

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
package final class LedgerWorkflows: WorkerWorkflows {
    private let store: FleetStore
    private let lastWrite = Mutex<Task<Void, any Error>?>(nil)

    /// How long a call is repeated while the database does not answer.
    private static let patience: Duration = .seconds(10)

    package init(store: FleetStore) { self.store = store }

    package func forAttempt() -> any AttemptWorkflows { EnqueuedJobs(self) }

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
