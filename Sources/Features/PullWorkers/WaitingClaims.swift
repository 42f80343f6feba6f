import FleetModel
import FleetStore
import FleetWeb
import Logging
import Synchronization

/// The claims of one process, and those that wait for a job (long polls).
///
/// If each tried again whenever a job arrives, one job would cost hundreds of statements. Instead one task asks the ledger which
/// of the waiting workers fit the ready jobs, and claims only for them. The web host bounds their number.
final class WaitingClaims: Sendable {
    private struct Waiter {
        let request: PullRequest
        let answer: AsyncThrowingStream<PullAnswer, any Error>.Continuation
        /// While a claim is in progress the wait cannot end, or its jobs would reach nobody.
        var isClaiming = false
        var isOver = false
    }

    private struct State {
        /// By a number that rises with each wait.
        var waiters: [UInt64: Waiter] = [:]
        /// The current wait of each worker, the oldest first.
        var order: [(worker: WaitingWorker, number: UInt64, credential: PullCredential)] = []
        var last: UInt64 = 0
        var rounds: UInt64 = 0
        var isClosed = false

        mutating func end(_ number: UInt64) {
            order.removeAll { $0.number == number }
            waiters[number]?.isOver = true
            if waiters[number]?.isClaiming == false { waiters.removeValue(forKey: number)?.answer.finish() }
        }
    }

    private let store: FleetStore
    private let plugins: PullPlugins
    private let intake: PullIntake
    private let merger = RequestMerger<PullRequest, PullAnswer>()
    /// A chooser takes much longer for a job, and other claims must not wait for that.
    private let builtInMerger = RequestMerger<PullRequest, PullAnswer>()
    private let logger: Logger
    private let state = Mutex(State())
    /// Notify it when a waiting claim may succeed.
    let wakeUp = AsyncSignal()

    /// How often to look without a notification. There is none when a reservation, a pause or a busy time ends.
    private static let interval: Duration = .milliseconds(250)
    /// The most claims at once for one type.
    private static let claimsMax = 16

    init(store: FleetStore, plugins: PullPlugins, intake: PullIntake, logger: Logger) {
        (self.store, self.plugins, self.intake, self.logger) = (store, plugins, intake, logger)
    }

    /// Whether its grants allow only built-in subsystems.
    func isOnlyBuiltIn(_ credential: PullCredential) -> Bool {
        credential.scopes.allSatisfy { scope in plugins.choosers.contains { $0.subsystem == scope.prefix { $0 != "@" } }
        }
    }

    /// Claims without waiting.
    func claim(_ request: PullRequest) async throws -> PullAnswer {
        let merger = isOnlyBuiltIn(request.caller.credential) ? builtInMerger : self.merger
        let answer = try await merger.send(
            request, together: { try await store.claim(together: $0, plugins: plugins) },
            alone: { try await store.claim($0, plugins: plugins) })
        if let (job, error) = answer.refused { intake.worker?.noteHeldUp(job, refusal: error) }
        return answer
    }

    var count: Int { state.withLock(\.waiters.count) }

    /// How many rounds have begun. Each notification leads to one.
    var rounds: UInt64 { state.withLock(\.rounds) }

    /// A worker has a free slot again, and may be waiting in another request. In a built-in subsystem, the ledger itself
    /// notifies if the end of the job lets others start.
    func noteEnd(by caller: PullCaller) {
        let isWaiting = state.withLock { $0.order.contains { $0.worker.id == caller.owner.worker } }
        if isWaiting || !isOnlyBuiltIn(caller.credential) { wakeUp.notify() }
    }

