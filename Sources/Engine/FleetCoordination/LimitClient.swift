import FleetModel
import FleetStore
import Logging
import Synchronization

/// The client for the fleet's limits, for the jobs of one worker.
///
/// ```
///  spend ─▶ units available ─▶ continue                     enter ─▶ permit free ─▶ continue ─▶ leave
///      └──▶ queue ◀── clock                                     └──▶ queue ◀── clock
///             request units (all names in one statement)              request permits (all names in one statement)
///
///  close ─▶ closed here at once ─▶ database ─▶ NOTIFY ─▶ all workers read limits and closed names
///                                                         (also every second while limits are used)
/// ```
///
/// A waiting job holds no connection and no thread.
package final class LimitClient: JobLimits {
    private typealias Continuation = CheckedContinuation<Result<Int64, LimitError>, Never>

    private struct State {
        var table = LimitTable()
        var continuations: [Int64: Continuation] = [:]
        var isEnded = false
        var hasUnanswered = false
    }

    /// How often limits are read without a notification, while jobs use limits and while none does.
    package static let pollInterval: Duration = .seconds(1)
    package static let idleInterval: Duration = .seconds(5)
    /// The most names in one statement.
    static let batchMax = 500
    /// The shortest time between two updates, so that one update serves several waiters.
    private static let turnMin: Duration = .milliseconds(1)

    private let store: FleetStore
    private let worker: String
    private let poll: Duration
    private let logger: Logger
    private let state = Mutex(State())
    private let clockSignal = AsyncSignal()
    private let unitsSignal = AsyncSignal()
    private let permitsSignal = AsyncSignal()
    private let readSignal = AsyncSignal()
    private let closeSignal = AsyncSignal()

    /// - Parameter worker: the worker's name. It is stored with names that the worker closes.
    package init(
        store: FleetStore, worker: String, poll: Duration = LimitClient.pollInterval, logger: Logger
    ) {
        self.store = store
        self.worker = worker
        self.poll = poll
        self.logger = logger
    }

    // MARK: For jobs

    package func spend(_ units: Int, of name: String, within limit: Duration) async throws {
        if units <= 0 { return }
        let now = ContinuousClock.now
        let (answer, isLow) = state.withLock { state in
            (
                state.table.spend(Double(units), of: name, within: limit, as: nil, now: now),
                state.table.isLow(name, now: now)
            )
        }
        switch answer {
        case .done:
            if isLow { unitsSignal.notify() }
        case .failed(let error): throw error
        case .wait:
            do {
                _ = try await wait { $0.spend(Double(units), of: name, within: limit, as: $1, now: .now) }
            } catch LimitError.busy(_, let pause, _) {
                // In the backlog this job would wait forever, and nobody would see why.
                guard timeBeyondBurst(units, of: name) <= max(limit, .zero) else {
                    throw LimitError.unavailable(
                        name: name,
                        reason:
                            "even with a full burst, \(units) units take longer than \(limit); wait longer, or raise the burst"
                    )
                }
                throw LimitError.busy(name: name, retryAfter: pause, units: units)
            }
        }
    }

    package func spend(_ units: Int, of name: String) async throws {
        try await spend(units, of: name, within: LimitBound.waitDefault + timeBeyondBurst(units, of: name))
    }

    private func timeBeyondBurst(_ units: Int, of name: String) -> Duration {
        state.withLock { $0.table.rule(of: name) }?.timeBeyondBurst(units) ?? .zero
    }

    package func refund(_ units: Int, of name: String) {
        guard units > 0, state.withLock({ $0.table.rates[name]?.refund(Double(units)) }) != nil else { return }
        clockSignal.notify()
    }

    package func enter(_ name: String, within limit: Duration) async throws -> LimitPermit {
        let now = ContinuousClock.now
        switch state.withLock({ $0.table.enter(name, within: limit, as: nil, now: now) }) {
        case .done(let number): return LimitPermit(name: name, number: number)
        case .failed(let error): throw error
        case .wait:
            let number = try await wait { $0.enter(name, within: limit, as: $1, now: .now) }
            return LimitPermit(name: name, number: number)
        }
    }

    package func leave(_ permit: LimitPermit) {
        // Most names have no limit.
        if permit.number == 0 { return }
        if state.withLock({ $0.table.leave(permit) }) { clockSignal.notify() }
    }

    package func close(_ name: String, for pause: Duration) {
        let now = ContinuousClock.now
        let until = now + min(max(pause, .milliseconds(1)), LimitBound.closeMax)
        act { $0.close(name, until: until, now: now) }
        closeSignal.notify()
    }

    /// Whether a request has ever failed. It can still take permits at any later time: see ``compareWithLedger(_:)``.
    package var hasUnanswered: Bool { state.withLock { $0.hasUnanswered } }

    /// Frees the permits that this worker has returned, and reports those that it uses.
    package func compareWithLedger(_ owner: WorkerEpoch) async throws {
        try await store.returnPermits(of: owner) { name in
            state.withLock { $0.table.permits[ExactText(name)]?.isIdle(.now) == false }
        }
        state.withLock { $0.table.hintAll() }
        permitsSignal.notify()
    }

    /// Joins a queue and waits for the result.
    private func wait(_ body: (inout LimitTable, Int64) -> LimitTable.Answer) async throws -> Int64 {
        try Task.checkCancellation()
        let id = state.withLock { $0.table.nextID() }
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { (continuation: Continuation) in
                let answer = state.withLock { state -> LimitTable.Answer in
                    if state.isEnded { return .failed(.unavailable(name: "", reason: "the worker stops")) }
                    let answer = body(&state.table, id)
                    if case .wait = answer { state.continuations[id] = continuation }
                    return answer
                }
                switch answer {
                case .done(let permit): continuation.resume(returning: .success(permit))
                case .failed(let error): continuation.resume(returning: .failure(error))
                case .wait:
                    clockSignal.notify()
                    // If the task was cancelled before the wait was stored, the cancellation handler found nothing to abandon.
                    if Task.isCancelled { abandon(id) }
                }
            }
        } onCancel: {
            abandon(id)
        }
        // After a cancellation, throw CancellationError.
        if case .failure = result { try Task.checkCancellation() }
        return try result.get()
    }

    private func abandon(_ id: Int64) {
        let continuation = state.withLock { state in
            state.table.abandon(id) ? state.continuations.removeValue(forKey: id) : nil
        }
        continuation?.resume(returning: .failure(.unavailable(name: "", reason: "the job was cancelled")))
    }

    /// Changes the table and resumes the jobs that have a result.
    @discardableResult
    private func act(_ change: (inout LimitTable) -> LimitTable.Update) -> ContinuousClock.Instant? {
        let (resumed, next) = state.withLock { state in
            let update = change(&state.table)
            let resumed = update.outcomes.compactMap { outcome in
                state.continuations.removeValue(forKey: outcome.id).map { ($0, outcome.result) }
            }
            return (resumed, update.next)
        }
        for (continuation, result) in resumed { continuation.resume(returning: result) }
        return next
    }

    // MARK: Lifecycle

    /// Reads limits and closed names, so that they apply to the first job.
    package func prepare() async throws {
        let found = try await store.limitRules()
        act { $0.read(found, now: .now) }
    }

    /// Serves the jobs until the task is cancelled.
    ///
    /// - Parameters:
    ///   - owner: the current epoch, or nil while there is none.
    ///   - onFenced: called if the database reports that an epoch has ended.
    package func run(
        owner: @escaping @Sendable () async -> WorkerEpoch?,
        onFenced: @escaping @Sendable (WorkerEpoch) async -> Void = { _ in }
    ) async {
        await withDiscardingTaskGroup { group in
            group.addTask { await self.followClock() }
            group.addTask {
                await self.ask("units", \.rates, self.unitsSignal, owner, onFenced) { requests, _, owner in
                    try await self.store.takeUnits(requests, by: owner)
                }
            }
            group.addTask {
                await self.ask("permits", \.permits, self.permitsSignal, owner, onFenced) { requests, turn, owner in
                    try await self.store.sharePermits(requests, turn: turn, by: owner)
                }
            }
            group.addTask { await self.readList() }
            group.addTask { await self.writeClosings() }
        }
        end()
    }

    /// Call this after the last job has ended. Permits need not be returned, because they end with the epoch.
    package func end() {
        let left = state.withLock { state in
            state.isEnded = true
            return exchange(&state.continuations, with: [:])
        }
        for (_, continuation) in left {
            continuation.resume(returning: .failure(.unavailable(name: "", reason: "the worker stops")))
        }
    }

    /// Handles a notification on ``FleetStore/limitChannel``: limits have changed, or permits of one name.
    package func handleNotification(_ payload: String) {
        if payload.isEmpty { return readSignal.notify() }
        state.withLock { $0.table.hint(payload) }
        permitsSignal.notify()
    }

    /// Call this when notifications may have been lost.
    package func notificationsLost() {
        state.withLock { $0.table.hintAll() }
        readSignal.notify()
        permitsSignal.notify()
    }

    /// The number of jobs that wait for a limit.
    package var waiting: Int { state.withLock { $0.table.waiting } }

    private func followClock() async {
        while !Task.isCancelled {
            let next = act { $0.advance(.now) }
            unitsSignal.notify()
            permitsSignal.notify()
            let pause = next.map { max(Self.turnMin, $0 - .now) } ?? .seconds(3_600)
            await clockSignal.wait(atMost: pause)
        }
    }

    // MARK: The database

    /// Sends the requests of all rate or concurrency limiters to the database, whenever `wakeUp` is notified.
    private func ask<SomeLimiter: Limiter>(
        _ what: String, _ limiters: WritableKeyPath<LimitTable, [ExactText: SomeLimiter]>, _ wakeUp: AsyncSignal,
        _ owner: () async -> WorkerEpoch?, _ onFenced: (WorkerEpoch) async -> Void,
        _ send: ([SomeLimiter.Request], Int64, WorkerEpoch) async throws -> [SomeLimiter.Answer]
    ) async {
        var (failures, turn) = (0, Int64(0))
        var present: WorkerEpoch?
        while !Task.isCancelled {
            await wakeUp.wait(atMost: .seconds(3_600))
            while !Task.isCancelled, let owner = await owner() {
                if owner != present { state.withLock { $0.table[keyPath: limiters].epochEnded() } }
                present = owner
                let requests = state.withLock { $0.table[keyPath: limiters].nextRequests(.now, atMost: Self.batchMax) }
                if requests.isEmpty { break }
                turn += 1
                do {
                    // A limit with invalid data must not block the others.
                    let results = try await DatabaseFault.isolating(requests) { [turn] in
                        try await send($0, turn, owner)
                    }
                    failures = 0
                    var answers: [(SomeLimiter.Request, SomeLimiter.Answer)] = []
                    for (request, result) in zip(requests, results) {
                        switch result {
                        case .success(let answer): answers.append((request, answer))
                        case .failure(let error):
                            logger.error("cannot request \(what) of a limit: \(error)")
                            act { $0.fail(limiters, [request], "\(error)", retryAfter: Self.faultPause, .now) }
                        }
                    }
                    act { $0.handleAnswers(limiters, answers, .now) }
                    if answers.contains(where: { $0.1 == .unlimited }) { readSignal.notify() }
                    if answers.contains(where: { $0.1 == .fenced }) { await onFenced(owner) }
                } catch {
                    failures += 1
                    state.withLock { $0.hasUnanswered = true }
                    let pause = RetryLoop().pause(afterFailure: failures)
                    logger.warning("cannot request \(what) of \(requests.count) limits and will retry: \(error)")
                    act { $0.fail(limiters, requests, "\(error)", retryAfter: pause, .now) }
                }
                clockSignal.notify()
            }
        }
    }

    /// The pause after invalid data. Retries do not help until somebody corrects it.
    static let faultPause: Duration = .seconds(5)

    /// Reads limits and closed names after a notification, and regularly.
    private func readList() async {
        while !Task.isCancelled {
            let isUsed = state.withLock { $0.table.takeIsUsed() }
            await readSignal.wait(atMost: isUsed ? poll : max(poll, Self.idleInterval))
            if Task.isCancelled { return }
            do {
                try await prepare()
                clockSignal.notify()
            } catch {
                // The known limits apply meanwhile. The pool logs an outage.
                logger.debug("cannot read the limits: \(error)")
            }
        }
    }

    private func writeClosings() async {
        while !Task.isCancelled {
            await closeSignal.wait(atMost: .seconds(3_600))
            while !Task.isCancelled {
                let closings = state.withLock { $0.table.unwritten(now: .now) }
                if closings.isEmpty { break }
                let batch = Array(closings.prefix(Self.batchMax))
                do {
                    try await RetryLoop()(
                        isHopeless: { DatabaseFault.isData($0) },
                        { try await self.store.closeLimits(batch, reason: "by a job of \(self.worker)") })
                } catch  where DatabaseFault.isData(error) {
                    logger.error("cannot store closed limits; they are closed only in this worker: \(error)")
                } catch {
                    // The task was cancelled; no other error ends the retries.
                    return
                }
                state.withLock { $0.table.written(batch, now: .now) }
            }
        }
    }
}
