import FleetModel
import PostgresClient

/// # FleetStore
///
/// The ledger in PostgreSQL: which worker owns which job, the results of jobs, and when to publish which job. Each write of a
/// lease or claim names its epoch, token or term.
///
/// ```
///  arrivals ──claim──▶ claimed             run ──complete──▶ settled, waiters
///               └────▶ finished │ parked │ conflict │ fenced      └──▶ scheduled (retry)
///
///  scheduled ──due──▶ publish ──staged──▶ queued       worker: register ▶ renew … ▶ release
///                                                      leader: lock ▶ term
///  locks:  enter ─▶ held │ waiting ──look──▶ held       leave ─▶ the next request holds
///  limits: take ─▶ units of a rate │ share ─▶ permits │ close ─▶ nobody can use it
/// ```
///
/// This target has only the plain fleet. The backlog, workflows, steps, schedules and retention are in `Sources/Capabilities`, and what
/// operators do is in FleetOperator. They extend this type. The tables and functions of all of them are one schema, which
/// AllCapabilities puts together.
///
/// Each topic has a folder. Begin with its `*.tables.sql`, which says what it is for. `*.functions.sql` has the rules that run in
/// the database, and `*.queries.sql` has the statements that programs send. `./gaia sql` writes a Swift function for each statement into
/// `Generated`, and the Swift files of the folder call these.
///
/// ## The order of the folders
///
/// The SQL of a folder names only what it defines itself, what the folders below it define, and the door: see Door.swift in
/// AllCapabilities. `FolderOrderTests` compares the SQL with this drawing. Read `Jobs` first.
///
/// ```
///  other targets     ┌ FleetOperator  search, retry and bulk actions
///                    │ Retention   deleting old jobs, and erasing people
///                    │ Schedules   cron
///                    │ Steps       the recorded parts of a job, its waits, calls and undos
///                    │ Workflows   jobs that wait for other jobs, and runs
///                    └ Backlog     priorities, fair shares and groups
///  the whole ledger  ┌ Migrations  applying schemas, and who can call which function
///                    │ Effects     the triggers that tell the other folders about a job's changes
///                    └ Recovery    lost messages and lost commits
///  what moves jobs   ┌ Control     pauses, cancellations, and the record of requests that change something
///                    │ Publishing  the leader publishes due jobs and stored results
///                    │ Claims      a worker claims a job, and completes it
///                    │ Waking      a waiting job continues
///                    └ Enqueueing  new jobs, and repeats of stored ones
///  what jobs use     ┌ Failures    discarded jobs by cause, and dead letters
///                    │ Logs        what attempts have logged
///                    │ Limits      rates and concurrency across the fleet
///                    │ Locks       locks by name
///                    │ Roles       the grants of applications, and the senders of jobs
///                    └ Roots       which directory or bucket each name means
///  the base          ┌ Jobs        a job's row, its states, its people, and requests to cancel or pause it
///                    │ History     counts over time
///                    │ Outbox      events that the leader publishes
///                    │ Workers     leases, the leader's term, rising tokens, subsystems and job types
///                    └ Database    conversions and notifications
/// ```
///
/// A folder can also put a trigger on a table below it, as `Effects` does on gaia.job. The lower folder does not know of it.
///
/// Times are compared only with the database's clock.
package struct FleetStore: Sendable {
    package let pool: PostgresPool

    /// Whether batches of jobs wait only a moment for a locked row. Then halving a batch finds that row quickly.
    package var isImpatient = false

    package init(pool: PostgresPool) { self.pool = pool }

    /// Runs statements that lock a batch of jobs, in one transaction.
    @discardableResult
    package func lockingJobs<Answer>(_ query: PostgresQuery<Answer>) async throws(PostgresError) -> Answer {
        try await pool.execute(isImpatient ? query.impatient : query)
    }

    /// The time of the database.
    package func now() async throws -> PostgresTimestamp { try await pool.execute(SQL.now()) }

    /// Repeats `write` after each lock timeout, for example because processes that start at the same time write the same rows.
    ///
    /// - Parameter isStopping: ends the retries early, without cancelling a write.
    package func retryingLocks<Value>(
        for limit: Duration, isStopping: () -> Bool = { false }, _ write: () async throws -> Value
    ) async throws -> Value {
        try await RetryLoop(limit: limit)(isHopeless: { !DatabaseFault.isLock($0) || isStopping() }, write)
    }

    /// Settings for the connections of workers and dispatchers. All their statements find rows by key or by an index.
    ///
    /// With the default settings the planner sees a batch of hundreds of jobs and a table that was small when it was last
    /// analysed. It joins them with a sequential scan, and keeps that plan while the table grows, so each batch reads all jobs.
    /// With these settings it uses the index and keeps its plans.
    ///
    /// - Parameter searchesText: whether statements use GIN indexes, which need bitmap scans.
    package static func keyed(_ database: PostgresConfiguration, searchesText: Bool = false) -> PostgresConfiguration {
        var keyed = database
        // After an outage, a long pause before the next connection could cost leases that were still valid.
        keyed.backoff.max = min(keyed.backoff.max, max(keyed.backoff.initial, .seconds(1)))
        keyed.sessionSettings.merge(
            [
                "enable_seqscan": "off", "enable_hashjoin": "off", "enable_mergejoin": "off",
                "plan_cache_mode": "force_generic_plan",
                // A table of one row has no useful index, so its scan gets a prohibitive cost. PostgreSQL would then compile a
                // statement of 1 ms for 100 ms.
                "jit": "off",
                // Only a plain index scan marks the entries of deleted rows. A bitmap scan for the jobs of a worker would read all
                // that it has had since the last vacuum.
                "enable_bitmapscan": searchesText ? "on" : "off",
            ]
        ) { given, _ in given }
        return keyed
    }

    /// Counts for people stop here: this value means this many or more.
    package static let countMax = 10_000

    /// Class of the workers' liveness locks: the advisory lock (class, worker id). The bytes spell "GAIA".
    package static let livenessLockClass: Int32 = 0x4741_4941
    /// Class of the leader's advisory lock (class, 1).
    package static let leaderLockClass: Int32 = 0x4741_4942
    /// Advisory lock: one migration runs at a time.
    static let migrationLock: Int64 = 0x4741_4941_0000_0001
}

extension PostgresQuery {
    /// The same statements, but they wait only a moment for a lock.
    package var impatient: Self { after(SQL.impatient()).before(SQL.patientCommit()) }

    /// The same statements, but their commit does not wait for the disk.
    package var committedLazily: Self { after(SQL.commitLazily()) }
}
