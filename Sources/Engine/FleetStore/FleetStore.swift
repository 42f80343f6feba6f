import FleetModel
import PostgresClient

/// # FleetStore
///
/// The ledger in PostgreSQL: which worker owns which job, the results of jobs, and when to publish which job. Each statement is a
/// file in `SQL/`. Each write of a lease or claim names its epoch, token or term.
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
/// Times are compared only with the database's clock.
package struct FleetStore: Sendable {
    package let pool: PostgresPool

    /// Whether batches of jobs wait only a moment for a locked row. Then halving a batch finds that row quickly.
    package var isImpatient = false

    package init(pool: PostgresPool) { self.pool = pool }

    /// Runs statements that lock a batch of jobs, in one transaction.
    func lockingJobs(_ statements: [(PostgresStatement, [PostgresValue])]) async throws -> [PostgresRows] {
        guard isImpatient else { return try await pool.pipeline(statements) }
        return Array(try await pool.pipeline([(SQL.impatient, [])] + statements).dropFirst())
    }

    func lockingJobs(_ statement: PostgresStatement, _ values: [PostgresValue]) async throws -> PostgresRows {
        try await lockingJobs([(statement, values)])[0]
    }

    /// Settings for the connections of workers and dispatchers. All their statements find rows by key or by an index.
    ///
    /// With the default settings the planner sees a batch of hundreds of jobs and a table that was small when it was last
    /// analysed. It joins them with a sequential scan, and keeps that plan while the table grows, so each batch reads all jobs.
    /// With these settings it uses the index and plans once.
    package static func keyed(_ database: PostgresConfiguration) -> PostgresConfiguration {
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
            ]
        ) { given, _ in given }
        return keyed
    }

    /// Class of the workers' liveness locks: the advisory lock (class, worker id). The bytes spell "GAIA".
    package static let livenessLockClass: Int32 = 0x4741_4941
    /// Class of the leader's advisory lock (class, 1). Followers share (class, 2).
    package static let leaderLockClass: Int32 = 0x4741_4942
    /// Advisory lock: one migration runs at a time.
    static let migrationLock: Int64 = 0x4741_4941_0000_0001
}

