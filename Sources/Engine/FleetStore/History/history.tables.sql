-- History: counts of jobs by outcome, and how long they took. The rows stay after the jobs are deleted.
--
-- For example, a chart of the last hour reads 60 rows of gaia.history, one for each minute.

-- Counts the outcomes of jobs in one minute, hour or day (UTC). `scope` is a type, a subsystem, or '*' for the whole fleet.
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
    -- How many waiting times and run times were measured, and the sum of each in seconds.
    waits bigint not null default 0,
    wait_s double precision not null default 0,
    runs bigint not null default 0,
    run_s double precision not null default 0,
    -- Histograms of the waiting and run times (see `LatencyCounts`). Each non-empty bucket is stored as count * 256 + bucket.
    wait_buckets bigint[],
    run_buckets bigint[],
    primary key (step_s, at, scope)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);

-- Counts that the leader has not added to gaia.history yet. Processes only append rows here, so they never wait for each other.
create table gaia.history_entry (
    id bigserial primary key,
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

-- The number of the last report of each process that counts jobs. With it, a report that is sent twice is added only once.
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
