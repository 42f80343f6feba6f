import FleetModel
import FleetStore
import FleetWorker
import Synchronization

/// The workflows of one attempt. It remembers the jobs that the attempt has enqueued, because a failover can lose them while the
/// attempt goes on. The parent would then succeed, and its children would never run.
///
/// So each write that relies on those jobs names the server that has stored them, and the ledger checks that name in the same
/// transaction. These writes are a further enqueue, the record of a step, and the outcome. If the server is another one now, this type
/// enqueues the jobs again. If that fails, the ledger does not accept the attempt's success: see `Completion.requireJobs`.
package final class EnqueuedJobs: AttemptWorkflows {
    private struct State {
        var server: String?
        /// In order. Nil if they have become too large to keep.
        var calls: [EnqueueCall]? = []
        var bytes = 0
    }

    private let ledger: LedgerWorkflows
    private let state = Mutex(State())

    /// How much of its calls an attempt keeps in memory: about 40,000 jobs with small payloads.
    private static let bytesMax = 8 << 20

    package init(_ ledger: LedgerWorkflows) { self.ledger = ledger }

    /// The server that has all the jobs; nil if the attempt has enqueued none.
    package var server: String? { state.withLock(\.server) }

    package func enqueue(
        _ jobs: [JobDocument], after: [Upstream], before next: JobIdentity?, always: Bool, onFailure: Bool,
        by attempt: JobContext
    ) async throws {
        let call = EnqueueCall(
            jobs, after: after, before: next, always: always, onFailure: onFailure, by: attempt,
            within: attempt.enclosingStep)
        try await relyingOnJobs { _ in
            try await ledger.inTurn { [self] in
                let current = try await ledger.enqueue(call, on: server)
                state.withLock { state in
                    (state.server, state.bytes) = (current, state.bytes + call.bytes)
                    if state.bytes > Self.bytesMax { state.calls = nil } else { state.calls?.append(call) }
                }
            }
        }
    }

    /// Enqueues the jobs again if the ledger is on another server now. Call it before the outcome is written.
    package func confirm() async throws {
        try await relyingOnJobs { if let server = $0 { try await ledger.require(server: server) } }
    }

    /// Calls `write` with ``server``. If the ledger refuses that name, this enqueues the jobs again and repeats the write.
    package func relyingOnJobs<Value>(_ write: (String?) async throws -> Value) async throws -> Value {
        while true {
            let known = server
            do {
                return try await write(known)
            } catch  where DatabaseFault.isOtherServer(error) {
                do {
                    try await ledger.inTurn { [self] in if server == known { try await enqueueAgain() } }
                } catch  where DatabaseFault.isOtherServer(error) {
                    // A second failover. The next round begins again.
                }
            }
        }
    }

    private func enqueueAgain() async throws {
        guard let calls = state.withLock(\.calls) else {
            throw WorkflowError.unavailable(
                "the database has restarted or failed over, and this attempt has enqueued too many jobs to enqueue them again"
            )
        }
        var current: String?
        for call in calls { current = try await ledger.enqueue(call, on: current) }
        state.withLock { $0.server = current }
    }

    package func upstreams(of job: JobIdentity, from first: JobIdentity?, atMost count: Int) async throws
        -> [UpstreamResult]
    {
        try await ledger.upstreams(of: job, from: first, atMost: count)
    }

    package func failures(before job: JobIdentity, atMost count: Int) async throws -> [UpstreamResult] {
        try await ledger.failures(before: job, atMost: count)
    }
}