/// The statements, one file each. PostgreSQL prepares each under its file's name.
enum SQL {
    static let registerWorker = statement("register-worker", EmbeddedText.register_worker_sql)
    static let renewWorker = statement("renew-worker", EmbeddedText.renew_worker_sql)
    static let restoreWorker = statement("restore-worker", EmbeddedText.restore_worker_sql)
    static let writable = statement("writable", EmbeddedText.writable_sql)
    static let beginEpoch = statement("begin-epoch", EmbeddedText.begin_epoch_sql)
    static let releaseWorker = statement("release-worker", EmbeddedText.release_worker_sql)
    static let holdLiveness = statement("hold-liveness", EmbeddedText.hold_liveness_sql)
    static let workerLiveness = statement("worker-liveness", EmbeddedText.worker_liveness_sql)
    static let endEpoch = statement("end-epoch", EmbeddedText.end_epoch_sql)
    static let orphaned = statement("orphaned", EmbeddedText.orphaned_sql)
    static let impatient = statement("impatient", EmbeddedText.impatient_sql)
    static let claim = statement("claim", EmbeddedText.claim_sql)
    static let classify = statement("classify", EmbeddedText.classify_sql)
    static let complete = statement("complete", EmbeddedText.complete_sql)
    static let readBack = statement("read-back", EmbeddedText.read_back_sql)
    static let waiters = statement("waiters", EmbeddedText.waiters_sql)
    static let answered = statement("answered", EmbeddedText.answered_sql)
    static let resultsDue = statement("results-due", EmbeddedText.results_due_sql)
    static let resultsPublished = statement("results-published", EmbeddedText.results_published_sql)
    static let cancelWaiting = statement("cancel-waiting", EmbeddedText.cancel_waiting_sql)
    static let holdFinish = statement("hold-finish", EmbeddedText.hold_finish_sql)
    static let pauseSearched = statement("pause-searched", EmbeddedText.pause_searched_sql)
    static let discardedGroups = statement("discarded-groups", EmbeddedText.discarded_groups_sql)
    static let discardedJobs = statement("discarded-jobs", EmbeddedText.discarded_jobs_sql)
    static let replay = statement("replay", EmbeddedText.replay_sql)
    static let dropDiscarded = statement("discarded-drop", EmbeddedText.discarded_drop_sql)
    static let fingerprints = statement("fingerprints", EmbeddedText.fingerprints_sql)
    static let now = statement("now", EmbeddedText.now_sql)
    static let jobStates = statement("job-states", EmbeddedText.job_states_sql)
    static let pause = statement("pause", EmbeddedText.pause_sql)
    static let resume = statement("resume", EmbeddedText.resume_sql)
    static let pauseList = statement("pause-list", EmbeddedText.pause_list_sql)
    static let hold = statement("hold", EmbeddedText.hold_sql)
    static let releaseHeld = statement("release-held", EmbeddedText.release_held_sql)
    static let explain = statement("explain", EmbeddedText.explain_sql)
    static let explainOffer = statement("explain-offer", EmbeddedText.explain_offer_sql)
    static let fill = statement("fill", EmbeddedText.fill_sql)
    static let ledgerSize = statement("ledger-size", EmbeddedText.ledger_size_sql)
    static let countDone = statement("count-done", EmbeddedText.count_done_sql)
    static let endsDone = statement("ends-done", EmbeddedText.ends_done_sql)
    static let wait = statement("wait", EmbeddedText.wait_sql)
    static let unwait = statement("unwait", EmbeddedText.unwait_sql)
    static let owned = statement("owned", EmbeddedText.owned_sql)
    static let disown = statement("disown", EmbeddedText.disown_sql)
    static let runAlone = statement("run-alone", EmbeddedText.run_alone_sql)
    static let postpone = statement("postpone", EmbeddedText.postpone_sql)
    static let progress = statement("progress", EmbeddedText.progress_sql)
    static let cancelledJobs = statement("cancelled-jobs", EmbeddedText.cancelled_jobs_sql)
    static let cancel = statement("cancel", EmbeddedText.cancel_sql)
    static let resolve = statement("resolve", EmbeddedText.resolve_sql)
    static let enqueue = statement("enqueue", EmbeddedText.enqueue_sql)
    static let retain = statement("retain", EmbeddedText.retain_sql)
    static let retainRest = statement("retain-rest", EmbeddedText.retain_rest_sql)
    static let normalise = statement("normalise", EmbeddedText.normalise_sql)
    static let cronDue = statement("cron-due", EmbeddedText.cron_due_sql)
    static let cronTick = statement("cron-tick", EmbeddedText.cron_tick_sql)
    static let cronPut = statement("cron-put", EmbeddedText.cron_put_sql)
    static let cronLock = statement("cron-lock", EmbeddedText.cron_lock_sql)
    static let cronRetire = statement("cron-retire", EmbeddedText.cron_retire_sql)
    static let cronRun = statement("cron-run", EmbeddedText.cron_run_sql)
    static let cronShow = statement("cron-show", EmbeddedText.cron_show_sql)
    static let cronSkips = statement("cron-skips", EmbeddedText.cron_skips_sql)
    static let cronProblems = statement("cron-problems", EmbeddedText.cron_problems_sql)
    static let cronPage = statement("cron-page", EmbeddedText.cron_page_sql)
    static let cronRemove = statement("cron-remove", EmbeddedText.cron_remove_sql)
    static let cronPause = statement("cron-pause", EmbeddedText.cron_pause_sql)
    static let zoneNow = statement("zone-now", EmbeddedText.zone_now_sql)
    static let zoneNames = statement("zone-names", EmbeddedText.zone_names_sql)
    static let takeLeadership = statement("take-leadership", EmbeddedText.take_leadership_sql)
    static let followerReady = statement("follower-ready", EmbeddedText.follower_ready_sql)
    static let followers = statement("followers", EmbeddedText.followers_sql)
    static let beginTerm = statement("begin-term", EmbeddedText.begin_term_sql)
    static let renewTerm = statement("renew-term", EmbeddedText.renew_term_sql)
    static let watchLeader = statement("watch-leader", EmbeddedText.watch_leader_sql)
    static let depose = statement("depose", EmbeddedText.depose_sql)
    static let republish = statement("republish", EmbeddedText.republish_sql)
    static let due = statement("due", EmbeddedText.due_sql)
    static let nextDue = statement("next-due", EmbeddedText.next_due_sql)
    static let staged = statement("staged", EmbeddedText.staged_sql)
    static let schedule = statement("schedule", EmbeddedText.schedule_sql)
    static let compare = statement("compare", EmbeddedText.compare_sql)
    static let freeKeys = statement("free-keys", EmbeddedText.free_keys_sql)
    static let refuse = statement("refuse", EmbeddedText.refuse_sql)
    static let jobShow = statement("job-show", EmbeddedText.job_show_sql)
    static let statusJobs = statement("status-jobs", EmbeddedText.status_jobs_sql)
    static let statusWorkers = statement("status-workers", EmbeddedText.status_workers_sql)
    static let fleetState = statement("fleet-state", EmbeddedText.fleet_state_sql)
    static let overview = statement("fleet-overview", EmbeddedText.fleet_overview_sql)
    static let pullOverview = statement("pull-overview", EmbeddedText.pull_overview_sql)
    static let askReports = statement("ask-reports", EmbeddedText.ask_reports_sql)
    static let statusLeader = statement("status-leader", EmbeddedText.status_leader_sql)
    static let counts = statement("counts", EmbeddedText.counts_sql)
    static let lockEnter = statement("lock-enter", EmbeddedText.lock_enter_sql)
    static let lockLook = statement("lock-look", EmbeddedText.lock_look_sql)
    static let lockLeave = statement("lock-leave", EmbeddedText.lock_leave_sql)
    static let lockTry = statement("lock-try", EmbeddedText.lock_try_sql)
    static let lockQueue = statement("lock-queue", EmbeddedText.lock_queue_sql)
    static let lockPoll = statement("lock-poll", EmbeddedText.lock_poll_sql)
    static let lockRenew = statement("lock-renew", EmbeddedText.lock_renew_sql)
    static let lockRelease = statement("lock-release", EmbeddedText.lock_release_sql)
    static let lockCheck = statement("lock-check", EmbeddedText.lock_check_sql)
    static let lockForce = statement("lock-force", EmbeddedText.lock_force_sql)
    static let lockList = statement("lock-list", EmbeddedText.lock_list_sql)

