-- The tables of the engine. Their functions, views and triggers are in the other files of this folder.

-- Failovers and restores: see timeline.sql.

-- One row for each change of gaia.server that the leader has noticed.
create table gaia.timeline (
    id bigint primary key,
    started_at timestamptz not null,
    wal_timeline text not null,
    database_oid oid not null,
    table_oid oid not null,
    system_id bigint not null,
    -- 'crash': the server crashed, which loses nothing, or it was started from a copy of its files. They look the same.
    cause text not null check (cause in ('first', 'restart', 'crash', 'failover', 'restore')),
    -- No token below this is issued any more.
    token_floor bigint not null,
    noticed_at timestamptz not null default now(),
    -- Commits after this time may be lost. Null for 'first' and 'restart'.
    lost_since timestamptz
);

-- Has one row. PostgreSQL empties unlogged tables after a crash, and leaves them out of base backups.
create unlogged table gaia.intact (only_row boolean primary key default true check (only_row));

-- Workers: one row per process, however many jobs it runs, so renewing a lease is one update.

create sequence gaia.worker_id;
create table gaia.worker (
    -- From gaia.next_number: timeline.sql sets the default.
    id bigint primary key,
    name text not null,
    host text not null,
    process_id integer not null,
    version text not null,
    subsystems text[] not null,
    -- The other subsystems of its program, each with the reason why it does not serve it: {"file": "file.roots is not set"}.
    unserved jsonb not null default '{}',
    slots integer not null,
    busy integer not null default 0,
    -- Slots and jobs of each subsystem: {"api": {"slots": 20, "busy": 3, "waiting": 0}}.
    load jsonb not null default '{}',
    -- The jobs, as SUBSYSTEM/KEY, whose handlers still run 5 s after it has asked them to stop. Each renewal sets it.
    not_stopping text[] not null default '{}',
    -- Rises when the worker loses or releases its lease. Other workers can then claim the jobs of the old epoch.
    epoch integer not null default 1,
    state text not null default 'live' check (state in ('live', 'draining', 'gone')),
    lease_until timestamptz not null,
    started_at timestamptz not null default now(),
    renewed_at timestamptz not null default now(),
    gone_at timestamptz,
    -- It has reported the messages that it held after this time: see gaia.queue.
    reported_at timestamptz,
    -- The broker may have lost messages that the worker had received. If it dies before this time, its last results are published
    -- again. '-infinity' when that is done.
    doubted_until timestamptz,
    -- 'push': gets its jobs from the broker. 'remote': has only a lease, and no connection to the broker or the database.
    -- 'intake': moves jobs from the broker to gaia.backlog.
    mode text not null default 'push' check (mode in ('push', 'remote', 'intake')),
    -- Whether a free liveness lock means that it has died. If not, for example behind a pooler, only its lease counts.
    has_lock boolean not null default false,
    -- Its database role, for gaia doctor.
    role text not null default session_user,
    -- The setting worker.release.
    release text,
    -- The types that it has handlers for, each with its JSON Schema as a string. During a rolling deploy, workers differ, and
    -- gaia.job_type has only the schema of the one that started last.
    types jsonb not null default '{}',
    -- Equal for workers with the same types and schemas. Statements read `types`, which is large, from only one of them.
    types_hash bytea
);
create index worker_present on gaia.worker (id) where state <> 'gone';

-- Jobs: one row per idempotency key. This is the record of what happened to each job; the broker only holds the messages that
-- are still to be delivered.

