-- Limits that the whole fleet shares: rates and concurrency, by name.
--
-- For example, this lets all workers together use 5 units of the name 'printer' a second:
--   select gaia.limit_set('printer', 5);

-- The limits that are set. A name that ends in .* is a pattern: it applies to each matching name separately. An exact name takes
-- precedence over patterns, and a longer pattern over a shorter one.
create table gaia.limit_rule (
    name text primary key,
    -- `rate` is in units per second. `burst` is how many unused units can be saved up.
    rate double precision,
    burst double precision,
    -- How many jobs can hold a permit at the same time.
    concurrency integer,
    -- Whether a handler has ever asked for this rule's rate, and for its concurrency. We use this to warn about rules without effect.
    is_rate_used boolean not null default false,
    is_concurrency_used boolean not null default false,
    constraint limit_rule_some check (num_nonnulls(rate, concurrency) > 0 and (rate is null) = (burst is null)),
    -- We divide by the rate. So a single rule with a rate of 0 could make a worker's whole request fail, also for its other limits.
    constraint limit_rule_range check (
        coalesce(rate >= 1e-6 and rate <= 1e12 and burst > 0 and burst <= 1e15, true) and coalesce(concurrency > 0, true))
);

-- The limit names and patterns that the built-in handlers use, and whether they use a rate, a concurrency or both. `gaia migrate` fills
-- this table. If you set a rate or a concurrency that the handlers never use, gaia.limit_set refuses it and shows `advice`.
create table gaia.known_limit (
    name text primary key,
    has_rate boolean not null,
    has_concurrency boolean not null,
    advice text check (advice is not null or has_rate and has_concurrency)
);

-- Limit names, or patterns of them, that gaia.limit_close has closed for a while. Jobs that need such a limit must wait.
create table gaia.limit_closed (
    name text primary key,
    until timestamptz not null,
    reason text not null
);

-- The token bucket of each name whose rate was used recently. A missing row means a full bucket. The table is unlogged, so that requests
-- need not wait for the disk. After a crash of the server all buckets are full, which only allows one extra burst each.
create unlogged table gaia.limit_bucket (
    name text primary key,
    rule text not null,
    -- The bucket's level at the time `at`, in seconds. 2 means that the units of the next 2 s are already granted. -2 means that the units
    -- of 2 s are saved up.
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
    -- The number of the worker's last report. We ignore a report that arrives with a lower or equal number.
    turn bigint not null,
    -- `held` is how many permits the worker uses or may use, and `wanted` how many it asked for. `told_at` is the time of its last report.
    held integer not null,
    wanted integer not null,
    told_at timestamptz not null,
    -- Since when the worker has waited for its fair share of the permits. Null if it has that share, or all that it wants.
    short_since timestamptz,
    primary key (name, worker)
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index limit_permit_worker on gaia.limit_permit (worker);

-- Rises whenever a limit is removed or reopened. This lets gaia.sweep_backlog notice a limit that was added and removed between two sweeps.
create sequence gaia.limit_removal;