    static let limitRules = statement("limit-rules", EmbeddedText.limit_rules_sql)
    static let limitTake = statement("limit-take", EmbeddedText.limit_take_sql)
    static let limitShare = statement("limit-share", EmbeddedText.limit_share_sql)
    static let limitSet = statement("limit-set", EmbeddedText.limit_set_sql)
    static let limitRemove = statement("limit-remove", EmbeddedText.limit_remove_sql)
    static let limitClose = statement("limit-close", EmbeddedText.limit_close_sql)
    static let limitOpen = statement("limit-open", EmbeddedText.limit_open_sql)
    static let limitList = statement("limit-list", EmbeddedText.limit_list_sql)
    static let confirmClaim = statement("confirm-claim", EmbeddedText.confirm_claim_sql)

    static let rememberTypes = statement("remember-types", EmbeddedText.remember_types_sql)
    static let knownTypes = statement("known-types", EmbeddedText.known_types_sql)
    static let otherHandlers = statement("other-handlers", EmbeddedText.other_handlers_sql)
    static let statusReleases = statement("status-releases", EmbeddedText.status_releases_sql)
    static let jobTypes = statement("job-types", EmbeddedText.job_types_sql)
    static let needsSubsystem = statement("needs-subsystem", EmbeddedText.needs_subsystem_sql)
    static let forgetTypes = statement("forget-types", EmbeddedText.forget_types_sql)

