-- Pull workers: workers that claim jobs over HTTP. Sessions are pull workers of the subsystem 'session'. The tables
-- gaia.preference and gaia.task are here, because a claim reads them to choose a job.
--
--   broker ─▶ gaia.offer ─claim─▶ gaia.pull_claim ─complete─▶ gaia.scheduled_job ('answer') ─▶ the leader publishes the result
--
-- gaia.job still decides who owns a job. Rows of gaia.offer and gaia.pull_claim change only while the job's row is locked.

-- The subsystems that pull workers serve, with the defaults for their jobs.
create table gaia.pull_subsystem (
    name text primary key,
    attempts_max integer not null check (attempts_max between 1 and 1000),
    -- How long a claim lasts without progress.
    claim_limit_ms bigint not null check (claim_limit_ms > 0),
    repeatable boolean not null
) inherits (gaia.remote_subsystem);

-- What a pull worker has in addition to its row in gaia.worker.
create table gaia.pull_worker (
    worker bigint primary key references gaia.worker on delete cascade,
    -- The SHA-256 of the principal that has registered it. Only that one can act as the worker.
    principal text not null,
    kind text not null,
    capabilities text[] not null,
    -- An operator has drained it. This still holds if it loses its lease and comes back.
    drained boolean not null default false,
    -- Counts its claim requests. Only the last one can get jobs: the client of an earlier one may be gone.
    poll bigint not null default 0,
    busy_until timestamptz,
    -- It waits for a person while it has a question without an answer.
    question text,
    answer text
) with (fillfactor = 50);
create index pull_worker_principal on gaia.pull_worker (principal, worker);
create unique index worker_pull_name on gaia.worker (name) where mode = 'remote' and state <> 'gone';

-- The lessons that a session prefers: its own, which has no hours, and others at certain hours of the day.
create table gaia.preference (
    worker bigint not null references gaia.worker on delete cascade,
    lesson text not null,
    starts time,
    ends time,
    zone text
);
create index preference_lesson on gaia.preference (lesson);
create index preference_worker on gaia.preference (worker);

-- What decides who gets a job of the subsystem 'session'. The row is deleted with its job.
create table gaia.task (
    key text primary key,
    lesson text,
    title text not null,
    priority integer not null,
    capabilities text[] not null,
    paths text[] not null,
    -- The paths and all directories above them. Two tasks overlap if a path of one is a prefix of the other.
    prefixes text[] not null,
    -- The last notes of the sessions that worked on it.
    notes jsonb not null default '[]'
) with (fillfactor = 70);
create index task_lesson on gaia.task (lesson);

-- Queued jobs that wait for a pull worker.
create table gaia.offer (
    subsystem text not null,
    key text not null,
    -- Offers that agree in the next six columns are in one bucket. A worker that can take one of them can take all, unless their
    -- paths are in use. So a claim compares buckets and not offers. A bucket's name is SUBSYSTEM/HASH.
    bucket text collate "C" not null,
    type text not null,
    priority integer not null,
    lesson text,
    capabilities text[] not null,
    -- Two workers died with this job, so it goes to a worker that has no other.
    alone boolean not null,
    -- The session that could not finish this task. Others get it first.
    last_worker bigint,
    paths text[] not null,
    prefixes text[] not null,
    -- When the job was first due, and when it was last offered.
    since timestamptz not null,
    offered_at timestamptz not null default now(),
    primary key (subsystem, key)
) inherits (gaia.backlog) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index offer_bucket on gaia.offer (bucket, since);

-- Jobs that pull workers run. They have no unacknowledged message, so the leader finds them here when their worker dies.
create table gaia.pull_claim (
    subsystem text not null,
    key text not null,
    worker bigint not null,
    epoch integer not null,
    token bigint not null,
    -- The client's id of the claim request. A repeat of the request gets the same jobs.
    request text not null,
    -- How many responses with this job may have reached the worker.
    responses integer not null default 1,
    alone boolean not null,
    paths text[] not null,
    prefixes text[] not null,
    -- The leader ends the attempt when `extensions` has not changed for `limit_ms`, or `deadline_ms` after the claim.
    extensions bigint not null default 0,
    limit_ms bigint not null,
    deadline_ms bigint,
    primary key (subsystem, key)
) inherits (gaia.remote_claim) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index pull_claim_worker on gaia.pull_claim (worker);
create index pull_claim_paths on gaia.pull_claim using gin (paths, prefixes) with (fastupdate = off);

-- How claims ended. A repeat of the request gets the same answer, even if the job has run again since.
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
) inherits (gaia.remote_receipt);
create index pull_receipt_age on gaia.pull_receipt (at);
