import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import FleetWorker
import Logging

/// Ends the claims of pull workers that report no progress, releases what ended claims still hold, and deletes old receipts.
actor PullDuty {
    private let store: FleetStore
    private let publisher: AMQPPublisher
    private let record: LeadershipRecord
    private let logger: Logger
    private let history: HistoryRecorder
    private var watch = ClaimWatch()
    private var tidyAt = ContinuousClock.now

    static let interval: Duration = .milliseconds(500)
    static let tidyInterval: Duration = .seconds(10)

    init(_ context: DutyContext) {
        (store, publisher, record, logger) = (context.store, context.publisher, context.record, context.logger)
        history = HistoryRecorder(store: context.store, logger: context.logger)
    }

    func round(term: Int64) async throws -> Duration {
        try await expireClaims(term: term)
        try await store.releaseEndedHolds()
        if tidyAt <= .now {
            tidyAt = .now + Self.tidyInterval
            try await store.tidyReceipts(term: term)
        }
        try await history.send()
        return Self.interval
    }

    private func expireClaims(term: Int64) async throws {
        let claims = try await store.timedClaims(term: term)
        var events: [AMQPMessage] = []
        let expired = watch.expired(claims, at: .now)
        // The broker can refuse their events, and this leader can die before it publishes them.
        if !expired.isEmpty { await store.noteLostEvents(logger: logger) }
        for (claim, failure) in expired {
            do {
                let receipt = try await store.expire(claim, with: failure, term: term)
                guard case .written(let attempt, let completion, _, _) = receipt else { continue }
                let (settlement, reported) = (completion.settlement, attempt.reported(completion))
                history.count(settlement, of: attempt.job.type, attempt.ownership, ran: attempt.duration)
                JobMetrics.count(reported, of: attempt.job.type, in: record.factory)
                logger.notice(
                    "\(reported.state.rawValue): \(claim.id.identity) on \(attempt.worker): \(failure.message)")
                // The result of a job that has ended is published like any other that the leader finds.
                if !settlement.state.isFinal { events += receipt.publication(slow: .zero).bestEffort }
            } catch  where DatabaseFault.isLocal(error) {
                // The other claims must not wait for this one. The next round tries it again.
                logger.warning("the expired claim of \(claim.id.identity) cannot be ended: \(error)")
            }
        }
        // Events are published once, whatever the outcome. The ledger has the facts.
        if !events.isEmpty, publisher.isOpen { _ = await publisher.publish(events) }
    }
}

/// Decides which claims of pull workers have expired. As in `WorkerWatch`, only the leader's monotonic clock counts, so a wrong
/// clock never takes a job from a worker. A new leader starts to count at zero.
package struct ClaimWatch: Sendable {
    private struct Observation {
        var reportedAt: String?
        /// The time since the claim, and since its last progress.
        var held = Duration.zero
        var idle = Duration.zero
    }

    private var observations: [ClaimID: Observation] = [:]
    private var checkedAt: ContinuousClock.Instant?

    /// A longer time between two checks counts only this much against the claim limit. The database was probably down, so workers
    /// could not report progress.
    package static let gapMax: Duration = .seconds(2)
    /// After the job's deadline, a claim ends when its worker has been silent about it for this long. While the worker reports
    /// progress, the handler still runs, so the next job of its group must not start.
    static let lateSilence: Duration = .seconds(10)

    package init() {}

    /// - Parameter claims: all claims.
    /// - Returns: the expired ones, with the failure to record.
    package mutating func expired(_ claims: [TimedClaim], at now: ContinuousClock.Instant) -> [(TimedClaim, JobFailure)]
    {
        let gap = now - (exchange(&checkedAt, with: now) ?? now)
        let before = exchange(&observations, with: [:])
        return claims.compactMap { claim in
            var seen = Observation(reportedAt: claim.reportedAt)
            if let last = before[claim.id] {
                seen.held = last.held + gap
                if last.reportedAt == claim.reportedAt { seen.idle = last.idle + min(gap, Self.gapMax) }
            }
            observations[claim.id] = seen
            if let deadline = claim.deadline, seen.held >= deadline,
                min(seen.idle, seen.held - deadline) >= Self.lateSilence || seen.idle >= claim.limit
            {
                return (
                    claim,
                    JobFailure(.permanent, code: "deadline", message: "the job did not finish before its deadline")
                )
            }
            guard seen.idle >= claim.limit else { return nil }
            return (
                claim,
                JobFailure(.transient, code: "timeout", message: "its worker reported no progress for \(claim.limit)")
            )
        }
    }
}