    static let queueOpen = statement("queue-open", EmbeddedText.queue_open_sql)
    static let queueMarked = statement("queue-marked", EmbeddedText.queue_marked_sql)
    static let queuePassed = statement("queue-passed", EmbeddedText.queue_passed_sql)
    static let queueConfirm = statement("queue-confirm", EmbeddedText.queue_confirm_sql)
    static let queueCompare = statement("queue-compare", EmbeddedText.queue_compare_sql)
    static let messagesSeen = statement("messages-seen", EmbeddedText.messages_seen_sql)
    static let messagesReported = statement("messages-reported", EmbeddedText.messages_reported_sql)
    static let queueList = statement("queue-list", EmbeddedText.queue_list_sql)
    static let doubtWorkers = statement("doubt-workers", EmbeddedText.doubt_workers_sql)
    static let resendResults = statement("resend-results", EmbeddedText.resend_results_sql)

    static let checkTimeline = statement("check-timeline", EmbeddedText.check_timeline_sql)
    static let server = statement("server", EmbeddedText.server_sql)
    static let rechecked = statement("rechecked", EmbeddedText.rechecked_sql)
    static let abandon = statement("abandon", EmbeddedText.abandon_sql)
    static let lockOwned = statement("lock-owned", EmbeddedText.lock_owned_sql)
    static let limitOwned = statement("limit-owned", EmbeddedText.limit_owned_sql)
    static let limitReturn = statement("limit-return", EmbeddedText.limit_return_sql)

    static let offer = statement("offer", EmbeddedText.offer_sql)
    static let offersReturn = statement("offers-return", EmbeddedText.offers_return_sql)
    static let offersStuck = statement("offers-stuck", EmbeddedText.offers_stuck_sql)
    static let pullCheck = statement("pull-check", EmbeddedText.pull_check_sql)
    static let pullRegister = statement("pull-register", EmbeddedText.pull_register_sql)
    static let pullRenew = statement("pull-renew", EmbeddedText.pull_renew_sql)
    static let pullStatus = statement("pull-status", EmbeddedText.pull_status_sql)
    static let pullClaim = statement("pull-claim", EmbeddedText.pull_claim_sql)
    static let pullMatch = statement("pull-match", EmbeddedText.pull_match_sql)
    static let pullWithdraw = statement("pull-withdraw", EmbeddedText.pull_withdraw_sql)
    static let pullAttempts = statement("pull-attempts", EmbeddedText.pull_attempts_sql)
    static let pullLock = statement("pull-lock", EmbeddedText.pull_lock_sql)
    static let pullProgress = statement("pull-progress", EmbeddedText.pull_progress_sql)
    static let pullSettle = statement("pull-settle", EmbeddedText.pull_settle_sql)
    static let pullLeft = statement("pull-left", EmbeddedText.pull_left_sql)
    static let pullRescue = statement("pull-rescue", EmbeddedText.pull_rescue_sql)
    static let pullClaims = statement("pull-claims", EmbeddedText.pull_claims_sql)
    static let pullExpire = statement("pull-expire", EmbeddedText.pull_expire_sql)
    static let pullTidy = statement("pull-tidy", EmbeddedText.pull_tidy_sql)
    static let subsystemPull = statement("subsystem-pull", EmbeddedText.subsystem_pull_sql)
    static let subsystemPush = statement("subsystem-push", EmbeddedText.subsystem_push_sql)
    static let subsystemList = statement("subsystem-list", EmbeddedText.subsystem_list_sql)
    static let tokenAdd = statement("token-add", EmbeddedText.token_add_sql)
    static let tokenFind = statement("token-find", EmbeddedText.token_find_sql)
    static let tokenList = statement("token-list", EmbeddedText.token_list_sql)
    static let tokenRemove = statement("token-remove", EmbeddedText.token_remove_sql)
    static let sessionList = statement("session-list", EmbeddedText.session_list_sql)
    static let sessionDrain = statement("session-drain", EmbeddedText.session_drain_sql)
    static let sessionAnswer = statement("session-answer", EmbeddedText.session_answer_sql)
    static let lessonPut = statement("lesson-put", EmbeddedText.lesson_put_sql)
    static let lessonList = statement("lesson-list", EmbeddedText.lesson_list_sql)
    static let lessonTasks = statement("lesson-tasks", EmbeddedText.lesson_tasks_sql)
    static let tokenPerson = statement("token-person", EmbeddedText.token_person_sql)
    static let actionBegin = statement("action-begin", EmbeddedText.action_begin_sql)
    static let actionEnd = statement("action-end", EmbeddedText.action_end_sql)
    static let actionList = statement("action-list", EmbeddedText.action_list_sql)
    static let replayStart = statement("replay-start", EmbeddedText.replay_start_sql)
    static let replayList = statement("replay-list", EmbeddedText.replay_list_sql)
    static let replayStop = statement("replay-stop", EmbeddedText.replay_stop_sql)
    static let replayFail = statement("replay-fail", EmbeddedText.replay_fail_sql)
    static let replayAdvance = statement("replay-advance", EmbeddedText.replay_advance_sql)
    static let runNow = statement("run-now", EmbeddedText.run_now_sql)
    static let jobPages = statement("job-pages", EmbeddedText.job_pages_sql)
    static let searchPages = statement("search-pages", EmbeddedText.search_pages_sql)
    static let searchKeys = statement("search-keys", EmbeddedText.search_keys_sql)
    static let fillDiscarded = statement("fill-discarded", EmbeddedText.fill_discarded_sql)
    static let outboxRead = statement("outbox-read", EmbeddedText.outbox_read_sql)
    static let outboxDelete = statement("outbox-delete", EmbeddedText.outbox_delete_sql)
    static let memoryTick = statement("memory-tick", EmbeddedText.memory_tick_sql)
    static let usabilityTick = statement("usability-tick", EmbeddedText.usability_tick_sql)