-- State and claim change with every attempt, so no index contains them. The fill factor leaves free space, so that an update
-- stays on its page. Jobs that must be found by time are in gaia.scheduled_job.
create table gaia.job (
    subsystem text not null,
    key text not null,
    type text not null,
    state text not null check (state in
        ('scheduled', 'queued', 'running', 'retrying', 'succeeded', 'discarded', 'cancelled', 'indeterminate')),

    attempt integer not null default 0,
    -- 0 until the first claim if the producer left it to the type.
    attempts_max integer not null,
    -- The fencing token. It rises with each claim and is computed from the row, never from what a worker sends. After a
    -- failover or a restore it jumps: see gaia.token_floor.
    token bigint not null default 0,
    worker bigint,
    epoch integer,
    -- How many workers died while they ran the job.
    crashes smallint not null default 0,
    -- Whether the worker runs nothing else during this attempt, because of those crashes.
    alone boolean not null default false,
    -- False if the job's effect must not be repeated: if its worker dies, the job becomes indeterminate.
    repeatable boolean not null default true,
    -- These options need the backlog: see backlog.sql.
    priority smallint not null default 0,
    group_name text,
    -- Whether the group goes on if this job fails for good.
    group_skips boolean not null default false,
    -- Its position in its group when it failed or was cancelled. A retry puts it there again.
    group_position bigint,
    -- The quiet time and the longest delay of a debounced job.
    debounce interval,
    debounce_max interval,
    -- The key of the debounced job that ran in its place.
    replaced_by text,
    -- The producer's own backoff, such as 'exponential 1s 10m'.
    backoff text,

    -- In canonical form, except for jobs from SQL: the dispatcher normalises their payload before it publishes them.
    payload text not null,
    -- SHA-256 of the payload, to compare repeats. Null until the payload is normalised; until then nobody can claim the job.
    payload_hash bytea,
    reply_to text,
    correlation_id text,
    subject text,
    traceparent text,
    producer text,
    -- The name of its run. Jobs that it enqueues or calls inherit it.
    run text,
    -- Whether it waits only for ends and failures, or comes from such a job. Cancelling its run spares it.
    is_cleanup boolean not null default false,

    created_at timestamptz not null default now(),
    not_before timestamptz,
    -- When a delayed job was first due.
    due_at timestamptz,
    -- When the job is discarded unless it runs: its expiry until the first claim, and then its deadline. The leader clears it when that
    -- time has passed.
    expires_at timestamptz,
    -- How long the job can take in all, and when that time ends: see gaia.start_deadline.
    deadline interval,
    deadline_at timestamptz,
    -- When it began to wait for its first attempt, and when that was claimed. A retry starts both again. For a job that came as a
    -- message, the wait begins at the time in the message, or at '-infinity' if it has none: see gaia.publish_time.
    queued_at timestamptz,
    started_at timestamptz,
    claimed_at timestamptz,
    -- Its age counts from here: from its first claim, and again from each step that ends. Null until the next claim after a wait.
    aged_from timestamptz,
    -- When an operator ran the job again.
    retried_at timestamptz,
    finished_at timestamptz,
    -- When the leader published its message, a worker reported it, or the leader saw that the job needs one again. Null after
    -- a claim. See gaia.queue.
    message_seen_at timestamptz,

    output text,
    -- The failed attempts: kind, code, message, attempt, worker, time.
    errors jsonb not null default '[]',
    -- The progress that the handler last reported.
    progress jsonb,

    -- About its rows in gaia.step: the highest number, how many are 'started', and the size of their outputs.
    steps integer not null default 0,
    steps_started integer not null default 0,
    step_bytes bigint not null default 0,
    -- Retries have given these a new idempotency key: the job, named '', and steps. For example {"label": 518302941}.
    revisions jsonb,
    -- The token of the last attempt that has ended to wait in a step.
    waited_token bigint,
    -- It was cancelled while it waited in a step, and runs once more to undo its steps.
    is_undoing boolean not null default false,
    -- The database may have lost steps of an attempt: see gaia.doubt_steps.
    steps_doubted boolean not null default false,
    -- Whether a step of another job has called it, and whether such a call has created it. Then it belongs to its callers.
    is_called boolean not null default false,
    is_child boolean not null default false,

    -- Hashes of the people that the payload declares: see erasing.sql.
    people bigint[],
    -- A person was erased from the job. Its payload has changed, so gaia.repeats_erased decides what a repeat is.
    erased boolean not null default false,

    -- Retention has emptied its payload, and deleted its output, steps and log. payload_hash is then from gaia.content_hash.
    details_removed boolean not null default false,
    -- How often retention has looked at the job and kept it. If others still needed it, its time counts from `postponed_to`.
    reviews smallint,
    postponed_to timestamptz,
    -- Its own time is over. It stays until that is true for all jobs of its run.
    outlived boolean not null default false,
    -- Which time of its type applies next: see expiry.sql. A job that can run again keeps its details.
    kept_as text collate "C" generated always as (case
        when state = 'discarded' then 'discarded'
        when details_removed or state = 'cancelled' and run is not null then 'succeeded'
        else 'details' end) stored,
    -- Retention looks at the job when that time has passed since this one. Before the first look, a completion does not change it.
    kept_from timestamptz generated always as (case
        when reviews is null then least(created_at, finished_at)
        when state in ('succeeded', 'discarded', 'cancelled') then greatest(finished_at, postponed_to) end) stored,

    primary key (subsystem, key),
    -- Each state has the columns that programs rely on.
    constraint job_complete check (case state
        when 'running' then num_nulls(worker, epoch, claimed_at, payload_hash) = 0
        when 'queued' then payload_hash is not null
        when 'retrying' then num_nulls(not_before, payload_hash) = 0
        when 'scheduled' then not_before is not null
        -- Finished. A job from SQL can end before its payload is normalised, and then has no hash.
        else finished_at is not null end
        and (not details_removed or state in ('succeeded', 'cancelled'))),
    -- These are sent as AMQP short strings.
    constraint job_texts check (
        coalesce(greatest(octet_length(reply_to), octet_length(correlation_id), octet_length(subject),
            octet_length(traceparent), octet_length(producer)), 0) <= 255)
) with (fillfactor = 45, autovacuum_vacuum_scale_factor = 0.02, autovacuum_analyze_scale_factor = 0.05);

-- A claim compresses a large payload, and lz4 does that faster than the default method.
do $$
begin
    if (select 'lz4' = any (enumvals) from pg_settings where name = 'default_toast_compression') then
        alter table gaia.job alter payload set compression lz4, alter output set compression lz4;
    end if;
end $$;
-- The order of a search: see search.sql. The condition always holds. It keeps other statements from using this index.
create index job_created on gaia.job (created_at, hashtextextended(key, hashtext(subsystem))) where octet_length(key) >= 0;
create index job_kept on gaia.job (type collate "C", kept_as, kept_from) where kept_from is not null;
-- Only jobs that are for people, or belong to a run, have entries. An attempt changes none of these columns.
create index job_subject on gaia.job (subject text_pattern_ops, created_at, hashtextextended(key, hashtext(subsystem)))
    where subject is not null;
create index job_run on gaia.job (run text_pattern_ops, created_at, subsystem, key) where run is not null;
-- With this condition, no statement about one run can use it.
create index job_run_recent on gaia.job (created_at, run) where run <> '';
create index job_expiring on gaia.job (expires_at) where expires_at is not null;
create index job_people on gaia.job using gin (people) where people is not null;

-- The member of a type's payload that has the id of a person. With `list`, each entry of that list has the member.
create table gaia.person_field (type text primary key, member text not null, list text);

-- People who are erased, by the SHA-256 of their id. Their jobs are cancelled when they arrive.
create table gaia.erased_person (hash bytea primary key, at timestamptz not null default now());

