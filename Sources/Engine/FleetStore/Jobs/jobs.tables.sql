-- Jobs: one row for each idempotency key. This is the record of what has happened to each job. The broker only holds the messages that
-- are still to be delivered.
--
-- For example, a worker receives the message of api/order-17. Its claim inserts the row as 'running', with the token 1. When the handler
-- returns, the completion makes it 'succeeded'. A repeat of the message finds that row, and only gets the stored result.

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
    -- These options need the backlog: see backlog.functions.sql.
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
    -- What a waiting job waits for, unless that is only a time: see states.functions.sql.
    waits_for text,
    -- When a waiting job is due. 'infinity' if only `waits_for` can end its wait.
    not_before timestamptz,
    -- When a delayed job was first due.
    due_at timestamptz,
    -- When the job is discarded unless it runs: its expiry until the first claim, and then its deadline. The leader clears it when that
    -- time has passed.
    expires_at timestamptz,
    -- How long the job can take in all, and when that time ends. It starts with the first claim, so a delay, a pause or an upstream
    -- job does not use it up. To start it again, clear deadline_at.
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
    -- The database may have lost steps of an attempt: see gaia.job_changed.
    steps_doubted boolean not null default false,
    -- Whether a step of another job has called it, and whether such a call has created it. Then it belongs to its callers.
    is_called boolean not null default false,
    is_child boolean not null default false,

    -- Hashes of the people that the payload declares: see erasing.functions.sql.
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
    -- Which time of its type applies next: see retention.functions.sql. A job that can run again keeps its details.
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
        and (not details_removed or state in ('succeeded', 'cancelled'))
        and case when waits_for is null then not_before < 'infinity'
            else waits_for in ('jobs', 'step', 'resume') and state in ('scheduled', 'retrying') end),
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
-- The order of a search: see search.functions.sql. The condition always holds. It keeps other statements from using this index.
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

-- Jobs that the leading dispatcher publishes when they are due. Rows are small and short-lived.
create table gaia.scheduled_job (
    subsystem text not null,
    key text not null,
    -- 'infinity' if the job waits for something other than a time.
    due_at timestamptz not null,
    -- 'scheduled': a delayed job, or one from SQL. 'retry': the next attempt. 'recheck': stands in for a delivery that was parked
    -- because the job was running. 'answer': the job has ended, and the leader publishes its result. 'held': the type is
    -- paused.
    reason text not null check (reason in ('scheduled', 'retry', 'recheck', 'answer', 'held')),
    -- Only for 'recheck': the epoch that runs the job. When that epoch ends, the row is due at once.
    worker bigint,
    epoch integer,
    -- Only for 'held': the job's type. With it, the leader finds the jobs of a resumed type without reading those that stay paused.
    type text,
    primary key (subsystem, key),
    constraint scheduled_job_owner check ((worker is null) = (epoch is null)),
    constraint scheduled_job_time check (due_at > '-infinity')
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index scheduled_job_due on gaia.scheduled_job (due_at);
create index scheduled_job_worker on gaia.scheduled_job (worker) where worker is not null;
create index scheduled_job_answer on gaia.scheduled_job (due_at) where reason = 'answer';
create index scheduled_job_held on gaia.scheduled_job (type) where reason = 'held';

-- Further queues that get the result of a job: those of repeats that arrived while it ran.
create table gaia.waiter (
    subsystem text not null,
    key text not null,
    reply_to text not null,
    correlation_id text not null,
    created_at timestamptz not null default now(),
    primary key (subsystem, key, reply_to, correlation_id)
);
