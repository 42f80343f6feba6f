import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Deletes old finished jobs, or removes their details. Types take turns, so one with many old jobs does not hold up the others.
actor RetainDuty {
    private let store: FleetStore
    private let configuration: DispatcherConfiguration
    /// The settings of this process. Those of the fleet go before them.
    private let own: Retention
    private let queues: QueueProgress
    private let record: LeadershipRecord
    private let logger: Logger
    private var checkedRules: Retention?

    /// The pause between two batches of other rows than jobs.
    private static let stepPause: Duration = .milliseconds(200)
    /// The longest pause between rounds. A round also ends after about this time, so that all types get their next turn.
    private static let roundTime: Duration = .seconds(60)

    init(_ context: DutyContext, _ own: Retention) {
        self.own = own
        (store, record, logger) = (context.store, context.record, context.logger)
        (configuration, queues) = (context.configuration, QueueProgress(context))
    }

    func round(term: Int64) async throws -> Duration {
        try await store.refresh(configuration.shared)
        let retention = try configuration.shared.fleetWide.applied(to: own)
        try await checkRules(of: retention)
        var ranges = try await store.retentionRanges()
        let lags = try await queues.lags(term: term, isNeeded: store.needsQueueLags(ranges, retention))
        let end = ContinuousClock.now + Self.roundTime
        var failure: (any Error)?
        repeat {
            var rests: [RetentionRange] = []
            for range in ranges {
                let begin = ContinuousClock.now
                do {
                    let (deleted, rest) = try await store.retain(range, retention, term: term, lags: lags)
                    record.count(.removed, deleted)
                    if let rest { rests.append(rest) }
                } catch {
                    // An error in the jobs of one type must not block the others.
                    failure = error
                }
                // So retention uses at most half of one connection's time.
                try await Task.sleep(for: begin.duration(to: .now))
            }
            ranges = rests
        } while !ranges.isEmpty && ContinuousClock.now < end
        try await store.retainRest(retention, term: term, lags: lags)
        while try await store.retainSignals(retention, term: term, lags: lags) {
            try await Task.sleep(for: Self.stepPause)
        }
        while try await store.retainHistory(term: term) { try await Task.sleep(for: Self.stepPause) }
        if let failure { throw failure }
        guard ranges.isEmpty else { return Self.stepPause }
        return retention.rules.values.flatMap { $0.values }.reduce(Self.roundTime) { min($0, $1 / 4) }
    }

    /// Only warns, because a rule can be older than the first worker of its type.
    private func checkRules(of retention: Retention) async throws {
        if retention.rules.isEmpty || retention == checkedRules { return }
        let known = try await store.knownTypes()
        for (name, times) in retention.rules {
            if !((try? JobType(validating: name)).map(known.accepts) ?? known.subsystems.contains(name)) {
                logger.warning(
                    "retention.types names \(name), which the fleet does not know yet; compare it with: gaia types")
            }
            if let details = times[.details], details > retention.time(of: .succeeded, for: name) {
                logger.warning(
                    "retention.types: the details of \(name) cannot stay longer than its jobs; set 'succeeded' too")
            }
        }
        checkedRules = retention
    }
}
