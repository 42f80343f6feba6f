/// # FleetDispatcher
///
/// Takes enqueue requests, publishes delayed jobs and retries when they are due, and rescues the jobs of dead workers. Any number
/// of dispatchers can run. All of them take enqueue requests; one is the leader and performs the duties.
///
/// ```
///  gaia.enqueue ──▶ EnqueueService ──▶ Enqueuer ──now──▶ gaia.jobs
///       reply_to ◀──┘    (or HTTP) ──▶     └──later──▶ ledger, scheduled
///
///  leader (advisory lock, term) ─┬─ stage     jobs due ──▶ the backlog; or gaia.jobs, confirmed ──▶ removed
///                                ├─ rescue    dead worker ──▶ its epoch ends, its jobs are due
///                                ├─ compare   job without a message ──▶ due
///                                ├─ cancel    paused job that was cancelled ──▶ ended
///                                ├─ results   result that no worker publishes ──▶ gaia.results, reply_to, gaia.events
///                                ├─ wake      job whose signal, child or upstream job has come ──▶ due
///                                ├─ outbox    event that a transaction has stored ──▶ gaia.events
///                                └─ repeat    result that the broker has refused ──▶ published again
/// ```
///
/// These are the duties of the plain fleet. Capabilities, FleetOperator and features add theirs through `DispatcherConfiguration`.
///
/// If a dispatcher crashes between two steps, a job can be published twice. That is harmless: only one claim succeeds.
enum FleetDispatcherOverview {}
