import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Creates the jobs of schedules when a tick is due, and reports the ticks that create none. One statement writes the job and the
/// time of the next tick. It names the term and the tick, so if two dispatchers try, the second one matches no row.
extension DutyContext {
    /// The most schedules per round.
    private static let schedulesMax = 100

    func runSchedules(term: Int64) async throws -> Duration {
        do {
            let ticks = try await store.dueTicks(atMost: Self.schedulesMax)
            // A round takes one step for each schedule, and the next step can be due at once.
            var hasMore = ticks.count == Self.schedulesMax
            for tick in ticks {
                for outcome in try await store.handle(tick, term: term) {
                    report(outcome, of: tick.name)
                    hasMore = true
                }
            }
            if !hasMore { try await store.judgeScheduledRuns(term: term) }
            return hasMore ? .zero : configuration.poll
        } catch let unfit as InvalidSchedule {
            // Pause it, or it would block all other schedules.
            _ = try await store.pauseSchedule(unfit.name, true, fault: unfit.reason)
            logger.error(
                "\(unfit); the schedule is now paused; correct it with \(shell: "gaia cron set \(unfit.name)")")
            return .zero
        }
    }

    private func report(_ outcome: TickOutcome, of name: String) {
        let job = outcome.job?.description ?? ""
        switch outcome.kind {
        case .created:
            record.count(.scheduled, 1)
            logger.debug("cron: \(job) created")
            jobsDue.notify()
        case .waiting:
            logger.info("cron: the tick \(outcome.first) of '\(name)' waits until \(job) has ended")
        case .locked:
            logger.warning(
                "cron: the tick \(outcome.first) of '\(name)' waits for an open transaction that holds \(job)")
        case .skipped(let reason):
            let ticks =
                outcome.count == 1
                ? "the tick \(outcome.first)" : "\(outcome.count) ticks from \(outcome.first) to \(outcome.last)"
            logger.log(
                level: reason == .paused ? .info : .warning,
                "cron: '\(name)' skipped \(ticks) (\(reason.rawValue)): \(reason.explanation(job: outcome.job))")
        }
    }
}