    static let dependencyReview = statement("dependency-review", EmbeddedText.dependency_review_sql)
    static let dependencySettle = statement("dependency-settle", EmbeddedText.dependency_settle_sql)
    static let dependencyCycles = statement("dependency-cycles", EmbeddedText.dependency_cycles_sql)
    static let dependencyOpen = statement("dependency-open", EmbeddedText.dependency_open_sql)
    static let makeWait = statement("make-wait", EmbeddedText.make_wait_sql)
    static let withdrawDependents = statement("withdraw-dependents", EmbeddedText.withdraw_dependents_sql)
    static let hasDependencies = statement("has-dependencies", EmbeddedText.has_dependencies_sql)
    static let fanOut = statement("fan-out", EmbeddedText.fan_out_sql)
    static let upstreamResults = statement("upstream-results", EmbeddedText.upstream_results_sql)
    static let relatedJobs = statement("related-jobs", EmbeddedText.related_jobs_sql)
    static let blockedUpstream = statement("blocked-upstream", EmbeddedText.blocked_upstream_sql)
    static let dependents = statement("dependents", EmbeddedText.dependents_sql)
    static let deadLetterNote = statement("dead-letter-note", EmbeddedText.dead_letter_note_sql)
    static let deadLetterDrop = statement("dead-letter-drop", EmbeddedText.dead_letter_drop_sql)
    static let deadLetterForget = statement("dead-letter-forget", EmbeddedText.dead_letter_forget_sql)

    static let instancePut = statement("instance-put", EmbeddedText.instance_put_sql)
    static let instanceRemove = statement("instance-remove", EmbeddedText.instance_remove_sql)
    static let instanceList = statement("instance-list", EmbeddedText.instance_list_sql)
    static let instanceExpire = statement("instance-expire", EmbeddedText.instance_expire_sql)
    static let gatewayChecks = statement("gateway-checks", EmbeddedText.gateway_checks_sql)
    static let gatewayVersion = statement("gateway-version", EmbeddedText.gateway_version_sql)
    static let gatewayState = statement("gateway-state", EmbeddedText.gateway_state_sql)
    static let routePut = statement("route-put", EmbeddedText.route_put_sql)
    static let routeRemove = statement("route-remove", EmbeddedText.route_remove_sql)
    static let keyPut = statement("key-put", EmbeddedText.key_put_sql)
    static let keyRemove = statement("key-remove", EmbeddedText.key_remove_sql)

    private static func statement(_ name: String, _ text: String) -> PostgresStatement {
        PostgresStatement(name: "gaia-\(name)", sql: text)
    }
}
