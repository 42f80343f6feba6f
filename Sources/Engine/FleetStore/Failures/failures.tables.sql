-- The jobs and messages that an operator must look at, grouped by their cause.
--
-- For example, 500 jobs are discarded because one host answers 401. Each gets a row in gaia.discarded_job, and all have the same cause. So
-- `gaia dead list` shows them as one line.

-- Discarded jobs with their last error, so that operators find them without a scan of all jobs.
create table gaia.discarded_job (
    subsystem text not null,
    key text not null,
    type text not null,
    -- The names of its subgroup and its cause. Until the leader has run gaia.assign_subgroups, both are the name of the cause.
    fingerprint text not null,
    cause text not null generated always as (left(fingerprint, 12)) stored,
    kind text not null,
    code text not null,
    -- The host that the job has called, or empty.
    host text not null,
    message text not null,
    attempt integer not null,
    worker text not null,
    at timestamptz not null default now(),
    -- When the job was created. Searches sort by it.
    created_at timestamptz not null default now(),
    primary key (subsystem, key)
);
create index discarded_job_created on gaia.discarded_job (created_at, hashtextextended(key, hashtext(subsystem)));
create index discarded_job_cause on gaia.discarded_job (cause, at);
create index discarded_job_subgroup on gaia.discarded_job (fingerprint, at);
create index discarded_job_unassigned on gaia.discarded_job (at) where fingerprint = cause;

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

-- Changes that the leader has not yet added to gaia.cause_count. If jobs updated the counts themselves, they would wait for each other.
create table gaia.cause_change (
    id bigint generated always as identity primary key,
    type text not null,
    fingerprint text not null,
    minute timestamptz not null,
    jobs integer not null
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- The indeterminate jobs, so that alarms find them without a scan of all jobs.
create table gaia.indeterminate_job (subsystem text not null, key text not null, primary key (subsystem, key));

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
