-- Jobs: one row for each idempotency key. This is the record of what has happened to each job. The broker only holds the messages that
-- are still to be delivered.
--
-- For example, a worker receives the message of api/order-17. Its claim inserts the row as 'running', with the token 1. When the handler
-- returns, the completion makes it 'succeeded'. A repeat of the message finds that row, and only gets the stored result.

-- PostgreSQL parses the check constraints of a table again for every statement, but it caches those of a domain. So gaia.job has only
-- domains. The tests add a constraint for the columns that each state needs: see `LedgerAssertions`.
create domain gaia.job_state as text check (
    value in ('scheduled', 'queued', 'running', 'retrying', 'succeeded', 'discarded', 'cancelled', 'indeterminate'));
create domain gaia.wait_reason as text check (value in ('jobs', 'step'));
-- A text that fits into a property of an AMQP message.
create domain gaia.short_string as text check (octet_length(value) <= 255);

-- State and claim change with every attempt, so no index contains them. The fill factor leaves free space, so that an update
-- stays on its page. Jobs that must be found by time are in gaia.scheduled_job.
create table gaia.job (
    subsystem text not null,
    key text not null,
    type text not null,
    state gaia.job_state not null,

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
    reply_to gaia.short_string,
    correlation_id gaia.short_string,
    subject gaia.short_string,
    traceparent gaia.short_string,
    producer gaia.short_string,
    -- The name of its run. Jobs that it enqueues or calls inherit it.
    run text,
    -- A clean-up job waits only for other jobs to end or fail, or was created by a clean-up job. It runs even if its run is cancelled.
    is_cleanup boolean not null default false,

    created_at timestamptz not null default now(),
    -- What a waiting job waits for, unless that is only a time: see states.functions.sql.
    waits_for gaia.wait_reason,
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
    -- The job's age counts from here: from its first claim, and again from each step that ends. Null until the next claim after a wait.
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

    -- A summary of the job's rows in gaia.step: the highest number, how many are 'started', and the size of their outputs.
    steps integer not null default 0,
    steps_started integer not null default 0,
    step_bytes bigint not null default 0,
    -- The steps to which a retry has given a new idempotency key, such as {"label": 518302941}. The name '' stands for the job itself.
    revisions jsonb,
    -- The token of the last attempt that has ended to wait in a step.
    waited_token bigint,
    -- The job was cancelled while it waited in a step, and runs once more to undo its steps.
    is_undoing boolean not null default false,
    -- The database may have lost steps of an attempt: see gaia.job_changed.
    steps_doubted boolean not null default false,
    -- Whether a step of another job has called it, and whether such a call has created it. A child belongs to its callers.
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
    -- The job's own retention time is over, but it stays until that is true for all jobs of its run.
    outlived boolean not null default false,
    -- Which retention time of its type applies next: see retention.functions.sql. A job that can run again keeps its details.
    kept_as text collate "C" generated always as (case
        when state = 'discarded' then 'discarded'
        when details_removed or state = 'cancelled' and run is not null then 'succeeded'
        else 'details' end) stored,
    -- The retention time of `kept_as` counts from here. Until retention first looks at the job, a completion does not change this column.
    kept_from timestamptz generated always as (case
        when reviews is null then least(created_at, finished_at)
        when state in ('succeeded', 'discarded', 'cancelled') then greatest(finished_at, postponed_to) end) stored,

    primary key (subsystem, key)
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
-- For listing recent runs. The condition differs from that of job_run, so that a statement about one run cannot use this index.
create index job_run_recent on gaia.job (created_at, run) where run <> '';
create index job_expiring on gaia.job (expires_at) where expires_at is not null;
create index job_people on gaia.job using gin (people) where people is not null;

-- Jobs that the leading dispatcher publishes when they are due. Rows are small and short-lived.
create table gaia.scheduled_job (
    subsystem text not null,
    key text not null,
    -- 'infinity' if the job waits for something other than a time.
    due_at timestamptz not null,
    -- 'scheduled': a delayed job, or one from SQL. 'retry': the next attempt. 'recheck': the job runs, and this row stands in for its
    -- message, which was acknowledged. That happens to a repeat, and to the message of a long job. 'answer': the job has ended, and the
    -- leader publishes its result.
    reason text not null check (reason in ('scheduled', 'retry', 'recheck', 'answer')),
    -- Only for 'recheck': the epoch that runs the job. When that epoch ends, the row is due at once.
    worker bigint,
    epoch integer,
    primary key (key, subsystem),
    constraint scheduled_job_owner check ((worker is null) = (epoch is null)),
    constraint scheduled_job_time check (due_at > '-infinity')
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index scheduled_job_due on gaia.scheduled_job (due_at);
create index scheduled_job_worker on gaia.scheduled_job (worker, epoch, due_at) where worker is not null;
create index scheduled_job_answer on gaia.scheduled_job (due_at) where reason = 'answer';

-- Further queues that get the result of a job: those of repeats that arrived while it ran.
create table gaia.waiter (
    subsystem text not null,
    key text not null,
    reply_to text not null,
    correlation_id text not null,
    created_at timestamptz not null default now(),
    primary key (key, subsystem, reply_to, correlation_id)
);
