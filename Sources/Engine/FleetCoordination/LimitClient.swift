import FleetModel
import FleetStore
import Logging
import Synchronization

/// The client for the fleet's limits, for the jobs of one worker. The ledger decides what a worker gets: see `limits.functions.sql`.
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
package final class LimitClient: JobLimits, RefundingLimits {
    private struct State {
        var lookup = LimitLookup()
        /// Names that were closed here and are not yet in the database.
        var unwritten: [ExactText: ContinuousClock.Instant] = [:]
    }

    /// How often limits are read without a notification, while jobs use limits and while none does.
    private static let pollInterval: Duration = .seconds(1)
    private static let idleInterval: Duration = .seconds(5)
    /// The most closed names that wait to be written to the database. Further ones are closed only in this worker.
    private static let closingsMax = 10_000
    /// The most jobs of one worker that can wait for units, and the most for permits. Further ones fail as busy.
    static let waitersMax = 10_000
    /// The most names in one statement.
    static let batchMax = 500
    /// The shortest time between two updates, so that one update serves several waiters.
    static let turnMin: Duration = .milliseconds(1)
    /// The pause after invalid data. Retries do not help until somebody corrects it.
    static let faultPause: Duration = .seconds(5)
    static let stopping = LimitError.unavailable(name: "", reason: "the worker stops")

    private let store: FleetStore
    private let worker: String
    private let logger: Logger
    private let rates: LimitQueues<RateLimiter>
    private let permits: LimitQueues<ConcurrencyLimiter>
    private let state = Mutex(State())
    /// Whether a job has used a limit since they were last read.
    private let isUsed = Atomic(false)
    private let readDue = AsyncSignal()
    private let closingsDue = AsyncSignal()

    /// - Parameter worker: the worker's name. It is stored with names that the worker closes.
    package init(store: FleetStore, worker: String, logger: Logger) {
        self.store = store
        self.worker = worker
        self.logger = logger
        rates = LimitQueues(of: "units", readDue: readDue, logger: logger)
        permits = LimitQueues(of: "permits", readDue: readDue, logger: logger)
    }

    // MARK: For jobs

    package func spend(_ units: Int, of name: String, within limit: Duration) async throws {
        if units <= 0 { return }
        isUsed.store(true, ordering: .relaxed)
        do {
            let isLimited = try await rates.take(units, of: name, within: limit) != 0
            if isLimited, rates.withLimiter(name, { $0.isLow(.now) }) == true { rates.requestsDue.notify() }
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

    package func spend(_ units: Int, of name: String) async throws {
        try await spend(units, of: name, within: LimitBound.waitDefault + timeBeyondBurst(units, of: name))
    }

    private func timeBeyondBurst(_ units: Int, of name: String) -> Duration {
        state.withLock { $0.lookup }.rule(of: name)?.timeBeyondBurst(units) ?? .zero
    }

    package func refund(_ units: Int, of name: String) {
        guard units > 0, rates.withLimiter(name, { $0.refund(Double(units)) }) != nil else { return }
        rates.advanceDue.notify()
    }

    package func enter(_ name: String, within limit: Duration) async throws -> LimitPermit {
        isUsed.store(true, ordering: .relaxed)
        return LimitPermit(name: name, number: try await permits.take(1, of: name, within: limit))
    }

    package func leave(_ permit: LimitPermit) {
        // Most names have no limit.
        if permit.number == 0 { return }
        if permits.withLimiter(permit.name, { $0.leave(permit.number) }) == true { permits.advanceDue.notify() }
    }

    package func close(_ name: String, for pause: Duration) {
        let until = ContinuousClock.now + min(max(pause, .milliseconds(1)), LimitBound.closeMax)
        changeLookup { state in
            state.lookup.close(name, until: until)
            if LimitBound.isName(name), state.unwritten.count < Self.closingsMax || state.unwritten[name] != nil {
                state.unwritten[name] = max(state.unwritten[name] ?? until, until)
            }
        }
        closingsDue.notify()
    }

    /// The queues get their copies under the lock, so that an older copy cannot replace a newer one.
    private func changeLookup(_ change: (inout State) -> Void) {
        state.withLock { state in
            change(&state)
            rates.follow(state.lookup)
            permits.follow(state.lookup)
        }
    }

    /// The number of jobs that wait for a limit.
    package var waiting: Int { rates.waiting + permits.waiting }

    /// Whether a request for permits has ever failed. It can still take them at any later time: see ``compareWithLedger(_:)``.
    package var hasUnanswered: Bool { permits.hasUnanswered }

    /// Frees the permits that this worker has returned, and reports those that it uses.
    package func compareWithLedger(_ owner: WorkerEpoch) async throws {
        try await store.returnPermits(of: owner) { name in permits.withLimiter(name, { $0.isIdle(.now) }) == false }
        reportAllPermits()
    }

    private func reportAllPermits() {
        permits.changeAll { $0.hint() }
        permits.requestsDue.notify()
    }

    // MARK: Lifecycle

    /// Reads limits and closed names, so that they apply to the first job.
    package func prepare() async throws {
        let lookup = LimitLookup(try await store.limitRules(), now: .now)
        changeLookup { state in
            state.lookup = lookup
            for (name, until) in state.unwritten { state.lookup.close(name.text, until: until) }
        }
    }

    /// Serves the jobs until the task is cancelled.
    ///
    /// - Parameters:
    ///   - owner: the current epoch, or nil while there is none.
    ///   - onFenced: called if the database reports that an epoch has ended.
    package func run(
        owner: @escaping @Sendable () async -> WorkerEpoch?, onFenced: @escaping @Sendable (WorkerEpoch) async -> Void
    ) async {
        await withDiscardingTaskGroup { group in
            group.addTask { await self.rates.followClock() }
            group.addTask { await self.permits.followClock() }
            group.addTask {
                await self.rates.sendRequests(owner: owner, onFenced: onFenced) { requests, _, owner in
                    try await self.store.takeUnits(requests, by: owner)
                }
            }
            group.addTask {
                await self.permits.sendRequests(owner: owner, onFenced: onFenced) { requests, turn, owner in
                    try await self.store.sharePermits(requests, turn: turn, by: owner)
                }
            }
            group.addTask { await self.readLimits() }
            group.addTask { await self.writeClosings() }
        }
        end()
    }

    /// Call this after the last job has ended. Permits need not be returned, because they end with the epoch.
    package func end() {
        rates.end()
        permits.end()
    }

    /// Handles a notification on ``FleetStore/limitChannel``: limits have changed, or permits of one name.
    package func handleNotification(_ payload: String) {
        if payload.isEmpty { return readDue.notify() }
        permits.withLimiter(payload) { $0.hint() }
        permits.requestsDue.notify()
    }

    /// Call this when notifications may have been lost.
    package func notificationsLost() {
        reportAllPermits()
        readDue.notify()
    }

    /// Reads limits and closed names after a notification, and regularly.
    private func readLimits() async {
        while !Task.isCancelled {
            let wasUsed = isUsed.exchange(false, ordering: .relaxed)
            await readDue.wait(atMost: wasUsed ? Self.pollInterval : Self.idleInterval)
            if Task.isCancelled { return }
            do {
                try await prepare()
            } catch {
                // The known limits apply meanwhile. The pool logs an outage.
                logger.debug("cannot read the limits: \(error)")
            }
        }
    }

    private func writeClosings() async {
        while !Task.isCancelled {
            let batch = Array(state.withLock { $0.unwritten }.prefix(Self.batchMax))
            if batch.isEmpty {
                await closingsDue.wait(atMost: .seconds(3_600))
                continue
            }
            let now = ContinuousClock.now
            let closings = batch.filter { $0.value > now }.map { (name: $0.key.text, pause: $0.value - now) }
            do {
                try await RetryLoop()(
                    isHopeless: { DatabaseFault.isData($0) },
                    { try await self.store.closeLimits(closings, reason: "by a job of \(self.worker)") })
            } catch  where DatabaseFault.isData(error) {
                logger.error("cannot store closed limits; they are closed only in this worker: \(error)")
            } catch {
                // The task was cancelled; no other error ends the retries.
                return
            }
            // A name that was closed for longer meanwhile is written again.
            state.withLock { state in
                for (name, until) in batch where state.unwritten[name] == until { state.unwritten[name] = nil }
            }
        }
    }
}
