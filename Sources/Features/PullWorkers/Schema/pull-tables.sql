-- Pull workers: workers that claim jobs over HTTP. Their jobs wait in gaia.backlog, and follow the same rules as all others.

-- The defaults for the jobs of a pull subsystem. They apply while gaia.subsystem.is_remote is set.
create table gaia.pull_subsystem (
    name text primary key references gaia.subsystem on delete cascade,
    attempts_max integer not null check (attempts_max between 1 and 1000),
    -- How long a claim lasts without progress.
    claim_limit_ms bigint not null check (claim_limit_ms > 0),
    repeatable boolean not null,
    -- A plugin brings this subsystem, with its job type and its chooser.
    is_built_in boolean not null default false,
    -- The names of the plugin's functions in the schema gaia: see pull-plugins.sql. Each can be null.
    on_claim text,
    on_report text,
    describer text,
    waiting_lister text
);

-- What a pull worker has in addition to its row in gaia.worker. With a foreign key, a failure in this table would stop the engine's
-- retention. So `SQL.pullTidy` deletes the rows of workers that no longer exist.
create table gaia.pull_worker (
    worker bigint primary key,
    -- The SHA-256 of the principal that has registered it. Only that principal can act as the worker.
    principal text not null,
    -- Its last registration, a `PullProfile`, without the types.
    profile jsonb not null,
    -- The names of the types that it runs. Null for all.
    types text[],
    -- An operator has drained it. This still holds if it loses its lease and comes back.
    drained boolean not null default false,
    -- Counts its claim requests. Only the last one can get jobs: the client of an earlier one may be gone.
    poll bigint not null default 0,
    -- For each claim request whose jobs were sent more than once: how many more responses may have reached the worker.
    resent jsonb not null default '{}',
    busy_until timestamptz
) with (fillfactor = 50);
create index pull_worker_principal on gaia.pull_worker (principal);
create unique index worker_pull_name on gaia.worker (name) where mode = 'remote' and state <> 'gone';

-- The outcomes of claims that did not succeed. If a worker reports an outcome again, it gets the same answer, even if the job has run
-- again since. After a success, the job's own row gives the answer.
create table gaia.pull_receipt (
    worker bigint not null,
    epoch integer not null,
    subsystem text not null,
    key text not null,
    token bigint not null,
    verb text not null,
    state text not null,
    at timestamptz not null default now(),
    primary key (key, subsystem, token, worker, epoch)
);
create index pull_receipt_age on gaia.pull_receipt (at);

-- The locks and permits that claims hold, and the locks that they wait for: see pull-holds.sql.
create table gaia.pull_hold (
    -- For a lock, the number of its request.
    id bigserial primary key,
    worker bigint not null,
    epoch integer not null,
    subsystem text not null,
    key text not null,
    token bigint not null,
    is_permit boolean not null,
    name text not null,
    -- The highest number that the claim has sent with its request. A release with a lower one is a late copy.
    use_number bigint not null,
    -- It was released while a guarded write still used the lock.
    is_returned boolean not null default false,
    unique (worker, epoch, name, is_permit, subsystem, key, token)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index pull_hold_name on gaia.pull_hold (name);
