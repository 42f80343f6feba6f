import FleetDuties

extension LeadershipRecord {
    /// Only schedules with a problem have series, and at most 100 for each kind of problem.
    package func measured(_ problems: [CronProblem]) {
        func skips(_ problem: CronProblem) -> Bool { problem.isSkipping || problem.isBehind || problem.isInvalid }
        let gauges: [RowGauge<CronProblem>] = [
            ("failed_runs", "Runs that have failed since the last success.", { Double($0.failures) }),
            ("skipping", "Whether it has just skipped a tick, is held up, or is invalid.", { skips($0) ? 1 : 0 }),
        ]
        let failing = problems.filter { $0.failures > 0 }.prefix(100)
        let others = problems.filter { skips($0) && !failing.contains($0) }.prefix(100)
        report(gauges, as: "gaia_schedule", by: "schedule", of: Array(failing) + others) { $0.name }
    }
}
