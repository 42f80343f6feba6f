import FleetModel
import FleetStore

/// The time for which a worker owns its jobs. It must be renewed.
///
/// ```
///  held ──no renewal for 4/5 of the lease, or the ledger says that the epoch has ended──▶ lost ──new epoch──▶ held
/// ```
///
/// The worker's own clock counts, from before each renewal was sent. So the lease never ends later here than for the leader,
/// however long an answer takes. Crash table: "paused longer than its lease", "cannot reach the database".
package struct Lease: Sendable {
    /// Why the lease was lost.
    package enum Loss: Sendable {
        /// No renewal was confirmed for four fifths of the lease.
        case unrenewed
        /// The ledger says that the epoch has ended.
        case ended
    }

    private enum State {
        case held
        case lost
        /// The worker has stopped and released it.
        case over
    }

    private let length: Duration
    private var state = State.held
    /// The current epoch, or the last one.
    private(set) var epoch: WorkerEpoch
    /// When the last confirmed renewal was sent.
    package private(set) var renewedAt: ContinuousClock.Instant
    /// When to send the next request.
    private var nextAt: ContinuousClock.Instant
    /// When the last request that waits for an answer was sent.
    private var asked: ContinuousClock.Instant?
    private var failures = 0
    private(set) var isUncertain = false
    package private(set) var losses = 0

    /// Renewals per lease.
    static let renewals = 6
    /// The longest pause after a failed renewal.
    static let retryMax: Duration = .seconds(1)

    package init(_ epoch: WorkerEpoch, askedAt: ContinuousClock.Instant, length: Duration) {
        (self.epoch, self.length, renewedAt) = (epoch, length, askedAt)
        nextAt = askedAt + length / Self.renewals
    }

    /// The epoch under which jobs can be claimed and run; nil when the lease is lost.
    package var owner: WorkerEpoch? { if case .held = state { epoch } else { nil } }
    /// From this time on, other workers can run the jobs of this epoch. All its handlers here must have ended by then.
    package var endsAt: ContinuousClock.Instant { renewedAt + length }

    /// When the lease counts as lost unless it is renewed. Cancelled handlers still have time to end before ``endsAt``.
    var expiresAt: ContinuousClock.Instant { renewedAt + length * 0.8 }

    /// - Returns: whether the lease was lost just now, because it was not renewed.
    mutating func expires(at now: ContinuousClock.Instant) -> Bool {
        guard case .held = state, now >= expiresAt else { return false }
        lose()
        return true
    }

    private mutating func lose() {
        state = .lost
        losses += 1
        // A renewal may still wait for its answer. The new epoch does not wait for it.
        (nextAt, asked, isUncertain) = (renewedAt, nil, false)
    }

    /// The next request to the ledger, if one is due.
    ///
    /// - Parameter isIdle: whether no handler of the last epoch runs here. When a new epoch begins, other workers can claim the
    ///   jobs of the last one at once.
    mutating func request(at now: ContinuousClock.Instant, isIdle: Bool) -> WorkerCore.Request? {
        guard nextAt <= now else { return nil }
        switch state {
        case .over: return nil
        case .held:
            // One connection can hang while others work, so a renewal does not wait long for the one before it.
            if let asked, now < asked + length / Self.renewals { return nil }
            asked = now
            return .renew(epoch, asked: now)
        case .lost:
            guard asked == nil, isIdle || now >= endsAt else { return nil }
            asked = now
            return .beginEpoch(after: epoch, asked: now)
        }
    }

    /// The ledger refused a write because this epoch has ended. A renewal checks that; until then nothing is claimed.
    mutating func markUncertain(_ epoch: WorkerEpoch, at now: ContinuousClock.Instant) {
        guard epoch == owner else { return }
        isUncertain = true
        nextAt = now
    }

    /// Renews the lease soon. The renewal reports the load, which somebody watches with `gaia top`.
    mutating func renewSoon(at now: ContinuousClock.Instant) {
        nextAt = min(nextAt, max(now, renewedAt + Self.reportInterval))
    }

    /// The shortest time between two such reports.
    static let reportInterval: Duration = .milliseconds(500)

    /// - Returns: whether the lease was lost by this answer.
    mutating func renewed(_ isHeld: Bool, _ epoch: WorkerEpoch, asked: ContinuousClock.Instant) -> Bool {
        // Ignore an answer that comes after the lease was lost.
        guard epoch == owner else { return false }
        if asked == self.asked {
            (self.asked, failures, isUncertain) = (nil, 0, false)
            nextAt = asked + length / Self.renewals
        }
        if isHeld { renewedAt = max(renewedAt, asked) } else { lose() }
        return !isHeld
    }

    mutating func epochBegan(_ epoch: WorkerEpoch, asked: ContinuousClock.Instant) {
        guard case .lost = state, asked == self.asked else { return }
        (state, self.epoch, renewedAt, self.asked, failures) = (.held, epoch, asked, nil, 0)
        nextAt = asked + length / Self.renewals
    }

    /// - Parameter asked: when the request was sent that got no answer.
    mutating func unanswered(
        asked: ContinuousClock.Instant, at now: ContinuousClock.Instant, using random: inout some RandomNumberGenerator
    ) {
        guard asked == self.asked else { return }
        self.asked = nil
        failures += 1
        let retryLoop = RetryLoop(cap: min(Self.retryMax, length / 10))
        nextAt = now + retryLoop.pause(afterFailure: failures, using: &random)
    }

    /// - Returns: the epoch to release, if there is one.
    mutating func end() -> WorkerEpoch? {
        defer { state = .over }
        return owner
    }
}