    /// Waits until a claim succeeds.
    ///
    /// - Parameter seen: ``rounds`` before the request's first try; nil if that is not known.
    /// - Returns: nil if the time is over, the client has disconnected or claimed again, or this process stops.
    func wait(_ request: PullRequest, as worker: WaitingWorker, atMost time: Duration, seen: UInt64?, _ call: HTTPCall)
        async throws
        -> PullAnswer?
    {
        let (answers, continuation) = AsyncThrowingStream.makeStream(of: PullAnswer.self)
        guard let number = add(Waiter(request: request, answer: continuation), of: worker) else { return nil }
        defer { end(number) }
        call.disconnect.whenHappened { self.end(number) }
        // A job may have arrived since the first try. For a plain pull worker, a round must also find the next due time.
        if seen != rounds || !isOnlyBuiltIn(request.caller.credential) { wakeUp.notify() }
        return try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                try await call.sleep(for: time)
                self.end(number)
            }
            defer { group.cancelAll() }
            return try await answers.first { _ in true }
        }
    }

    private func add(_ waiter: Waiter, of worker: WaitingWorker) -> UInt64? {
        state.withLock { state in
            if state.isClosed { return nil }
            if let other = state.order.first(where: { $0.worker.id == worker.id })?.number {
                if state.waiters[other]?.request.poll ?? 0 > waiter.request.poll ?? 0 { return nil }
                state.end(other)
            }
            state.last += 1
            state.waiters[state.last] = waiter
            state.order.append((worker, state.last, waiter.request.caller.credential))
            return state.last
        }
    }

    private func end(_ number: UInt64) { state.withLock { $0.end(number) } }

    /// Ends all waits, because the process stops.
    func close() {
        state.withLock { state in
            state.isClosed = true
            for number in state.waiters.keys { state.end(number) }
        }
    }

    // MARK: Claiming

    /// Claims for waiting workers until the task is cancelled.
    func run() async {
        while !Task.isCancelled {
            var pause = Self.interval
            do {
                pause = min(pause, try await round() ?? pause)
            } catch {
                // Each request tries once more at the end of its time, and reports the error.
                logger.debug("waiting claims could not be matched with jobs: \(error)")
            }
            if pause > .zero { await wakeUp.wait(atMost: pause) }
        }
    }

    /// - Returns: when to look again: at once if a wait has ended, since there may be jobs for others too.
    private func round() async throws -> Duration? {
        let waiting = state.withLock { state in
            state.rounds += 1
            return state.order
        }
        if waiting.isEmpty { return nil }
        let plain = waiting.filter { !isOnlyBuiltIn($0.credential) }.map { $0.worker }
        let match = plain.isEmpty ? nil : try await store.match(plain, atMost: Self.claimsMax)
        var chosen = Set(match?.workers ?? [])
        for chooser in plugins.choosers {
            let granted = waiting.filter { $0.credential.allows(chooser.subsystem) }.map { $0.worker.id }
            chosen.formUnion(await self.match(granted, for: chooser))
        }
        if chosen.isEmpty { return match?.wait }
        return await withTaskGroup(of: Bool.self) { [chosen] group in
            for entry in waiting where chosen.contains(entry.worker.id) {
                group.addTask { await self.claim(entry.number) }
            }
            return await group.reduce(false) { $0 || $1 } ? .zero : match?.wait
        }
    }

    /// A failure in the tables of a plugin must not keep the workers of other subsystems waiting. So it is only logged.
    private func match(_ waiting: [Int64], for chooser: PullChooser) async -> [Int64] {
        if waiting.isEmpty { return [] }
        do {
            return try await store.match(waiting, atMost: Self.claimsMax, for: chooser)
        } catch {
            logger.debug("waiting claims could not be matched with jobs of \(chooser.subsystem): \(error)")
            return []
        }
    }

    private func claim(_ number: UInt64) async -> Bool {
        let waiter = state.withLock { state in
            state.waiters[number]?.isClaiming = true
            return state.waiters[number]
        }
        guard let waiter else { return true }
        var isAnswered = true
        do {
            let answer = try await claim(waiter.request)
            if answer.jobs.isEmpty { isAnswered = false } else { waiter.answer.yield(answer) }
        } catch {
            waiter.answer.finish(throwing: error)
        }
        state.withLock { state in
            state.waiters[number]?.isClaiming = false
            if isAnswered || state.waiters[number]?.isOver == true { state.end(number) }
        }
        return isAnswered
    }
}
