/// # FleetDispatcher
///
/// Takes enqueue requests, publishes delayed jobs and retries when they are due, and rescues the jobs of dead workers. Any number
/// of dispatchers can run. All of them take enqueue requests; one is the leader and performs the duties.
///
/// ```
///  gaia.enqueue ──▶ EnqueueService ──▶ Enqueuer ──now──▶ gaia.jobs
///       reply_to ◀──┘    (or HTTP) ──▶     └──later──▶ ledger, scheduled
///  gaia.ordered ──▶ OrderedService ──▶ ledger, in the order of the queue
///  queues, backlogs ──▶ DemandService, on the leader ──▶ metrics for autoscalers
///
///  leader (advisory lock, term) ─┬─ stage     jobs due ──▶ the backlog; or gaia.jobs, confirmed ──▶ removed
///                                ├─ rescue    dead worker ──▶ its epoch ends, its jobs are due
///                                ├─ sweep     row of the backlog that no worker settles ──▶ ready again, or removed
///                                ├─ compare   job without a message ──▶ due
///                                ├─ cron      a schedule's tick ──▶ a scheduled job
///                                ├─ cancel    paused job that was cancelled ──▶ ended
///                                ├─ results   result that no worker publishes ──▶ gaia.results, reply_to, gaia.events
///                                ├─ wake      job whose signal, child or upstream job has come ──▶ due
///                                ├─ workflow  job whose upstream jobs have ended ──▶ due, blocked or cancelled
///                                ├─ retain    finished long ago ──▶ details removed, later deleted
///                                └─ measure   the state of the fleet ──▶ metrics
/// ```
///
/// If a dispatcher crashes between two steps, a job can be published twice. That is harmless: only one claim succeeds.
enum FleetDispatcherOverview {}
