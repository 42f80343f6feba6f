import FleetModel
import FleetStore

/// The owner of a lock: one attempt of one job, in one epoch.
package struct LockClaimant: Sendable, Hashable {
    package let job: JobIdentity
    /// The token of the job's claim.
    package let token: Int64
    package let owner: WorkerEpoch

    package init(job: JobIdentity, token: Int64, owner: WorkerEpoch) {
        (self.job, self.token, self.owner) = (job, token, owner)
    }
}

/// The state of all locks that jobs of this worker hold or wait for. It handles answers, cancellations and timeouts, and does no
/// I/O.
///
/// ```
///          requested ──held──▶ held ──release──▶ (removed)
///              │ waiting         ▲ held
///              ▼                 │
///            waiting ────────────┘
///   cancelled or timed out: requested ─▶ unwanted ──answer──▶ (removed)      waiting ─▶ (removed)
/// ```
struct LockTable {
    typealias Continuation = CheckedContinuation<Int64, any Error>

    enum Phase {
        /// The request was sent. A notification that comes before the answer is remembered.
        case requested(Continuation, isHinted: Bool)
        /// Cancelled or timed out while the request is being sent. If it gets the lock, the lock is released.
        case unwanted
        case waiting(Continuation)
        case held
    }

    struct Entry {
        let claimant: LockClaimant
        let name: String
        let began: ContinuousClock.Instant
        let deadline: ContinuousClock.Instant
        var phase: Phase
        /// Why the last request failed.
        var lastError: String?

        func release(_ request: Int64) -> Action {
            .release(claimant.owner, LockRequestID(name: name, request: request))
        }
    }

    struct Key: Hashable {
        let claimant: LockClaimant
        let name: ExactText
    }

    /// What to do after the mutex is unlocked.
    enum Action {
        case resume(Continuation, Result<Int64, any Error>)
        case release(WorkerEpoch, LockRequestID)
        case poll(Int64)
        case retry(Int64)
    }

    private(set) var entries: [Int64: Entry] = [:]
    /// The locks that a job cannot take again. Does not contain unwanted requests.
    private var requests: [Key: Int64] = [:]

    /// Adds a request that will be sent.
    mutating func begin(
        _ request: Int64, _ name: String, _ claimant: LockClaimant, limit: Duration, now: ContinuousClock.Instant,
        _ continuation: Continuation
    ) {
        requests[Key(claimant: claimant, name: ExactText(name))] = request
        entries[request] = Entry(
            claimant: claimant, name: name, began: now, deadline: now + limit,
            phase: .requested(continuation, isHinted: false))
    }

    func request(_ name: String, _ claimant: LockClaimant) -> Int64? {
        requests[Key(claimant: claimant, name: ExactText(name))]
    }

    private mutating func remove(_ request: Int64) {
        guard let entry = entries.removeValue(forKey: request) else { return }
        forget(entry, request)
    }

    /// The job can take this lock again.
    private mutating func forget(_ entry: Entry, _ request: Int64) {
        let key = Key(claimant: entry.claimant, name: ExactText(entry.name))
        if requests[key] == request { requests[key] = nil }
    }

    /// The job releases the lock.
    mutating func release(_ name: String, _ claimant: LockClaimant) -> LockRequestID? {
        guard let request = request(name, claimant) else { return nil }
        remove(request)
        return LockRequestID(name: name, request: request)
    }

    /// The job no longer waits for this request. Does nothing if it already holds the lock.
    mutating func abandon(_ request: Int64, _ error: any Error) -> [Action] {
        guard let entry = entries[request] else { return [] }
        switch entry.phase {
        case .requested(let continuation, _):
            entries[request]?.phase = .unwanted
            forget(entry, request)
            return [.resume(continuation, .failure(error))]
        case .waiting(let continuation):
            remove(request)
            return [.resume(continuation, .failure(error)), entry.release(request)]
        case .unwanted, .held: return []
        }
    }

    /// A notification says that the request can get the lock.
    mutating func hint(_ request: Int64) -> [Action] {
        switch entries[request]?.phase {
        case .requested(let continuation, _):
            entries[request]?.phase = .requested(continuation, isHinted: true)
            return []
        case .waiting: return [.poll(request)]
        case .unwanted, .held, nil: return []
        }
    }

    /// Handles an answer of the database.
    ///
    /// - Parameter error: why there was no answer, which counts as `busy`.
    mutating func handleAnswer(
        _ request: Int64, _ answer: LockAnswer, error: String? = nil, now: ContinuousClock.Instant
    ) -> [Action] {
        entries[request]?.lastError = error
        guard let entry = entries[request] else { return [] }
        switch entry.phase {
        case .unwanted:
            remove(request)
            return [entry.release(request)]
        case .held: return []
        case .requested(let continuation, let isHinted):
            if answer == .waiting {
                entries[request]?.phase = .waiting(continuation)
                return isHinted ? [.poll(request)] : []
            }
            if answer == .busy {
                if now < entry.deadline { return [.retry(request)] }
                // It may be in the queue, if an answer was lost.
                remove(request)
                return [.resume(continuation, .failure(lateness(entry, now))), entry.release(request)]
            }
            return conclude(request, entry, continuation, answer, now)
        case .waiting(let continuation):
            return conclude(request, entry, continuation, answer, now)
        }
    }

    private mutating func conclude(
        _ request: Int64, _ entry: Entry, _ continuation: Continuation, _ answer: LockAnswer,
        _ now: ContinuousClock.Instant
    ) -> [Action] {
        let error: LockError
        switch answer {
        case .held(let token):
            entries[request]?.phase = .held
            return [.resume(continuation, .success(token))]
        case .waiting, .busy: return []
        case .refused: error = .busy(name: entry.name, waited: now - entry.began)
        case .crowded: error = .crowded(name: entry.name)
        case .fenced: error = .fenced(name: entry.name)
        // A request ends with its wait or with the epoch. If it ended early, it was the epoch.
        case .gone:
            error =
                now + LockClient.tickInterval < entry.deadline
                ? .fenced(name: entry.name) : .busy(name: entry.name, waited: now - entry.began)
        }
        remove(request)
        return [.resume(continuation, .failure(error))]
    }

    /// Ends waits that have timed out.
    mutating func expire(now: ContinuousClock.Instant) -> [Action] {
        let late = entries.filter {
            switch $1.phase {
            // A request that does not wait has no timeout except its statement's.
            case .requested: $1.deadline <= now && $1.deadline > $1.began
            case .waiting: $1.deadline <= now
            case .unwanted, .held: false
            }
        }
        return late.flatMap { abandon($0, lateness($1, now)) }
    }

    private func lateness(_ entry: Entry, _ now: ContinuousClock.Instant) -> LockError {
        if let lastError = entry.lastError { return .unavailable(name: entry.name, reason: lastError) }
        return .busy(name: entry.name, waited: now - entry.began)
    }

    var counts: (held: Int, waiting: Int) {
        let held = entries.values.count { if case .held = $0.phase { true } else { false } }
        return (held, entries.count - held)
    }

    /// The requests that wait.
    var waiting: [Int64] {
        entries.compactMap { if case .waiting = $1.phase { $0 } else { nil } }
    }
}
