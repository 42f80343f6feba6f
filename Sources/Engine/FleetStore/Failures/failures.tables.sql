-- The jobs and messages that an operator must look at, grouped by their cause.
--
-- For example, 500 jobs are discarded because one host answers 401. Each gets a row in gaia.discarded_job, and all have the same cause. So
-- `gaia dead list` shows them as one line.

-- The discarded jobs that are not dropped, with their last error, so that operators find them without a scan of all jobs.
create table gaia.discarded_job (
    subsystem text not null,
    key text not null,
    type text not null,
    -- `cause` is a hash of the job's type, error code and host. `fingerprint` starts out equal to `cause`. The leader later appends a hash
    -- of the error message's pattern, and `fingerprint` then names the job's subgroup.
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

-- Counts the discarded jobs of each cause and each subgroup, in total and by minute. Only the leader writes this table.
create table gaia.cause_count (
    -- `name` is a cause or a subgroup. `parent` is the cause's job type, or the subgroup's cause. Each cause's total is stored a second
    -- time with the parent '', so that we can rank the causes of all types together.
    parent text not null,
    name text not null,
    -- When the jobs were discarded, rounded down to the minute. 'infinity' marks the total.
    minute timestamptz not null,
    jobs bigint not null,
    primary key (parent, name, minute)
);
create index cause_count_largest on gaia.cause_count (parent, jobs desc, name) where minute = 'infinity';
create index cause_count_empty on gaia.cause_count (jobs) where jobs = 0;
create index cause_count_recent on gaia.cause_count (minute) where length(name) = 12 and minute < 'infinity';

-- Changes that the leader has not yet added to gaia.cause_count. If jobs updated the counts themselves, they would wait for each other.
create table gaia.cause_change (
    id bigserial primary key,
    type text not null,
    fingerprint text not null,
    minute timestamptz not null,
    jobs integer not null
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- The indeterminate jobs, so that alarms find them without a scan of all jobs.
create table gaia.indeterminate_job (
    subsystem text not null,
    key text not null,
    -- 'undo': it has stopped while it wound down. 'deploy': its handler has skipped a guarded step. Each cause has its own alarm.
    cause text not null check (cause in ('interrupted', 'undo', 'deploy')),
    primary key (subsystem, key)
);
create index indeterminate_job_cause on gaia.indeterminate_job (cause, subsystem, key);

-- The jobs that have succeeded without an output in the last hour, for an alarm: see gaia.output_error. Retention deletes older rows.
create table gaia.missing_output (
    subsystem text not null,
    key text not null,
    type text not null,
    at timestamptz not null default now(),
    primary key (subsystem, key)
);
create index missing_output_age on gaia.missing_output (at);

-- Records jobs whose messages were moved to the dead letter queue gaia.dead. Such a job is not in gaia.job, so without this row the jobs
-- that depend on it would wait as if it were still queued. If gaia.job does have a job with the key, we ignore the row here.
create table gaia.dead_letter (
    subsystem text not null,
    key text not null,
    at timestamptz not null default now(),
    -- When an operator deleted the message. Jobs that depend on this job by then stop waiting. Later ones wait for a new job with this key.
    dropped_at timestamptz,
    -- What the message says about its job, so that the job counts in its run, and a filter finds it. Null if it is unknown or erased.
    type text,
    run text,
    subject text,
    -- Why the message was dead-lettered, such as 'invalid-payload'.
    reason text,
    primary key (subsystem, key)
);
create index dead_letter_run on gaia.dead_letter (run, at) where run is not null;
