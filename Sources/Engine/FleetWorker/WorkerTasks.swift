import FleetModel
import FleetStore

/// A snapshot of what a worker does and what waits in it. It has the keys of jobs, but never payloads.
package struct WorkerTasks: Codable, Sendable {
    package struct Job: Codable, Sendable {
        /// The stage of a job in its worker.
        package enum Stage: String, Codable, Sendable {
            /// Its handler runs.
            case run
            /// Its handler was cancelled, but has not ended.
            case cancelling
            /// Its handler has ended. The outcome is being written and published.
            case settle
        }

        package let type, subsystem, key: String
        package let attempt, attemptsMax: Int
        package let stage: Stage
        /// Why it was cancelled.
        package let reason: String?
        /// Seconds since its claim.
        package let age: Double
        /// Seconds until its handler is cancelled; negative if that time has passed.
        package let left: Double

        enum CodingKeys: String, CodingKey {
            case type, subsystem, key, attempt, stage, reason
            case attemptsMax = "attempts_max"
            case age = "age_s"
            case left = "left_s"
        }
    }

    package struct Subsystem: Codable, Sendable {
        package let slots, busy, waiting: Int
        package let paused: Bool
        package let notices: [String]
        package let holdings: String?
    }

    /// How many jobs wait for each stage.
    package struct Stages: Codable, Sendable {
        package let claim, settle, publish: Int
    }

    package struct Pool: Codable, Sendable {
        package let connected, busy, waiting: Int
    }

    package struct Waits: Codable, Sendable {
        package let locksHeld, locksWanted, limitsWaiting: Int

        enum CodingKeys: String, CodingKey {
            case locksHeld = "locks_held"
            case locksWanted = "locks_wanted"
            case limitsWaiting = "limits_waiting"
        }
    }

    /// The most jobs in `jobs`.
    static let jobsMax = 500

    package let subsystems: [String: Subsystem]
    package let queued: Stages
    package let database: Pool
    package let waits: Waits
    /// By type, then by stage.
    package let counts: [String: [String: Int]]
    /// The oldest first.
    package let jobs: [Job]
    /// How many jobs are not in `jobs`, because there are too many.
    package let jobsLeftOut: Int

    enum CodingKeys: String, CodingKey {
        case subsystems, queued, database, waits, counts, jobs
        case jobsLeftOut = "jobs_left_out"
    }
}

extension Worker {
    /// What this worker does now.
    package var tasks: WorkerTasks {
        let (now, load, pool) = (ContinuousClock.now, load, pool.status)
        let (entries, settle, publish) = state.withLock { state in
            (
                state.core.map { Array($0.running.entries.values) } ?? [], state.core?.settledRuns.count ?? 0,
                state.core?.publishing.count ?? 0
            )
        }
        let jobs = entries.sorted { $0.run.startedAt < $1.run.startedAt }.map { WorkerTasks.Job($0, now) }
        var counts: [String: [String: Int]] = [:]
        for job in jobs { counts[job.type, default: [:]][job.stage.rawValue, default: 0] += 1 }
        let (held, wanted) = locks.counts
        return WorkerTasks(
            subsystems: load.subsystems.reduce(into: [:]) {
                $0[$1.name] = WorkerTasks.Subsystem(
                    slots: $1.slots, busy: $1.busy, waiting: $1.waiting, paused: isPaused($1.name),
                    notices: $1.notices.map(\.text),
                    holdings: $1.holdings)
            },
            queued: .init(
                claim: load.subsystems.reduce(0) { $0 + $1.waiting }, settle: settle, publish: publish),
            database: .init(connected: pool.connected, busy: pool.busy, waiting: pool.waiting),
            waits: .init(locksHeld: held, locksWanted: wanted, limitsWaiting: limits.waiting), counts: counts,
            jobs: Array(jobs.prefix(WorkerTasks.jobsMax)), jobsLeftOut: max(0, jobs.count - WorkerTasks.jobsMax))
    }
}

extension WorkerTasks.Job {
    fileprivate init(_ entry: RunningJobs.Entry, _ now: ContinuousClock.Instant) {
        func seconds(_ duration: Duration) -> Double { ((duration / .milliseconds(1)).rounded()) / 1_000 }
        let reason: String? =
            switch entry.interruption {
            case nil: nil
            case .timeout: "the attempt took longer than its type allows"
            case .deadline: "the job's deadline has passed"
            case .handBack: "the worker returns the job, because it stops or has lost its lease"
            case .cancelled(let why): "cancelled: \(why)"
            }
        let (job, ownership) = (entry.run.arrival.job, entry.run.ownership)
        self.init(
            type: job.type.name, subsystem: job.type.subsystem, key: job.key, attempt: ownership.attempt,
            attemptsMax: ownership.attemptsMax,
            stage: entry.isSettled ? .settle : entry.interruption == nil ? .run : .cancelling, reason: reason,
            age: seconds(now - entry.run.startedAt), left: seconds(entry.run.expiry - now))
    }
}
