import AMQPClient
import FleetBroker
import FleetCoordination
import FleetModel
import FleetStore
import PostgresClient
import Synchronization

/// What a worker does about a broker that has lost messages, and about a database that has lost commits or has run a statement late.
///
/// | the ledger | the worker | so the worker |
/// |---|---|---|
/// | has no claim, or has lost a lock | runs the job | cancels it: another worker can get it |
/// | has the claim | has completed the job | abandons the claim |
/// | has a lock or a permit | has released it | releases it again |
extension Worker {
    /// How often the worker checks which server has the ledger, and whether a marker waits for its report.
    private static let serverInterval: Duration = .milliseconds(500)
    /// How often it compares its claims with the ledger if the server stays the same.
    private static let claimsInterval: Duration = .seconds(5)

    func compareWithLedger() async {
        var server: String?
        var claimsAt = ContinuousClock.now
        var rechecked: (claims: [ClaimID], readAt: ContinuousClock.Instant)?
        var asked: (report: PostgresTimestamp, at: ContinuousClock.Instant)?
        while !Task.isCancelled {
            await brokerHints.wakeUp.wait(atMost: Self.serverInterval)
            do {
                try await brokerHints.report(to: store)
                guard let owner else { continue }
                if let (claims, readAt) = exchange(&rechecked, with: nil) { try await abandon(claims, readAt: readAt) }
                let (current, due, unread) = try await store.upkeep(of: owner.worker)
                if let due, asked == nil { asked = (due, ContinuousClock.now) }
                // So that the leader does not take the messages that wait here for lost: see `QueueComparison`. If a bulk action
                // waits for their queue, they must be in the ledger first.
                if let (report, time) = asked,
                    state.withLock({ $0.core?.holdsMessages(of: unread, from: time) }) != true
                {
                    asked = nil
                    let (held, returned) = state.withLock { ($0.core?.unclaimed ?? [], $0.returnedAt) }
                    try await store.report(
                        held, by: owner.worker, at: report,
                        returned: [returned, brokerHints.doubtedAt].compactMap(\.self).max())
                }
                if current != server { try await compareLocksAndPermits(owner) }
                guard current != server || claimsAt <= .now else { continue }
                try await cancelUnclaimed(owner)
                // Lost locks are ignored here: a job is not cancelled when an operator releases its lock.
                if locks.hasUnanswered { _ = try await locks.compareWithLedger(owner) }
                if limits.hasUnanswered { try await limits.compareWithLedger(owner) }
                rechecked = (try await store.recheckedClaims(of: owner), .now)
                (server, claimsAt) = (current, .now + Self.claimsInterval)
                try await store.refresh(configuration.shared)
            } catch {
                // The next round tries again. The pool logs outages.
                logger.debug("the worker could not compare its jobs with the ledger: \(error)")
            }
        }
    }

    var activeRuns: [Run] { state.withLock { $0.core?.running.activeRuns ?? [] } }

    private func cancelUnclaimed(_ owner: WorkerEpoch) async throws {
        let runs = activeRuns.filter { $0.owner == owner }
        if runs.isEmpty { return }
        let claims = Set(try await store.claims(of: runs.map(\.identity), by: owner))
        cancel("claim", of: runs.filter { !claims.contains(ClaimID($0.identity, token: $0.ownership.token)) })
    }

    private func cancel(_ what: String, of lost: [Run]) {
        // The others have ended meanwhile.
        let numbers = Set(lost.isEmpty ? [] : activeRuns.map(\.number))
        let runs = lost.filter { numbers.contains($0.number) }
        for run in runs {
            logger.warning(
                "cancelling \(run.identity), because the ledger no longer has its \(what)", metadata: metadata(run))
        }
        if !runs.isEmpty { feed(.disowned(runs)) }
    }

    private func abandon(_ claims: [ClaimID], readAt: ContinuousClock.Instant) async throws {
        let forgotten = state.withLock { $0.core?.forgotten(claims, readAt: readAt) ?? [] }
        if forgotten.isEmpty { return }
        try await store.abandon(forgotten)
        logger.debug("\(forgotten.count) jobs that the ledger showed as running do not run here")
    }

    private func compareLocksAndPermits(_ owner: WorkerEpoch) async throws {
        let holders = try await locks.compareWithLedger(owner)
        cancel(
            "lock",
            of: activeRuns.filter {
                holders.contains(LockClaimant(job: $0.identity, token: $0.ownership.token, owner: $0.owner))
            })
        try await limits.compareWithLedger(owner)
    }
}

/// What a worker has learned from the broker and not yet told the ledger.
final class BrokerHints: Sendable {
    /// RabbitMQ takes a message back after 30 minutes by default. This is longer.
    private static let deliveryAgeMax: Duration = .seconds(3_600)

    /// Subsystems whose messages may be lost, and the last marker of each subsystem.
    private let state = Mutex<(doubts: Set<String>, markers: [String: QueueMarker])>(([], [:]))
    private let lastDoubt = Mutex<ContinuousClock.Instant?>(nil)
    private let vanished = Mutex<Set<BrokerPart>>([])
    let wakeUp = AsyncSignal()

    /// When a subscription or the connection last broke. That returns messages to their queue, if it still exists.
    var doubtedAt: ContinuousClock.Instant? { lastDoubt.withLock { $0 } }

    func doubt(_ subsystems: [String]) {
        lastDoubt.withLock { $0 = .now }
        state.withLock { $0.doubts.formUnion(subsystems) }
        wakeUp.notify()
    }

    /// The worker has declared these exchanges and queues again.
    func note(vanished resources: [AMQPResource]) {
        let parts = resources.map { BrokerPart($0) }
        vanished.withLock { $0.formUnion(parts) }
    }

    func add(_ marker: QueueMarker) { state.withLock { $0.markers[marker.subsystem] = marker } }

    /// Doubts stay until they are reported. A marker can be dropped, because the leader publishes another.
    func report(to store: FleetStore) async throws {
        let (doubts, markers) = state.withLock { exchange(&$0, with: ([], [:])) }
        do {
            if !doubts.isEmpty { try await store.doubtWorkers(of: doubts.sorted(), for: Self.deliveryAgeMax) }
        } catch {
            state.withLock { $0.doubts.formUnion(doubts) }
            throw error
        }
        for marker in markers.values { try await store.passed(marker) }
        let parts = vanished.withLock(\.self)
        if parts.isEmpty { return }
        try await store.note(vanished: Array(parts))
        vanished.withLock { $0.subtract(parts) }
    }
}
