-- Limits that the whole fleet shares: rates and concurrency, by name.
--
-- For example, this lets all workers together use 5 units of the name 'printer' a second:
--   select gaia.limit_set('printer', 5);

-- The limits that are set. A name that ends in .* is a pattern: it applies to each matching name separately. An exact name takes
-- precedence over patterns, and a longer pattern over a shorter one.
create table gaia.limit_rule (
    name text primary key,
    -- Units per second, and how many units can be saved up.
    rate double precision,
    burst double precision,
    -- How many jobs can hold a permit at the same time.
    concurrency integer,
    -- Whether a handler has ever asked for units of this rule, and for a permit.
    is_rate_used boolean not null default false,
    is_concurrency_used boolean not null default false,
    constraint limit_rule_some check (num_nonnulls(rate, concurrency) > 0 and (rate is null) = (burst is null)),
    -- A single rule with a rate of 0 would make every request for any limit fail.
    constraint limit_rule_range check (
        coalesce(rate >= 1e-6 and rate <= 1e12 and burst > 0 and burst <= 1e15, true) and coalesce(concurrency > 0, true))
);

-- The names and patterns that the program's own handlers ask for, and whether they ask for units of a rate, for permits, or for both.
-- `gaia migrate` fills this table. gaia.limit_set refuses a part that they never ask for, and gives the advice.
create table gaia.known_limit (
    name text primary key,
    has_rate boolean not null,
    has_concurrency boolean not null,
    advice text check (advice is not null or has_rate and has_concurrency)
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
    -- The units of this many seconds after `at` are already granted. Below 0: at `at`, the bucket had this many seconds' worth of units.
    ahead double precision not null,
    at timestamptz not null,
    -- The units that were granted, weighted so that older ones count less. A tenth of this is the recent use per second.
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
