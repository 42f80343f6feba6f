import FleetModel
import FleetStore
import Logging
import Synchronization

/// The jobs of one worker that wait for one kind of limit, in a queue for each name. One statement has the requests of all names.
final class LimitQueues<Kind: Limiter>: Sendable {
    private struct State: Sendable {
        var lookup = LimitLookup()
        var limiters: [ExactText: Kind] = [:]
        var waiters: [Int64: (name: String, continuation: CheckedContinuation<LimitError?, Never>)] = [:]
        var isEnded = false
        var hasUnanswered = false

        /// - Returns: the waiter's id if it is served, 0 if the name has no limit, and nil if it must wait.
        mutating func take(_ name: String, for waiter: LimitWaiter) throws(LimitError) -> Int64? {
            if let closing = lookup.closing(of: name, now: waiter.began) { throw closing }
            if limiters[name] == nil {
                guard let rule = lookup.rule(of: name), Kind.isLimited(by: rule) else { return 0 }
                limiters[name] = Kind(name, rule, now: waiter.began)
            }
            return limiters[name]?.take(for: waiter) == true ? waiter.id : nil
        }

        /// - Returns: the outcome, if the wait ends at once.
        mutating func join(_ name: String, _ waiter: LimitWaiter) -> [LimitOutcome] {
            do throws(LimitError) {
                if isEnded { throw LimitClient.stopping }
                if try take(name, for: waiter) != nil { return [LimitOutcome(id: waiter.id, error: nil)] }
                if waiters.count > LimitClient.waitersMax { throw LimitError.busy(name: name, retryAfter: .seconds(1)) }
                if let refusal = limiters[name]?.wait(waiter) { throw refusal }
                return []
            } catch {
                return [LimitOutcome(id: waiter.id, error: error)]
            }
        }
    }

    /// Wakes the task that sends requests.
    let requestsDue = AsyncSignal()
    /// Wakes the task that serves waiting jobs.
    let advanceDue = AsyncSignal()
    /// Notified if an answer shows that the worker's copy of the limits is out of date.
    private let readDue: AsyncSignal
    /// What the jobs ask for, for the log.
    private let what: String
    private let logger: Logger
    private let state = Mutex(State())
    private let lastID = Atomic<Int64>(0)

    init(of what: String, readDue: AsyncSignal, logger: Logger) {
        self.what = what
        self.readDue = readDue
        self.logger = logger
    }

    var waiting: Int { state.withLock { $0.waiters.count } }
    var hasUnanswered: Bool { state.withLock { $0.hasUnanswered } }

    /// Takes units or a permit, and waits if the worker has none.
    ///
    /// - Returns: a number that names the permit; 0 if the name has no limit.
    func take(_ units: Int, of name: String, within limit: Duration) async throws -> Int64 {
        try LimitBound.checkNotReserved(name)
        let id = lastID.add(1, ordering: .relaxed).newValue
        let waiter = LimitWaiter(id, units: Double(units), within: limit, now: .now)
        if let number = try state.withLock({ try $0.take(name, for: waiter) }) { return number }
        try Task.checkCancellation()
        let error = await withTaskCancellationHandler {
            await withCheckedContinuation { (continuation: CheckedContinuation<LimitError?, Never>) in
                act { state in
                    state.waiters[id] = (name, continuation)
                    return state.join(name, waiter)
                }
                advanceDue.notify()
                // If the task was cancelled before the wait was stored, the cancellation handler found nothing to abandon.
                if Task.isCancelled { abandon(id) }
            }
        } onCancel: {
            abandon(id)
        }
        guard let error else { return id }
        // After a cancellation, throw CancellationError.
        try Task.checkCancellation()
        throw error
    }

    private func abandon(_ id: Int64) {
        act { state in
            guard let name = state.waiters[id]?.name else { return [] }
            state.limiters[name]?.abandon(id)
            return [LimitOutcome(id: id, error: .unavailable(name: "", reason: "the job was cancelled"))]
        }
    }

    /// Changes the state, and resumes the jobs whose waits have ended.
    private func act(_ change: (inout State) -> [LimitOutcome]) {
        let ended = state.withLock { state in
            let outcomes = change(&state)
            return outcomes.compactMap { outcome in
                state.waiters.removeValue(forKey: outcome.id).map { ($0.continuation, outcome.error) }
            }
        }
        for (continuation, error) in ended { continuation.resume(returning: error) }
    }

    /// - Returns: nil if the name has no limiter.
    @discardableResult
    func withLimiter<Value: Sendable>(_ name: String, _ body: (inout Kind) -> Value) -> Value? {
        state.withLock { state -> Value? in
            guard let index = state.limiters.index(forKey: ExactText(name)) else { return nil }
            return body(&state.limiters.values[index])
        }
    }

