-- Schedules: a job for each tick of a cron expression.
--
-- For example, the schedule 'report' ticks at 06:00, and the leader creates the job cron/report/2027-01-01T06:00Z. The key names the tick,
-- so the job is created once, however many dispatchers there are.

-- One row for each schedule: when it ticks, the job that a tick creates, and how far the leader has got.
create table gaia.cron (
    name text primary key,
    expression text not null,
    -- The name of a time zone, as listed in pg_timezone_names.
    zone text not null,
    type text not null,
    payload text not null,
    -- It is not among the options, because an erasure looks for it.
    subject text,
    -- Who has set the schedule. Its jobs run with that sender's grants: see senders.functions.sql.
    sender text not null default 'sql',
    -- Which missed ticks still create a job after a time without a dispatcher: none ('skip'), the last one, or all.
    catch_up text not null default 'last' check (catch_up in ('skip', 'last', 'all')),
    -- What a tick does while an earlier job of the schedule has not ended.
    overlap text not null default 'allow' check (overlap in ('allow', 'skip', 'wait')),

    paused boolean not null default false,
    -- The period of the latest pause. Skipping a tick from this period raises no alarm.
    last_pause tstzrange,
    -- Why the leader has paused the schedule. Null if an operator did.
    fault text,
    -- The oldest tick that has neither created a job nor been skipped.
    next_at timestamptz not null,
    -- When the schedule last created a job: the time of that tick, or of an operator's manual run.
    last_at timestamptz,
    -- The unfinished earlier job that holds up the next tick, as SUBSYSTEM/KEY.
    waits_for text,
    -- When the leader last handled a tick, or the schedule was resumed. A due tick is late only from `next_at` or this, whichever is later.
    checked_at timestamptz,
    -- The leader does not look at the schedule again before this time, unless the job in `waits_for` ends.
    retry_at timestamptz,
    -- Counts all ticks that were ever skipped. gaia.cron_skip keeps only the latest ones.
    skipped bigint not null default 0,
    -- The workers that have declared it at their start. Null if none ever has. Each declaration removes the ids of deleted workers.
    declared_by bigint[],
    -- The other options of its jobs: see inserting.functions.sql. With `expires_in_ms`, each job expires that long after its tick.
    options jsonb not null default '{}',
    -- An infinite time in one schedule would make the query for due schedules fail.
    constraint cron_time check (isfinite(next_at))
);
create index cron_due on gaia.cron (next_at) where not paused;

-- The jobs that a schedule has created, so that a tick can check for unfinished runs. We keep the rows of failed runs, since an operator
-- can retry them. There is no foreign key: a schedule that is removed and added again must still see its running job.
create table gaia.cron_job (
    name text not null,
    subsystem text not null,
    key text not null,
    primary key (name, subsystem, key)
);

-- The outcomes of each schedule's latest runs. gaia.judge_cron_runs updates the rows, and they stay after the jobs are deleted.
create table gaia.cron_result (
    run text primary key,
    name text not null references gaia.cron on delete cascade,
    at timestamptz not null default clock_timestamp(),
    state text not null default 'running' check (state in ('running', 'succeeded', 'failed', 'cancelled', 'unknown')),
    -- The job that made the run fail or count as cancelled, and its error code.
    subsystem text,
    key text,
    code text,
    -- True if an operator has dropped all failed jobs of the run, or resolved them as discarded.
    is_given_up boolean not null default false,
    -- When the leader last checked the run's jobs, and when it checks them next. `check_at` is null once the jobs are deleted.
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
    -- The job that caused the skip, as SUBSYSTEM/KEY: an unfinished earlier job, or one that already had the tick's key.
    job text,
    at timestamptz not null default now(),
    primary key (name, tick)
);
create index cron_skip_age on gaia.cron_skip (at);

-- Reports what the leader did with one or more ticks. `outcome` is 'created', 'waiting', 'locked', or the reason why it skipped them.
create type gaia.cron_outcome as (outcome text, ticks bigint, first_tick timestamptz, last_tick timestamptz, job text);
