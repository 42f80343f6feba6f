import CoreMetrics
import FleetObservability
import FleetStore
import Synchronization

/// Whether a dispatcher leads, and what it has done as leader, for metrics and health.
///
/// Alerts read gauges that the leader measures in the ledger. A counter would not do: Prometheus misses an event that comes before
/// its first scrape of a process, or after its last.
package final class LeadershipRecord: Sendable {
    /// What the leader counts; the raw values are labels of a metric.
    package enum JobAction: String, CaseIterable {
        case republished
        case removed, rescued, scheduled, staged
        case workersEnded = "workers-ended"
    }

    struct Duty: Sendable {
        var lastSuccess: ContinuousClock.Instant?
        var error: String?
    }

    private struct State {
        var term: Int64?
        var since = ContinuousClock.now
        var terms = 0
        var duties: [String: Duty] = [:]
        /// The gauges of the whole fleet, by the duty or the kind of row that they come from.
        var fleet: [String: [MetricSample]] = [:]
    }

    /// If a duty has had no successful round for this long, the health check warns. The pause between rounds can be a minute.
    static let lateness: Duration = .seconds(150)

    package let factory: any MetricsFactory
    private let state = Mutex(State())
    private let counters: [JobAction: Counter]

    init(_ factory: any MetricsFactory) {
        self.factory = factory
        counters = JobAction.allCases.reduce(into: [:]) {
            $0[$1] = Counter(label: "gaia_dispatcher_jobs_total", dimensions: [("what", $1.rawValue)], factory: factory)
        }
    }

    // MARK: Recording

    func begin(_ term: Int64) {
        state.withLock { state in
            (state.term, state.since, state.duties, state.fleet) = (term, .now, [:], [:])
            state.terms += 1
        }
    }

    func end() { state.withLock { ($0.term, $0.since, $0.fleet) = (nil, .now, [:]) } }

    func done(_ duty: String, _ duration: Duration) {
        state.withLock { $0.duties[duty] = Duty(lastSuccess: .now) }
        Timer(label: "gaia_dispatcher_duty_seconds", dimensions: [("duty", duty)], factory: factory).took(duration)
    }

    func failed(_ duty: String, _ error: String) {
        state.withLock { $0.duties[duty, default: Duty()].error = error }
    }

    /// Counts jobs or workers.
    package func count(_ action: JobAction, _ count: Int) { counters[action]?.increment(by: count) }

    /// Reports these gauges as `gaia_fleet_NAME`, until the duty measures again or the term ends.
    package func measured(by duty: String, _ gauges: [(name: String, help: String, value: Double)]) {
        let samples = gauges.map { name, help, value in
            MetricSample("gaia_fleet_\(name)", .gauge, help: "\(help) Only the leader reports it.", value: value)
        }
        state.withLock { if $0.term != nil { $0.fleet[duty] = samples } }
    }

    func measured(_ backlogs: [BacklogRecord]) {
        let gauges: [RowGauge<BacklogRecord>] = [
            ("waiting_jobs", "Jobs that wait in the backlog.", { Double($0.waiting) }),
            ("blocked_groups", "Groups whose first job was discarded.", { Double($0.blockedGroups) }),
            ("unserved_types", "Types with ready jobs that no live worker runs.", { Double($0.unservedTypes.count) }),
        ]
        report(gauges, as: "gaia_backlog", by: "subsystem", of: backlogs) { $0.subsystem.name }
    }

    func measured(_ demands: [Demand]) {
        let gauges: [RowGauge<Demand>] = [
            ("ready_jobs", "Jobs that a free worker could start now.", { Double($0.ready) }),
            ("running_jobs", "Jobs that run.", { Double($0.running) }),
            ("oldest_seconds", "How long the oldest ready job has waited.", { $0.oldestSeconds }),
            ("workers", "Workers that serve it, including those that pull over HTTP.", { Double($0.workers) }),
            ("slots", "Jobs that its workers can run at once.", { Double($0.slots) }),
        ]
        report(gauges, as: "gaia_subsystem", by: "subsystem", of: demands) { $0.subsystem }
    }

    func measured(_ troubles: [SubsystemTrouble]) {
        let gauges: [RowGauge<SubsystemTrouble>] = [
            ("indeterminate_jobs", "Jobs that are indeterminate.", { Double($0.indeterminateJobs) }),
            ("undo_stuck_jobs", "Indeterminate jobs that cannot undo a step.", { Double($0.undoStuckJobs) }),
            ("deploy_stopped_jobs", "Indeterminate jobs whose handler skips a step.", { Double($0.deployStoppedJobs) }),
            ("slow_ending_jobs", "Jobs that have been ending for over 15 minutes.", { Double($0.slowEndingJobs) }),
            ("discarded_ratio", "Share of the last hour's jobs that are still discarded.", { $0.discardedRatio }),
            ("retried_ratio", "Share of the attempts in ten minutes that led to a retry.", { $0.retriedRatio }),
            ("lost_workers", "Workers that have died in the last 15 minutes.", { Double($0.lostWorkers) }),
            ("stuck_handlers", "Handlers that still run after a cancellation.", { Double($0.stuckHandlers) }),
        ]
        report(gauges, as: "gaia_subsystem", by: "subsystem", of: troubles) { $0.subsystem }
    }

    /// Only types with failures have series.
    func measured(_ troubles: [TypeTrouble]) {
        func labels(_ trouble: TypeTrouble) -> [(String, String)] {
            [("subsystem", String(trouble.type.prefix { $0 != "." })), ("type", trouble.type)]
        }
        func outcomes(_ discarded: @escaping (TypeTrouble) -> Int, _ succeeded: @escaping (TypeTrouble) -> Int)
            -> [RowGauge<TypeTrouble>]
        {
            [
                (
                    "discarded_jobs", "Jobs from the window, 1h or 24h, that are still discarded.",
                    { Double(discarded($0)) }
                ),
                (
                    "succeeded_jobs", "Jobs that have succeeded in the window, if the type has failures.",
                    { Double(succeeded($0)) }
                ),
            ]
        }
        let attempts: [RowGauge<TypeTrouble>] = [
            ("attempts", "Attempts that have ended in ten minutes, if the type has failures.", { Double($0.attempts) }),
            ("retried_attempts", "Attempts in ten minutes that led to a retry.", { Double($0.retriedAttempts) }),
        ]
        let hour = Self.samples(outcomes(\.discardedInHour, \.succeededInHour), "gaia_type", troubles) {
            labels($0) + [("window", "1h")]
        }
        let day = Self.samples(outcomes(\.discardedInDay, \.succeededInDay), "gaia_type", troubles) {
            labels($0) + [("window", "24h")]
        }
        let all = hour + day + Self.samples(attempts, "gaia_type", troubles, labels: labels)
        state.withLock { if $0.term != nil { $0.fleet["\(TypeTrouble.self)"] = all } }
    }

    /// Only schedules with a problem have series, and at most 100 for each kind of problem.
    func measured(_ problems: [CronProblem]) {
        func skips(_ problem: CronProblem) -> Bool { problem.isSkipping || problem.isBehind || problem.isInvalid }
        let gauges: [RowGauge<CronProblem>] = [
            ("failed_runs", "Runs that have failed since the last success.", { Double($0.failures) }),
            ("skipping", "Whether it has just skipped a tick, is held up, or is invalid.", { skips($0) ? 1 : 0 }),
        ]
        let failing = problems.filter { $0.failures > 0 }.prefix(100)
        let others = problems.filter { skips($0) && !failing.contains($0) }.prefix(100)
        report(gauges, as: "gaia_schedule", by: "schedule", of: Array(failing) + others) { $0.name }
    }

    private typealias RowGauge<Row> = (name: String, help: String, value: (Row) -> Double)

    private func report<Row>(
        _ gauges: [RowGauge<Row>], as prefix: String, by label: String, of rows: [Row], name: (Row) -> String
    ) {
        let samples = Self.samples(gauges, prefix, rows) { [(label, name($0))] }
        state.withLock { if $0.term != nil { $0.fleet["\(Row.self)"] = samples } }
    }

    private static func samples<Row>(
        _ gauges: [RowGauge<Row>], _ prefix: String, _ rows: [Row], labels: (Row) -> [(String, String)]
    ) -> [MetricSample] {
        gauges.flatMap { gauge in
            rows.map {
                MetricSample(
                    "\(prefix)_\(gauge.name)", .gauge, help: "\(gauge.help) Only the leader reports it.", labels($0),
                    value: gauge.value($0))
            }
        }
    }

    // MARK: Reading

    /// The current term, if this dispatcher leads, and its duties.
    var now: (term: Int64?, duties: [String: Duty]) { state.withLock { ($0.term, $0.duties) } }

    var health: ComponentHealth {
        let state = state.withLock { $0 }
        var health = ComponentHealth(.pass, facts: ["leads": .flag(state.term != nil)])
        guard let term = state.term else { return health }
        health.facts["term"] = .number(Double(term))
        health.lastSuccess = state.duties.values.compactMap(\.lastSuccess).max()
        for (name, duty) in state.duties.sorted(by: { $0.key < $1.key }) {
            let age = .now - (duty.lastSuccess ?? state.since)
            health.facts["duty_\(name)_age_s"] = .number(age / .seconds(1))
            if age > Self.lateness {
                let reason = duty.error.map { ": \($0)" } ?? ""
                health.worsen(
                    .warn, "the duty '\(name)' has not succeeded for \(Int(age / .seconds(1))) s\(reason)")
            }
        }
        return health
    }

    func samples() -> [MetricSample] {
        let state = state.withLock { $0 }
        var samples = [
            MetricSample(
                "gaia_dispatcher_leads", .gauge, help: "Whether this dispatcher leads.",
                value: state.term == nil ? 0 : 1),
            MetricSample(
                "gaia_dispatcher_terms_total", .counter, help: "How often this dispatcher became the leader.",
                value: Double(state.terms)),
        ]
        guard state.term != nil else { return samples }
        samples += state.duties.map { name, duty in
            MetricSample(
                "gaia_dispatcher_duty_age_seconds", .gauge,
                help: "Time since the last successful round of a duty. Only the leader reports it.",
                [("duty", name)], value: (.now - (duty.lastSuccess ?? state.since)) / .seconds(1))
        }
        return samples + state.fleet.sorted { $0.key < $1.key }.flatMap(\.value)
    }

    static func gauges(of state: FleetState) -> [(name: String, help: String, value: Double)] {
        [
            (
                "scheduled_jobs",
                "Delayed jobs, retries, jobs that wait in a step, and jobs to publish again. An estimate above 10,000.",
                Double(state.scheduledJobs)
            ),
            ("overdue_jobs", "Scheduled jobs that are due.", Double(state.overdue)),
            ("overdue_seconds", "How long the oldest due job has been waiting to be published.", state.overdueSeconds),
            ("held_jobs", "Paused jobs in the backlogs, up to 10,000.", Double(state.heldJobs)),
            ("waiting_jobs", "Jobs that wait for other jobs, including blocked jobs.", Double(state.waitingJobs)),
            ("blocked_jobs", "Jobs that are blocked because an upstream job has failed.", Double(state.blockedJobs)),
            ("dead_jobs", "Discarded jobs that are kept for an operator.", Double(state.deadJobs)),
            (
                "unpublished_results", "Results and replies that the broker has refused, up to 10,000.",
                Double(state.unpublishedResults)
            ),
            (
                "missing_outputs", "Jobs that have succeeded without an output in the last hour, up to 10,000.",
                Double(state.missingOutputs)
            ),
            ("workers", "Workers that are running, including those that pull over HTTP.", Double(state.workers)),
            ("lease_age_seconds", "The longest time since a worker has renewed its lease.", state.leaseAgeSeconds),
            ("locks", "Locks that are held.", Double(state.locks)),
            ("lock_waiters", "Requests that wait for a lock.", Double(state.lockWaiters)),
            ("schedule_late_seconds", "Delay of the schedule that is furthest behind.", state.scheduleLateSeconds),
            ("database_sessions", "Open sessions of the database server.", Double(state.databaseSessions)),
            ("database_sessions_max", "The most sessions that the server allows.", Double(state.databaseSessionsMax)),
            (
                "database_transaction_seconds", "Age of the oldest transaction that the dispatcher's role can see.",
                state.databaseTransactionSeconds
            ),
            (
                "database_transaction_ids", "Transaction ids in use. At 2e9 the server stops accepting writes.",
                Double(state.databaseTransactionIDs)
            ),
            (
                "database_failovers", "Failovers and restores of the database in the last day.",
                Double(state.databaseFailovers)
            ),
            ("ledger_bytes", "Size of the job table with its indexes.", Double(state.ledgerBytes)),
        ]
    }
}
