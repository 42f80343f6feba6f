-- What the leader must still do for a job: publish it, send its result, or look at it again.
--
-- For example, an attempt fails, and its completion adds a row to gaia.scheduled_job. When that row is due, the leader publishes the job.

-- Jobs that the leading dispatcher publishes when they are due. Rows are small and short-lived.
create table gaia.scheduled_job (
    subsystem text not null,
    key text not null,
    -- 'infinity' if the job waits for something other than a time.
    due_at timestamptz not null,
    -- Why the row exists. 'scheduled': the job is delayed, or was enqueued from SQL. 'retry': it waits for its next attempt. 'recheck': it
    -- runs, but its message (or a repeat) is already acknowledged, so this row lets us deliver it again if its worker dies. 'answer': it
    -- has ended, and the leader must publish its result.
    reason text not null check (reason in ('scheduled', 'retry', 'recheck', 'answer')),
    -- Set only in a 'recheck' row: the worker and epoch that run the job. When that epoch ends, the row becomes due at once.
    worker bigint,
    epoch integer,
    primary key (key, subsystem),
    constraint scheduled_job_owner check ((worker is null) = (epoch is null)),
    constraint scheduled_job_time check (due_at > '-infinity')
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index scheduled_job_due on gaia.scheduled_job (due_at);
create index scheduled_job_worker on gaia.scheduled_job (worker, epoch, due_at) where worker is not null;
create index scheduled_job_answer on gaia.scheduled_job (due_at) where reason = 'answer';

-- Extra reply queues that get a job's result. For example, a repeat that arrives while the job runs adds its reply queue here.
create table gaia.waiter (
    subsystem text not null,
    key text not null,
    reply_to text not null,
    correlation_id text not null,
    created_at timestamptz not null default now(),
    primary key (key, subsystem, reply_to, correlation_id)
);

-- Results and replies that the broker has refused, for example because a subscriber's queue is full. The job's row has their content.
-- The leader repeats them, so that no worker has to keep their messages: see unpublished.queries.sql.
create table gaia.unpublished (
    subsystem text not null,
    key text not null,
    -- The reply queue, or '' for the result in gaia.results.
    reply_to text not null,
    correlation_id text not null,
    refused_at timestamptz not null default now(),
    -- How many of the leader's rounds have failed for it since its destination last took a result.
    tries integer not null default 0,
    -- When the leader tries again.
    due_at timestamptz default now() + interval '5 seconds',
    -- True after the leader's last try. Then an operator decides.
    is_given_up boolean not null default false,
    primary key (key, subsystem, reply_to, correlation_id),
    constraint unpublished_time check (is_given_up = (due_at is null))
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index unpublished_due on gaia.unpublished (due_at);

-- The leader's to-do list. A row says that something happened that this job may be waiting for, such as a signal.
create table gaia.wake (
    id bigserial primary key,
    subsystem text not null,
    key text not null,
    -- The upstream job whose dependency the leader must check. If null, the leader checks the job's own waits: see gaia.wake_job.
    upstream_subsystem text,
    upstream_key text,
    -- True if the leader could not follow a row, and has put it back. A notification would make it try again without a pause.
    is_quiet boolean not null default false
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
