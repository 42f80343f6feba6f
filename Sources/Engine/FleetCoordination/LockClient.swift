import FleetModel
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// The client for the fleet's locks, for the jobs of one worker.
///
/// ```
///  withLock ─▶ request (a batch) ─▶ held │ waiting              release (a batch) ─▶ the next request gets the lock
///                                            ▲ poll (a batch)         │ of this worker: in the answer
///   notifications, from the worker ──────────┤                        ▼ of another: NOTIFY
///   every second ────────────────────────────┘
/// ```
///
/// A waiting job holds no connection and no thread, only a row in `gaia.lock_waiter`. Requests are sent in batches.
package final class LockClient: Sendable {
    private struct State {
        var table = LockTable()
        var isEnded = false
        var hasUnanswered = false
        /// What is sent again with the next tick. A release is retried until it works, or the lock would be held until the epoch ends.
        var failedRequests: [Int64] = []
        var failedReleases: [Release] = []
    }

    private struct Release: Sendable {
        let owner: WorkerEpoch
        let request: LockRequestID
        let done: AsyncStream<Never>.Continuation?
    }

    /// How often waiting requests are polled without a notification: the longest delay if one is lost.
    package static let pollInterval: Duration = .seconds(1)
    /// How often timeouts are checked, which is also their accuracy.
    package static let tickInterval: Duration = .milliseconds(100)
    /// The most locks that one worker can hold or wait for. Further requests fail as crowded.
    package static let requestsMax = 50_000
    /// The most names in one statement. Each needs an entry in the server's lock table until the commit.
    static let batchMax = 500

    private let store: FleetStore
    private let poll: Duration
    private let logger: Logger
    private let state = Mutex(State())
    private let lastRequest = Atomic<Int64>(0)
    /// How many locks the worker's jobs hold and wait for.
    package var counts: (held: Int, waiting: Int) { state.withLock { $0.table.counts } }

    /// Whether a request has ever failed. It can still take its lock at any later time: see ``compareWithLedger(_:)``.
    package var hasUnanswered: Bool { state.withLock { $0.hasUnanswered } }

    private let newRequests = BatchQueue<Int64>()
    private let pollQueue = BatchQueue<Int64>()
    private let releaseQueue = BatchQueue<Release>()

    package init(store: FleetStore, poll: Duration = LockClient.pollInterval, logger: Logger) {
        self.store = store
        self.poll = poll
        self.logger = logger
    }

    // MARK: For jobs

    /// Waits for a lock.
    ///
    /// - Returns: its token.
    package func acquire(_ name: String, for claimant: LockClaimant, within limit: Duration) async throws -> Int64 {
        try Task.checkCancellation()
        let request = lastRequest.add(1, ordering: .relaxed).newValue
        return try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (continuation: LockTable.Continuation) in
                let refusal = state.withLock { state -> LockError? in
                    if state.isEnded { return .fenced(name: name) }
                    if state.table.request(name, claimant) != nil { return .nested(name: name) }
                    if state.table.entries.count >= Self.requestsMax { return .crowded(name: name) }
                    state.table.begin(request, name, claimant, limit: limit, now: .now, continuation)
                    return nil
                }
                if let refusal { return continuation.resume(throwing: refusal) }
                newRequests.append(request)
                // If the task was cancelled before the request was stored, the handler below found nothing to abandon.
                if Task.isCancelled { abandon(request) }
            }
        } onCancel: {
            abandon(request)
        }
    }

    private func abandon(_ request: Int64) { act { $0.abandon(request, CancellationError()) } }

    /// Releases a lock. Returns after the commit, or after the first failure; retries then run in the background.
    ///
    /// A cancelled job does not wait. If the database hangs and the lease is lost, its handler must end in time.
    package func release(_ name: String, for claimant: LockClaimant) async {
        let (released, done) = AsyncStream.makeStream(of: Never.self)
        let isReleasing = state.withLock { state in
            guard !state.isEnded, let request = state.table.release(name, claimant) else { return false }
            // Inside the lock, so that nothing is added after the queue has finished: nobody would finish `done`.
            releaseQueue.append(Release(owner: claimant.owner, request: request, done: done))
            return true
        }
        if isReleasing { for await _ in released {} }
    }

    /// Releases the locks that no job here wants: the ledger has lost their release, or a late copy of a request has taken them.
    ///
    /// - Returns: the attempts that hold a lock which the ledger has lost.
    package func compareWithLedger(_ owner: WorkerEpoch) async throws -> Set<LockClaimant> {
        let held = state.withLock { state in
            state.table.entries.filter { if case .held = $1.phase { $1.claimant.owner == owner } else { false } }.keys
        }
        let stored = try await store.lockRequests(of: owner)
        act { table in stored.map(\.id).filter { table.entries[$0.request] == nil }.map { .release(owner, $0) } }
        let lost = Set(held).subtracting(stored.filter(\.isHeld).map(\.id.request))
        return state.withLock { state in Set(lost.compactMap { state.table.entries[$0]?.claimant }) }
    }

    // MARK: Lifecycle

    /// Serves the jobs until the task is cancelled.
    ///
    /// - Parameter onFenced: called if the database reports that an epoch has ended.
    package func run(onFenced: @escaping @Sendable (WorkerEpoch) async -> Void = { _ in }) async {
        await withDiscardingTaskGroup { group in
            group.addTask {
                await self.follow(self.newRequests, self.owner(of:)) { await self.sendRequests($0, $1, onFenced) }
            }
            group.addTask { await self.follow(self.pollQueue, self.owner(of:), self.pollRequests) }
            group.addTask { await self.follow(self.releaseQueue, { $0.owner }, self.sendReleases) }
            var polled = ContinuousClock.now
            while !Task.isCancelled {
                let now = ContinuousClock.now
                act { $0.expire(now: now) }
                newRequests.append(contentsOf: state.withLock { exchange(&$0.failedRequests, with: []) })
                releaseQueue.append(contentsOf: state.withLock { exchange(&$0.failedReleases, with: []) })
                if now - polled >= poll {
                    polled = now
                    pollQueue.append(contentsOf: state.withLock { $0.table.waiting })
                }
                // Cancellation wakes this too, and ends the loop.
                try? await Task.sleep(for: min(Self.tickInterval, poll))
            }
            end()
        }
        // No job must wait for a release that is never sent.
        for release in releaseQueue.removeAll() { release.done?.finish() }
    }

    /// Call this after the last job has ended. Locks need not be released, because the end of the epoch frees them.
    package func end() {
        let left = state.withLock { state -> [Int64] in
            state.isEnded = true
            return Array(state.table.entries.keys)
        }
        for request in left { act { $0.abandon(request, CancellationError()) } }
        newRequests.finish()
        pollQueue.finish()
        releaseQueue.finish()
    }

    /// Changes the table and performs the resulting actions.
    private func act(_ change: (inout LockTable) -> [LockTable.Action]) {
        for action in state.withLock({ change(&$0.table) }) {
            switch action {
            case .resume(let continuation, let result): continuation.resume(with: result)
            case .release(let owner, let request):
                releaseQueue.append(Release(owner: owner, request: request, done: nil))
            case .poll(let request): pollQueue.append(request)
            case .retry(let request): state.withLock { $0.failedRequests.append(request) }
            }
        }
    }

    // MARK: Requests

    /// Calls `body` with the elements of a queue, grouped by epoch, in batches that fit into one statement.
    private func follow<Item>(
        _ queue: BatchQueue<Item>, _ owner: (Item) -> WorkerEpoch?, _ body: ([Item], WorkerEpoch) async -> Void
    ) async {
        await queue.consume { batch in
            for case (let owner?, let group) in Dictionary(grouping: batch, by: owner) {
                for start in stride(from: 0, to: group.count, by: Self.batchMax) {
                    await body(Array(group[start..<min(start + Self.batchMax, group.count)]), owner)
                }
            }
        }
    }

    private func owner(of request: Int64) -> WorkerEpoch? {
        state.withLock { $0.table.entries[request]?.claimant.owner }
    }

    private func sendRequests(_ requests: [Int64], _ owner: WorkerEpoch, _ onFenced: (WorkerEpoch) async -> Void) async
    {
        let now = ContinuousClock.now
        let requested = state.withLock { state in
            requests.compactMap { request in
                state.table.entries[request].map { entry in
                    LockRequest(
                        name: entry.name, request: request, holder: "\(entry.claimant.job)",
                        wait: max(entry.deadline - now, .zero))
                }
            }
        }
        do {
            // An invalid request must not hold up the others.
            let results = try await DatabaseFault.isolating(requested) {
                try await self.store.requestLocks($0, by: owner)
            }
            let now = ContinuousClock.now
            var isFenced = false
            for (question, result) in zip(requested, results) {
                switch result {
                case .success(let answer):
                    act { $0.handleAnswer(question.request, answer, now: now) }
                    isFenced = isFenced || answer == .fenced
                case .failure(let error): failed([question], error)
                }
            }
            if isFenced { await onFenced(owner) }
        } catch {
            failed(requested, error)
        }
    }

    /// Requests that failed are sent again after a pause, until their jobs time out.
    private func failed(_ requested: [LockRequest], _ error: any Error) {
        logger.warning("cannot request \(requested.count) locks and will retry: \(error)")
        state.withLock { $0.hasUnanswered = true }
        let now = ContinuousClock.now
        act { table in requested.flatMap { table.handleAnswer($0.request, .busy, error: "\(error)", now: now) } }
    }

    // MARK: Waiting

    private func pollRequests(_ requests: [Int64], _ owner: WorkerEpoch) async {
        let waiting = state.withLock { state in
            Set(requests).compactMap { request -> LockRequestID? in
                guard let entry = state.table.entries[request], case .waiting = entry.phase else { return nil }
                return LockRequestID(name: entry.name, request: request)
            }
        }
        if waiting.isEmpty { return }
        do {
            let answers = try await store.pollLocks(waiting, by: owner)
            let now = ContinuousClock.now
            act { table in zip(waiting, answers).flatMap { table.handleAnswer($0.request, $1, now: now) } }
        } catch {
            logger.warning("cannot poll \(waiting.count) lock requests and will retry: \(error)")
        }
    }

    /// Takes a notification on the worker's lock channel.
    package func handle(_ notification: PostgresNotification) {
        switch notification {
        case .message(_, let payload): if let request = Int64(payload) { act { $0.hint(request) } }
        // Notifications may have been lost.
        case .reconnected, .lagged: act { table in table.waiting.flatMap { table.hint($0) } }
        }
    }

    // MARK: Releases

    private func sendReleases(_ batch: [Release], _ owner: WorkerEpoch) async {
        do {
            let answers = try await store.releaseLocks(batch.map(\.request), by: owner)
            let now = ContinuousClock.now
            for (release, answer) in zip(batch, answers) {
                switch answer {
                case .left: break
                case .passed(let request, let token): pass(request, token, now)
                case .busy: state.withLock { $0.failedReleases.append(release) }
                }
            }
        } catch {
            logger.warning("cannot release \(batch.count) locks and will retry: \(error)")
            state.withLock { $0.failedReleases += batch }
        }
        for release in batch { release.done?.finish() }
    }

    /// The lock passed to another request of this worker. If that request is still being sent, it learns this from a poll.
    private func pass(_ request: Int64, _ token: Int64, _ now: ContinuousClock.Instant) {
        act { table in
            if case .waiting = table.entries[request]?.phase {
                table.handleAnswer(request, .held(token: token), now: now)
            } else {
                table.hint(request)
            }
        }
    }
}

/// The fleet's locks for one attempt of a job.
package struct AttemptLocks: JobLocks {
    let client: LockClient
    let claimant: LockClaimant

    package init(client: LockClient, claimant: LockClaimant) { (self.client, self.claimant) = (client, claimant) }

    package func acquire(_ name: String, within limit: Duration) async throws -> LockGrant {
        LockGrant(name: name, token: try await client.acquire(name, for: claimant, within: limit))
    }

    package func release(_ grant: LockGrant) async { await client.release(grant.name, for: claimant) }
}