    func changeAll(_ change: (inout Kind) -> Void) {
        state.withLock { state in
            for index in Array(state.limiters.indices) { change(&state.limiters.values[index]) }
        }
    }

    /// Applies a new copy of the limits to the waiting jobs.
    func follow(_ lookup: LimitLookup) {
        act { state in
            state.lookup = lookup
            var outcomes: [LimitOutcome] = []
            for name in state.limiters.keys.map(\.text) {
                if let closing = lookup.closing(of: name, now: .now) {
                    outcomes += state.limiters[name]?.clear(closing) ?? []
                }
                if let rule = lookup.rule(of: name), Kind.isLimited(by: rule) {
                    state.limiters[name]?.change(rule)
                } else {
                    outcomes += state.limiters[name]?.clear(nil) ?? []
                    state.limiters[name] = nil
                }
            }
            return outcomes
        }
        advanceDue.notify()
    }

    /// Fails all waits, now and from now on.
    func end() {
        act { state in
            state.isEnded = true
            return state.waiters.keys.map { LimitOutcome(id: $0, error: LimitClient.stopping) }
        }
    }

    /// Serves the waiting jobs as time passes, until the task is cancelled.
    func followClock() async {
        while !Task.isCancelled {
            act { state in
                let now = ContinuousClock.now
                var outcomes: [LimitOutcome] = []
                for name in Array(state.limiters.keys) {
                    outcomes += state.limiters[name]?.advance(now) ?? []
                    if state.limiters[name]?.isIdle(now) == true { state.limiters[name] = nil }
                }
                return outcomes
            }
            requestsDue.notify()
            let now = ContinuousClock.now
            let next = state.withLock { state in state.limiters.values.compactMap { $0.nextAdvance(now) }.min() }
            let pause: Duration = next.map { max(LimitClient.turnMin, $0 - now) } ?? .seconds(3_600)
            await advanceDue.wait(atMost: pause)
        }
    }

    // MARK: The database

    /// Sends the requests of the limiters whenever they are due, until the task is cancelled.
    ///
    /// - Parameter send: also gets a number that rises with each call.
    func sendRequests(
        owner currentOwner: () async -> WorkerEpoch?, onFenced: (WorkerEpoch) async -> Void,
        send: ([Kind.Request], Int64, WorkerEpoch) async throws -> [Kind.Answer]
    ) async {
        var (failures, turn) = (0, Int64(0))
        var present: WorkerEpoch?
        while !Task.isCancelled {
            await requestsDue.wait(atMost: .seconds(3_600))
            while !Task.isCancelled, let owner = await currentOwner() {
                if owner != present { changeAll { $0.epochEnded() } }
                present = owner
                let requests = nextRequests()
                if requests.isEmpty { break }
                turn += 1
                do {
                    // A limit with invalid data must not block the others.
                    let results = try await DatabaseFault.isolating(requests) { [turn] in
                        try await send($0, turn, owner)
                    }
                    failures = 0
                    var isFenced = false
                    for (request, result) in zip(requests, results) {
                        switch result {
                        case .success(let answer):
                            handle(answer, for: request.name)
                            if answer == .fenced { isFenced = true }
                        case .failure(let error):
                            logger.error("cannot request \(what) of a limit: \(error)")
                            fail([request], error, retryAfter: LimitClient.faultPause)
                        }
                    }
                    if isFenced { await onFenced(owner) }
                } catch {
                    failures += 1
                    state.withLock { $0.hasUnanswered = true }
                    logger.warning("cannot request \(what) of \(requests.count) limits and will retry: \(error)")
                    fail(requests, error, retryAfter: RetryLoop().pause(afterFailure: failures))
                }
                advanceDue.notify()
            }
        }
    }

    private func nextRequests() -> [Kind.Request] {
        let now = ContinuousClock.now
        var requests: [Kind.Request] = []
        changeAll { limiter in
            if requests.count < LimitClient.batchMax, let request = limiter.nextRequest(now) {
                requests.append(request)
            }
        }
        return requests
    }

    private func handle(_ answer: Kind.Answer, for name: String) {
        act { state in
            let now = ContinuousClock.now
            if let pause = answer.closing { state.lookup.close(name, until: now + pause) }
            return state.limiters[name]?.handleAnswer(answer, now) ?? []
        }
        if answer == .unlimited { readDue.notify() }
    }

    private func fail(_ requests: [Kind.Request], _ error: any Error, retryAfter pause: Duration) {
        let reason = "\(error)"
        for request in requests { act { $0.limiters[request.name]?.fail(reason, retryAfter: pause, .now) ?? [] } }
    }
}
