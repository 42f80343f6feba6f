-- Requests to cancel jobs and runs, and pauses. Each claim reads them.
--
-- For example, this stops a job in any state, when the caller's transaction commits:
--   select gaia.cancel('api', 'order-17', 'the customer left');

-- Requests to cancel a job. Each claim reads this table, so a request that comes before its job cancels the job on arrival.
create table gaia.cancellation (
    subsystem text not null,
    key text not null,
    requested_at timestamptz not null default now(),
    reason text not null,
    -- True if a person or a service asked to cancel this very job. Then only a retry of this specific job runs it again. False if the
    -- job is cancelled only because its run or its caller was.
    is_decision boolean not null default true,
    -- True if the request took effect at once. False if the job was running or not stored yet: the leader then checks on it later.
    ended_job boolean not null default false,
    -- The bulk action that has made this request. It can be taken back, unless somebody else has cancelled the job too (`has_others`).
    bulk_action text,
    has_others boolean not null default false,
    primary key (subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index cancellation_recent on gaia.cancellation (requested_at);
create index cancellation_open on gaia.cancellation (requested_at) where not ended_job;
create index cancellation_bulk on gaia.cancellation (bulk_action, (subsystem || '/' || key)) where bulk_action is not null;

-- Requests to cancel a run: see runs.functions.sql.
create table gaia.run_cancellation (
    -- The SHA-256 of the run's name. We look requests up by this hash, so they still apply after an erasure has cleared `run`.
    hash bytea primary key,
    run text,
    requested_at timestamptz not null default now(),
    reason text not null,
    includes_cleanup boolean not null,
    -- The leader cancels the run's jobs page by page. `sweep_at` is when the next page is due, and `swept_*` is the last job it has seen.
    sweep_at timestamptz not null default now(),
    swept_time timestamptz not null default '-infinity',
    swept_subsystem text not null default '',
    swept_key text not null default '',
    -- `lifted_at`: when a retry of the run has ended the cancellation. The row stays for some minutes: see lifting.functions.sql.
    -- `lift_seen_at`: when the leader first saw that. No transaction that began later can have seen the cancellation.
    lifted_at timestamptz,
    lift_seen_at timestamptz,
    -- The cancelled jobs that this retry has seen and left alone, each as its gaia.key_hash. The leader must not retry them later.
    left_alone bigint[] not null default '{}'
);
create index run_cancellation_due on gaia.run_cancellation (sweep_at) where run is not null;

-- What is paused: a type, a subsystem, or '*' for the whole fleet. Workers read it when they start, when they are notified, and
-- every few seconds.
create table gaia.pause (
    scope text primary key,
    reason text not null default '',
    since timestamptz not null default now()
);
