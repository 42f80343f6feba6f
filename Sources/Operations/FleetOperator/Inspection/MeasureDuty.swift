import BacklogCapability
import FleetDuties
import FleetStore
import SchedulesCapability

extension DutyContext {
    /// Measures the state of the fleet for the metrics. Only the leader does this, because it counts rows.
    func measure(term _: Int64) async throws -> Duration {
        record.measured(by: "measure", LeadershipRecord.gauges(of: try await store.fleetState()))
        record.measured(try await store.backlogs(countMax: Demand.countMax))
        record.measured(try await store.subsystemTroubles())
        record.measured(try await store.typeTroubles())
        record.measured(try await store.scheduleProblems())
        return .seconds(10)
    }
}

extension LeadershipRecord {
    fileprivate func measured(_ troubles: [SubsystemTrouble]) {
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
    fileprivate func measured(_ troubles: [TypeTrouble]) {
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
        report(all, of: TypeTrouble.self)
    }

    fileprivate static func gauges(of state: FleetState) -> [(name: String, help: String, value: Double)] {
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