-- Jobs that the leading dispatcher publishes when they are due. Rows are small and short-lived.
create table gaia.scheduled_job (
    subsystem text not null,
    key text not null,
    due_at timestamptz not null,
    -- 'scheduled': a delayed job, or one from SQL. 'retry': the next attempt. 'recheck': stands in for a delivery that was parked
    -- because the job was running. 'answer': the job has ended, and the leader publishes its result. 'held': the type is
    -- paused.
    reason text not null check (reason in ('scheduled', 'retry', 'recheck', 'answer', 'held')),
    -- Only for 'recheck': the epoch that runs the job. When that epoch ends, the row is due at once.
    worker bigint,
    epoch integer,
    primary key (subsystem, key),
    constraint scheduled_job_owner check ((worker is null) = (epoch is null)),
    constraint scheduled_job_time check (isfinite(due_at))
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index scheduled_job_due on gaia.scheduled_job (due_at);
create index scheduled_job_worker on gaia.scheduled_job (worker) where worker is not null;
create index scheduled_job_answer on gaia.scheduled_job (due_at) where reason = 'answer';
create index scheduled_job_held on gaia.scheduled_job (subsystem) where reason = 'held';

-- Further queues that get the result of a job: those of repeats that arrived while it ran.
create table gaia.waiter (
    subsystem text not null,
    key text not null,
    reply_to text not null,
    correlation_id text not null,
    created_at timestamptz not null default now(),
    primary key (subsystem, key, reply_to, correlation_id)
);

-- Requests to cancel a job. Each claim reads this table, so a request that comes before its job cancels the job on arrival.
create table gaia.cancellation (
    subsystem text not null,
    key text not null,
    requested_at timestamptz not null default now(),
    reason text not null,
    -- A person or a service has asked for it, so it stands. Otherwise it comes from the job's run or its caller.
    is_decision boolean not null default true,
    -- The request has had its effect at once. Otherwise the job was running or absent, and the leader checks what becomes of it.
    ended_job boolean not null default false,
    primary key (subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index cancellation_recent on gaia.cancellation (requested_at);
create index cancellation_open on gaia.cancellation (requested_at) where not ended_job;

-- Requests to cancel a run: see runs.sql.
create table gaia.run_cancellation (
    -- SHA-256 of the name. So the request still applies after an erasure has removed the name.
    hash bytea primary key,
    run text,
    requested_at timestamptz not null default now(),
    reason text not null,
    includes_cleanup boolean not null,
    -- When the leader looks at the stored jobs of the run, and the last one that it has seen in this pass.
    sweep_at timestamptz not null default now(),
    swept_time timestamptz not null default '-infinity',
    swept_subsystem text not null default '',
    swept_key text not null default ''
);
create index run_cancellation_due on gaia.run_cancellation (sweep_at) where run is not null;

-- Discarded jobs with their last error, so that operators find them without a scan of all jobs.
create table gaia.discarded_job (
    subsystem text not null,
    key text not null,
    type text not null,
    -- The names of its subgroup and its cause: see gaia.fingerprint.
    fingerprint text not null,
    cause text not null generated always as (left(fingerprint, 12)) stored,
    kind text not null,
    code text not null,
    -- Empty if the job names none.
    host text not null,
    message text not null,
    attempt integer not null,
    worker text not null,
    at timestamptz not null default now(),
    -- The job's, for searches.
    created_at timestamptz not null default now(),
    primary key (subsystem, key)
);
create index discarded_job_created on gaia.discarded_job (created_at, hashtextextended(key, hashtext(subsystem)));
create index discarded_job_cause on gaia.discarded_job (cause, at);
create index discarded_job_subgroup on gaia.discarded_job (fingerprint, at);

-- How many rows of gaia.discarded_job each cause and each subgroup has, in all and by minute. Only the leader writes it.
create table gaia.cause_count (
    -- For a subgroup, its cause. For a cause, its type; its total is also listed under ''.
    parent text not null,
    name text not null,
    -- 'infinity' for the total.
    minute timestamptz not null,
    jobs bigint not null,
    primary key (parent, name, minute)
);
create index cause_count_largest on gaia.cause_count (parent, jobs desc, name) where minute = 'infinity';
create index cause_count_recent on gaia.cause_count (minute) where length(name) = 12 and minute < 'infinity';

-- Changes of those counts that the leader has not folded yet. So no two jobs wait for the same row.
create table gaia.cause_change (type text not null, fingerprint text not null, minute timestamptz not null, jobs integer not null)
with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- Jobs in that state, so that alarms find them without a scan of all jobs.
create table gaia.indeterminate_job (subsystem text not null, key text not null, primary key (subsystem, key));

-- Job types that the fleet knows. Workers report them when they start, and they stay known after the workers are gone. So jobs
-- that wait for a worker can be reported, and a job that no worker can run is refused before it is enqueued.

-- A subsystem is a family of types with its own queues.
create table gaia.subsystem (
    name text primary key,
    -- Null if a feature has only set its mode, and no process has declared its queues yet.
    since timestamptz default now(),
    -- Where its jobs wait. 'fifo': in the broker. 'fair': in gaia.backlog.
    mode text not null default 'fifo' check (mode in ('fifo', 'fair')),
    -- Whether remote workers serve it.
    is_remote boolean not null default false check (mode = 'fair' or not is_remote),
    -- Whether a feature chooses among its ready jobs, instead of gaia.pick. That feature's intake must see each new job.
    has_own_choice boolean not null default false
);

-- A type that a worker has, or had, a handler for.
create table gaia.job_type (
    name text primary key check (
        name ~ '^[a-z][a-z0-9-]*(\.[a-z][a-z0-9-]*)*\.v[0-9]+$' and length(name) <= 120
        and length(split_part(name, '.', 1)) <= 40 and split_part(name, '.', 1) <> 'ordered'),
    summary text not null,
    -- The JSON Schema of its payload.
    schema text not null,
    attempts_max integer not null,
    -- The time limit of one attempt.
    timeout_ms bigint not null,
    -- False if its effect must not be repeated.
    repeatable boolean not null,
    -- When a worker last reported something different from this row.
    changed_at timestamptz not null default now()
);

-- Locks: see locks.sql.

create sequence gaia.lock_number as bigint;

-- One row per name that is held. A lock of a fleet worker lasts as long as the worker's lease, so the worker renews one row,
-- however many locks it holds. Any other holder has its own lease.
create table gaia.lock (
    name text primary key,
    token bigint not null,
    -- The job or service, for people to read.
    holder text not null,
    worker bigint,
    epoch integer,
    -- The worker's number for this request. It is unique within the epoch, so a call can be repeated.
    request bigint,
    expires_at timestamptz,
    acquired_at timestamptz not null default clock_timestamp(),
    constraint lock_owner check (
        case when expires_at is null then num_nulls(worker, epoch, request) = 0
            else num_nonnulls(worker, epoch, request) = 0 end)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);

-- Requests that wait, in the order of their numbers.
create table gaia.lock_waiter (
    name text not null,
    number bigint not null,
    holder text not null,
    worker bigint,
    epoch integer,
    request bigint,
    -- For a holder that is not a fleet worker: the length of its lease.
    lease interval,
    until timestamptz not null,
    primary key (name, number)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create unique index lock_waiter_request on gaia.lock_waiter (worker, epoch, request) where worker is not null;

-- Limits: see limits.sql.

-- The limits that are set. A name that ends in .* is a pattern: it applies to each matching name separately. An exact name takes
-- precedence over patterns, and a longer pattern over a shorter one.
create table gaia.limit_rule (
    name text primary key,
    -- Units per second, and how many units can be saved up.
    rate double precision,
    burst double precision,
    -- How many jobs can hold a permit at the same time.
    concurrency integer,
    set_at timestamptz not null default now(),
    -- Whether a handler has ever asked for units of it, and for a permit.
    is_rate_used boolean not null default false,
    is_concurrency_used boolean not null default false,
    constraint limit_rule_some check (num_nonnulls(rate, concurrency) > 0 and (rate is null) = (burst is null)),
    -- A single rule with a rate of 0 would make every request for any limit fail.
    constraint limit_rule_range check (
        coalesce(rate >= 1e-6 and rate <= 1e12 and burst > 0 and burst <= 1e15, true) and coalesce(concurrency > 0, true))
);

-- Names, or patterns, that nobody can use for a while.
create table gaia.limit_closed (
    name text primary key,
    until timestamptz not null,
    reason text not null,
    since timestamptz not null default now()
);

-- One row per name whose rate was used recently; a missing row means a full bucket. The table is unlogged: after a crash of the
-- server all buckets are full, which lets through one more burst each, and a request needs no flush of the WAL.
create unlogged table gaia.limit_bucket (
    name text primary key,
    rule text not null,
    -- At the time `at`: for how many seconds from then on all units are granted. Below 0: how many seconds' worth is saved up.
    ahead double precision not null,
    at timestamptz not null,
    -- Units granted, weighted so that older ones count less. This is ten times the current rate.
    recent double precision not null default 0
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index limit_bucket_rule on gaia.limit_bucket (rule);

-- One row per worker and name whose permits the worker uses or wants.
create table gaia.limit_permit (
    name text not null,
    worker bigint not null,
    epoch integer not null,
    -- The number of the worker's report. A report that arrives late changes nothing.
    turn bigint not null,
    -- How many permits the worker can use, and how many it wants, as of its last report.
    held integer not null,
    wanted integer not null,
    told_at timestamptz not null,
    -- Since when the worker has had less than its share.
    short_since timestamptz,
    primary key (name, worker)
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index limit_permit_worker on gaia.limit_permit (worker);

-- Tables of the leading dispatcher: its term, schedules, pauses, and what it knows about the broker's queues.

-- One row. The term rises with each new leader, and each write of a leader names its term.
create table gaia.leader (
    only_row boolean primary key default true check (only_row),
    term bigint not null,
    name text not null,
    since timestamptz not null default now(),
    -- The leader's advisory lock is released when its session ends. A leader that hangs or is cut off may keep its session, so it
    -- must also renew its term.
    renewed_at timestamptz not null default now(),
    -- It has no session for the lock, and leads until it resigns or a follower deposes it.
    is_leased boolean not null default false,
    -- A follower that is connected to the broker can depose it.
    lacks_broker boolean not null default false,
    -- Its database role, for gaia doctor.
    role text not null default session_user
);

-- Schedules (cron). Each tick creates one job whose key names the schedule and the tick, so it is created once, however many
-- dispatchers there are.
create table gaia.cron (
    name text primary key,
    expression text not null,
    -- As in pg_timezone_names.
    zone text not null,
    type text not null,
    payload text not null,
    reply_to text,
    correlation_id text,
    subject text,
    attempts_max integer not null default 0,
    -- Each job expires this long after its tick.
    expires_in interval,
    deadline interval,
    backoff text,
    priority smallint not null default 0 check (priority between -100 and 100),
    group_name text check (octet_length(group_name) between 1 and 200),
    group_skips boolean not null default false,
    debounce interval,
    debounce_max interval,
    -- Which ticks to make up for if no dispatcher ran: none of them, the last one, or all.
    catch_up text not null default 'last' check (catch_up in ('skip', 'last', 'all')),
    -- What a tick does while an earlier job of the schedule has not ended.
    overlap text not null default 'allow' check (overlap in ('allow', 'skip', 'wait')),

    paused boolean not null default false,
    -- The latest pause. Ticks that fall into it raise no alarm when they are skipped.
    last_pause tstzrange,
    -- Why the leader has paused the schedule. Null if an operator did.
    fault text,
    -- The oldest tick that has neither created a job nor been skipped.
    next_at timestamptz not null,
    -- The tick of the latest job, or the time at which an operator created it.
    last_at timestamptz,
    -- The job that the due tick waits for, as SUBSYSTEM/KEY.
    waits_for text,
    -- When the leader last decided about a tick, or the schedule was resumed. It has been overdue only since then.
    checked_at timestamptz,
    -- The leader leaves the schedule alone until then, unless the job in waits_for ends.
    retry_at timestamptz,
    -- All skipped ticks, also those that gaia.cron_skip no longer has.
    skipped bigint not null default 0,
    created_at timestamptz not null default now(),
    -- An infinite time in one schedule would make the query for due schedules fail.
    constraint cron_time check (isfinite(next_at))
);
create index cron_due on gaia.cron (next_at) where not paused;

-- The jobs of a schedule whose runs may not have ended. Failed runs stay here, because an operator can retry them; retention removes
-- the others. There is no foreign key: a schedule that is removed and added again must still see its running job.
create table gaia.cron_job (
    name text not null,
    subsystem text not null,
    key text not null,
    primary key (name, subsystem, key)
);

-- How the latest runs of each schedule went. The rows outlive the jobs. See gaia.judge_cron_runs.
create table gaia.cron_result (
    run text primary key,
    name text not null references gaia.cron on delete cascade,
    at timestamptz not null default clock_timestamp(),
    state text not null default 'running' check (state in ('running', 'succeeded', 'failed', 'cancelled', 'unknown')),
    -- The job that made the run fail or count as cancelled, and its error code.
    subsystem text,
    key text,
    code text,
    -- When the leader last looked at the jobs, and when it looks again. Null if the jobs are gone.
    checked_at timestamptz not null default '-infinity',
    check_at timestamptz default now()
);
create index cron_result_latest on gaia.cron_result (name, at);
create index cron_result_due on gaia.cron_result (check_at) where check_at is not null;

-- The latest ticks of each schedule that created no job. docs/how-to/schedules.md explains the reasons.
create table gaia.cron_skip (
    name text not null references gaia.cron on delete cascade,
    tick timestamptz not null,
    reason text not null check (reason in ('missed', 'overlap', 'key-taken', 'paused', 'changed')),
    -- The job that was in the way, as SUBSYSTEM/KEY.
    job text,
    at timestamptz not null default now(),
    primary key (name, tick)
);
create index cron_skip_age on gaia.cron_skip (at);

-- What the leader did with some ticks: 'created', 'waiting', 'locked', or the reason for which it skipped them.
create type gaia.cron_outcome as (outcome text, ticks bigint, first_tick timestamptz, last_tick timestamptz, job text);

-- What is paused: a type, a subsystem, or '*' for the whole fleet. Workers read it when they start, when they are notified, and
-- every few seconds.
create table gaia.pause (
    scope text primary key,
    reason text not null default '',
    since timestamptz not null default now()
);

-- What the leader has last seen in the queue of a subsystem, unless it was empty. See gaia.measure_demand.
create table gaia.queue_wait (
    subsystem text primary key,
    -- Since when the oldest message has waited.
    since timestamptz not null,
    messages bigint not null,
    -- The jobs that the workers had reported then.
    held bigint not null,
    -- When it first saw fewer of both together.
    fell_at timestamptz
);

-- How far each job queue was compared with the ledger. See `QueueComparison`.
create table gaia.queue (
    subsystem text primary key,
    -- Markers must have it, so that a producer cannot forge one.
    secret text not null default gen_random_uuid(),
    -- When the last marker was published.
    marked_at timestamptz,
    -- All messages from before `passed_until` had left the queue at `passed_at`. Workers may still hold some.
    passed_until timestamptz,
    passed_at timestamptz,
    -- The workers have reported those. A job whose message was last seen before this time has lost it.
    checked_until timestamptz,
    -- When such jobs were last found, and how many in a row.
    lost_at timestamptz,
    lost_jobs bigint not null default 0
);

-- What operators did. The row is written before the action, so no action can happen without one.
create table gaia.operator_action (
    id bigint generated always as identity primary key,
    at timestamptz not null default now(),
    -- The name of the token.
    actor text not null,
    verb text not null,
    target text not null,
    -- Null if the process or its connection failed in between. The action may have happened or not.
    outcome text
);

create index operator_action_target on gaia.operator_action (target, id);
create index operator_action_age on gaia.operator_action (at);

-- The requests of the last day that have changed something, with their answers: see requests.sql.
create table gaia.request (
    sender text not null,
    id text not null,
    -- These are SHA-256 hashes: of what the request says, of what it changes, and of what contains that. Requests with the same effect
    -- cannot undo each other.
    content bytea not null,
    scope bytea,
    parent bytea,
    effect bytea not null,
    -- When its first copy was sent, by the sender's clock; and the same, but not later than its arrival.
    claimed_at timestamptz not null,
    sent_at timestamptz not null,
    begun_at timestamptz not null default now(),
    -- Whether it makes the earlier requests of other senders late.
    binds_others boolean not null default true,
    -- JSON. Null while a change that is not atomic is in progress, or if it was interrupted.
    answer text,
    primary key (sender, id)
);

create index request_scope on gaia.request (scope, claimed_at) where scope is not null;
create index request_parent on gaia.request (parent, claimed_at) where parent is not null;
create index request_age on gaia.request (sender, sent_at);

-- Retries, cancels or drops the jobs that match a filter: see bulk.sql.
create table gaia.bulk_action (
    -- Random, so that an old form names no other action after a restore.
    id text primary key default left(md5(gen_random_uuid()::text), 12),
    verb text not null check (verb in ('retry', 'cancel', 'drop')),
    -- A `JobFilter`. Null if it named a person who is erased.
    filter jsonb,
    includes_cleanup boolean not null default false,
    -- For a retry: a JSON object whose members replace those of each payload.
    patch text,
    actor text not null,
    -- 'ready': it is counted, and waits to be started. 'failed': a retried job has failed again.
    state text not null default 'counting' check (state in ('counting', 'ready', 'abandoned', 'running', 'failed', 'done', 'stopped')),
    -- Before a cancel counts, the messages of these subsystems that were sent before `cutoff` are moved into the ledger: see `ReadDuty`.
    -- 'ordered' is the queue of the jobs with a group. `reading` tells people what it waits for.
    unread text[] not null default '{}',
    reading text,
    -- It counts the jobs that were created before this time. It moves to the end of the reading.
    cutoff timestamptz not null default now(),
    search_cursor text not null default '',
    -- What was counted: the jobs with their types and states, and the other matches by gaia.bulk_objection.
    jobs bigint not null default 0,
    types text[] not null default '{}',
    states jsonb not null default '{}',
    left_alone jsonb not null default '{}',
    -- For a retry: up to 5 jobs for each member of `left_alone`, as SUBSYSTEM/KEY.
    examples jsonb not null default '{}',
    -- The jobs whose subject is longer than that of the filter, and at least how many other jobs a cancel or a drop would cancel.
    longer_subjects bigint not null default 0,
    downstream bigint not null default 0,
    -- Whether there were more jobs than one action takes.
    is_cut boolean not null default false,
    -- The message of cancelled jobs.
    reason text not null default 'cancelled by an operator',
    -- The jobs that it has acted on, and those that had changed since the count.
    changed bigint not null default 0,
    skipped bigint not null default 0,
    -- Whether a retry goes on past failures, and its jobs by gaia.wave_verdict. Jobs are written as SUBSYSTEM/KEY.
    continues boolean not null default false,
    passed bigint not null default 0,
    failures bigint not null default 0,
    failed_job text,
    waves integer not null default 0,
    -- The jobs that the retry waits for.
    wave text[] not null default '{}',
    -- False once it has ended and its rows in gaia.bulk_job are deleted.
    has_rows boolean not null default true,
    created_at timestamptz not null default now(),
    changed_at timestamptz not null default now()
);
create index bulk_action_open on gaia.bulk_action (state) where has_rows;
create index bulk_action_age on gaia.bulk_action (created_at);

-- A line of the plan of a retry: see retry.sql. The action is 'run', 'repeat', 'keep' or 'leave'. Without a step it is about the job.
create type gaia.retry_line as (job text, step text, action text, reason text, other text);

-- The jobs that a bulk action has counted and not yet acted on, in its order.
create table gaia.bulk_job (
    action text not null,
    place bigint[] not null,
    subsystem text not null,
    key text not null,
    -- When the job was created or last retried. With another time, it is no longer what was counted.
    since timestamptz not null,
    primary key (action, place, subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 10000);

-- Events that must not be lost. A transaction writes them with the change that they report. The leading dispatcher publishes them
-- to gaia.events, and deletes them when the broker has confirmed them. So each is published at least once.
create table gaia.outbox (
    id bigint generated always as identity primary key,
    at timestamptz not null default now(),
    -- The routing key.
    topic text not null check (octet_length(topic) <= 255),
    -- The type of the CloudEvent, without "gaia.".
    type text not null check (octet_length(type) <= 250),
    subject text not null,
    data jsonb not null check (jsonb_typeof(data) = 'object' and octet_length(data::text) <= 32768),
    -- Whether the event waits here until a queue is bound to its topic.
    is_mandatory boolean not null default true
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);

-- History: see counting.sql.

-- What has happened to the jobs of a type, a subsystem, or '*' for the whole fleet, in one minute, hour or day (UTC).
create table gaia.history (
    step_s integer not null,
    at timestamptz not null,
    scope text not null,
    succeeded bigint not null default 0,
    -- Attempts that failed and are retried.
    retried bigint not null default 0,
    discarded bigint not null default 0,
    cancelled bigint not null default 0,
    indeterminate bigint not null default 0,
    -- How many waits and attempts were timed, and their sums.
    waits bigint not null default 0,
    wait_s double precision not null default 0,
    runs bigint not null default 0,
    run_s double precision not null default 0,
    -- The buckets of `LatencyCounts` that are not empty, each as count * 256 + bucket.
    wait_buckets bigint[],
    run_buckets bigint[],
    primary key (step_s, at, scope)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);

-- What the leader has not added to gaia.history yet. Others only append, so nobody waits for a shared row.
create table gaia.history_entry (
    id bigint generated always as identity primary key,
    at timestamptz not null default clock_timestamp(),
    type text not null,
    succeeded bigint not null default 0,
    retried bigint not null default 0,
    discarded bigint not null default 0,
    cancelled bigint not null default 0,
    indeterminate bigint not null default 0,
    waits bigint not null default 0,
    wait_s double precision not null default 0,
    runs bigint not null default 0,
    run_s double precision not null default 0,
    wait_buckets bigint[],
    run_buckets bigint[]
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);

-- The last report of each process that counts jobs. So a report that is sent again is added once.
create table gaia.history_sender (
    id bigint primary key,
    report bigint not null,
    at timestamptz not null default now()
) with (fillfactor = 50);

-- When the first worker of each release registered for a subsystem.
create table gaia.release (
    subsystem text not null,
    name text not null,
    at timestamptz not null default now(),
    primary key (subsystem, name)
);

-- Workflows: see workflows.sql.

-- One row for each job that a job waits for. Rows stay until the waiting job is deleted. There are no foreign keys: the upstream
-- job may not exist yet, and a key would add triggers to gaia.job.
create table gaia.dependency (
    subsystem text not null,
    key text not null,
    upstream_subsystem text not null,
    upstream_key text not null,
    -- Whether the job waits until nothing runs any more, instead of for a success. With `on_failure`, it then needs a failure.
    always boolean not null,
    on_failure boolean not null default false check (always or not on_failure),
    -- The job has called the upstream job, and waits in a step. Such a row is 'closed', and only carries the progress of the child.
    is_call boolean not null default false,
    -- The upstream job has enqueued this one, in the attempt with this token. The job waits until that job has succeeded, or has begun a
    -- wait. So no part of a plan runs before the whole plan exists. The row is then deleted.
    plan_token bigint,
    -- What the leader saw last. 'blocked': the upstream job needs an operator. 'closed': the job itself was cancelled.
    state text not null default 'waiting' check (state in ('waiting', 'blocked', 'met', 'closed')),
    -- About the upstream job and all jobs before it. 'busy': one runs or can run. 'ignored': the same when last seen, but no job
    -- wants to know. 'stopped': none can run without an operator. 'done': all have succeeded. The first three sort in this order.
    progress text not null default 'busy' check (progress in ('busy', 'ignored', 'stopped', 'done')),
    since timestamptz not null default now(),
    -- Whether the leader has checked that this row is not part of a cycle.
    acyclic boolean not null default false,
    primary key (subsystem, key, upstream_subsystem, upstream_key)
) with (autovacuum_vacuum_scale_factor = 0.02);
-- An expression, so that only one index fits each query. While the table is empty, the planner finds them all equally good.
create index dependency_upstream on gaia.dependency ((upstream_subsystem || '/' || upstream_key));
create index dependency_open on gaia.dependency (subsystem, key, upstream_subsystem, upstream_key)
    where state in ('waiting', 'blocked') or progress = 'busy';
create index dependency_progress on gaia.dependency ((subsystem || '/' || key), progress) where progress <> 'done';
create index dependency_on_failure on gaia.dependency ((subsystem || '/' || key)) where on_failure;
create index dependency_blocked on gaia.dependency (subsystem, key) where state = 'blocked';

-- Jobs whose message a worker or a dispatcher has moved to gaia.dead. They are not in gaia.job, so without this note the jobs that wait
-- for them could not tell them from jobs that are still in a queue. A row in gaia.job with the same key counts instead of the note.
create table gaia.dead_letter (
    subsystem text not null,
    key text not null,
    at timestamptz not null default now(),
    -- When an operator deleted the message. That ends the dependencies that exist then. Later ones wait for a new job with the key.
    dropped_at timestamptz,
    primary key (subsystem, key)
);

-- Steps and signals: see steps.sql.

-- A step is found by its name, never by its position. So a deploy can add, remove and reorder steps.
create table gaia.step (
    subsystem text not null,
    key text not null,
    name text not null,
    -- The order in which the steps of the job were first written.
    number integer not null,
    kind text not null check (kind in ('step', 'sleep', 'signal', 'call')),
    -- 'started': it must not be repeated, and has begun. 'failed': its child has, or its body threw an error that the handler caught.
    -- 'timed-out': no signal came in time. 'cancelled': the job was cancelled in this wait. 'again': a retry lets it call its child again.
    -- 'erased': it had succeeded, and its output was erased with a person. 'too-large': the job had no room for the result of this wait.
    -- 'removed': its child had succeeded long before the call, and retention had removed the output.
    state text not null check (state in (
        'started', 'waiting', 'succeeded', 'failed', 'timed-out', 'cancelled', 'again', 'erased', 'too-large', 'removed')),
    -- If it has ended without success: how many steps the job had then. With more, the handler has caught the failure and gone on.
    steps_before integer,
    -- Its job was cancelled or has passed its deadline, and the leader passes that on to the child.
    is_stopping boolean not null default false,
    -- The last attempt that wrote it, and the last one that was told to wait for it.
    token bigint not null,
    awaited_by bigint,
    -- Whether that attempt has asked again, and was told that the wait is over.
    is_told boolean not null default false,
    -- For 'started': the highest number that the attempt has sent with the intent.
    use_number bigint not null default 1,
    -- JSON: the result, the payload of the signal, or the output or the error of the child.
    output text,
    signal text,
    child_subsystem text,
    child_key text,
    started_at timestamptz not null,
    until timestamptz,
    finished_at timestamptz,
    primary key (key, subsystem, name)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);
create index step_child on gaia.step (child_key) where child_key is not null;

-- What the attempts of a job have logged: see Queries/logs.sql.
create table gaia.job_log (
    subsystem text not null,
    key text not null,
    -- Counts the lines of all attempts, also those that were left out.
    number bigint not null,
    -- The claim that wrote it, and its number among the lines of that claim.
    token bigint not null,
    line bigint not null,
    at timestamptz not null,
    attempt integer not null,
    level text not null,
    text text not null,
    primary key (key, subsystem, number)
) with (autovacuum_vacuum_scale_factor = 0.02);

-- A signal stays after it was read, so that a repeat is recognised. Its job need not exist.
create table gaia.signal (
    subsystem text not null,
    key text not null,
    signal_key text not null,
    number bigint generated always as identity,
    name text not null,
    -- Null if it was erased, or removed by retention.
    payload text,
    -- The ledger did not have the job, and retention has not looked for it yet.
    is_early boolean not null default false,
    sent_at timestamptz not null default clock_timestamp(),
    -- The name of the step that has it.
    read_by text,
    primary key (key, subsystem, signal_key)
);
create index signal_early on gaia.signal (sent_at) where is_early;

-- Jobs that the leader must look at, because something has happened that they may wait for.
create table gaia.wake (
    id bigint generated always as identity primary key,
    subsystem text not null,
    key text not null,
    -- The dependency to judge. Null for the waits in its steps.
    upstream_subsystem text,
    upstream_key text
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);

-- The backlog: see backlog.sql. No index begins with the subsystem unless a statement needs that. Otherwise a plan that was made
-- for an empty table can read all rows of a subsystem to find one.

create sequence gaia.backlog_position;

-- Jobs that wait in the ledger and not in the broker. A row takes the place of a message: it stays until its job has ended and the
-- result is published.
create table gaia.backlog (
    subsystem text not null,
    key text not null,
    type text not null,
    -- Empty for a job without a subject. Those jobs have one share together.
    subject text not null,
    -- See gaia.backlog_priority.
    priority smallint not null,
    group_name text,
    -- 'new': it has its place in its group, and is not due yet. 'behind': it waits for an earlier job of its group.
    -- 'ready': a worker can take it. 'taken': a worker has it. 'away': it waits for `not_before`, or else for its scheduled row.
    -- 'limited': it waits for `limit_name`. 'blocked': it has failed, and holds up its group. 'replaced': a later job runs in its place.
    state text not null check (state in ('new', 'behind', 'ready', 'taken', 'away', 'limited', 'blocked', 'replaced')),
    -- The order of arrival.
    position bigint not null,
    -- The order in its lane. Debounced jobs that replace each other share the position and the time of the first.
    turn bigint not null,
    since timestamptz not null default now(),
    -- When it last became 'ready', or when its message was published.
    ready_at timestamptz not null default now(),
    -- It is debounced, and no worker has taken it yet.
    is_replaceable boolean not null default false,
    -- Set when the job that ran in its place has succeeded.
    replaced_by text,
    not_before timestamptz,
    -- The limit that its handler last found used up, and how many units it asked for.
    limit_name text,
    units double precision,
    -- Who has taken it, and with which request. `taken_at` identifies this delivery.
    worker bigint,
    epoch integer,
    request text,
    taken_at timestamptz,
    primary key (key, subsystem),
    constraint backlog_owner check (num_nonnulls(worker, epoch, request, taken_at) = case state when 'taken' then 4 else 0 end)
) with (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
create index backlog_ready on gaia.backlog (subsystem, subject, priority, type, turn) where state = 'ready';
create index backlog_worker on gaia.backlog (worker, request) where worker is not null;
create index backlog_taken on gaia.backlog (subsystem, subject, priority) where taken_at is not null;
-- The first job of each group. No bug elsewhere can make a group run two jobs at once.
create unique index backlog_first on gaia.backlog (group_name, subsystem)
    where group_name is not null and state not in ('new', 'behind', 'replaced');
create index backlog_behind on gaia.backlog (subsystem, group_name, position) where state in ('new', 'behind');
create index backlog_away on gaia.backlog (subsystem, not_before) where state = 'away';
create index backlog_limited on gaia.backlog (limit_name, subsystem, state, priority, subject, turn) where limit_name is not null;
create index backlog_blocked on gaia.backlog (subsystem, position) where state = 'blocked';
create index backlog_replaceable on gaia.backlog (group_name, subsystem) where is_replaceable;
create index backlog_replaced on gaia.backlog (turn) where state = 'replaced';
create index backlog_answered on gaia.backlog (subsystem) where replaced_by is not null;

-- A lane has the ready jobs of one subject, priority and type. Lanes that differ only in their type have the same pass.
create table gaia.lane (
    subsystem text not null,
    subject text not null,
    priority smallint not null,
    type text not null,
    -- No ready job has an earlier turn. Null if the lane is empty.
    head bigint,
    -- The seconds for which the subject has used slots, divided by its weight. Running jobs count up to `charged_at`.
    pass double precision not null,
    charged_at timestamptz not null,
    -- Set while a limit of the subject is used up. 'infinity': until one of its jobs ends.
    opens_at timestamptz,
    primary key (subject, subsystem, priority, type)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
create index lane_open on gaia.lane (subsystem, type, priority desc, pass, head) where head is not null and opens_at is null;
create index lane_closed on gaia.lane (subsystem, opens_at) where opens_at is not null;
create index lane_empty on gaia.lane (subsystem, charged_at) where head is null;

-- A subject with the weight 2 gets twice the slot time of one without a row.
create table gaia.subject_weight (
    subsystem text not null,
    subject text not null,
    weight double precision not null check (weight between 0.01 and 1000),
    primary key (subject, subsystem)
);

-- Counts the limits that were removed or opened. So gaia.sweep_backlog notices one that came and went between two of its rounds.
create sequence gaia.limit_removal;

-- One row for each limit that 'limited' jobs wait for.
create table gaia.limit_wait (
    subsystem text not null,
    name text not null,
    -- When to look at it again.
    opens_at timestamptz not null,
    -- The jobs that were made ready use the limit's rate until then.
    paid_until timestamptz not null,
    -- Subjects take turns. This one was last.
    last_subject text not null default '',
    primary key (name, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index limit_wait_due on gaia.limit_wait (subsystem, opens_at);

-- One row for each subsystem that has used the backlog.
create table gaia.backlog_clock (
    subsystem text primary key,
    -- No subject that asks for a slot has a lower pass. So nobody saves up time while they have no jobs.
    pass double precision not null default 0,
    picked_at timestamptz,
    -- The highest token of a job that has left its group. Later claims in groups get higher ones.
    token bigint not null default 0,
    -- For gaia.sweep_backlog: the limits that it saw last, and how far it has checked the blocked jobs.
    limits_hash text,
    swept_position bigint not null default 0,
    -- For gaia.break_group_cycles: the last group that it has checked, and when it goes on.
    checked_group text not null default '',
    check_at timestamptz not null default '-infinity'
) with (fillfactor = 50);
