-- Where a job belongs: its run and its parent. And the requests to cancel runs.

-- Only a job with a run, a parent or a caller has a row, and a clean-up job. Lock the job before you change it.
create table gaia.job_family (
    subsystem text not null,
    key text not null,
    -- A copy of the job's, for the indexes.
    created_at timestamptz not null,
    -- The name of the run that the job belongs to. Jobs that this job enqueues or calls join the same run.
    run text,
    -- A clean-up job runs even if its run is cancelled. Its `after` has only `always` or `on_failure` entries, or a clean-up job made it.
    is_cleanup boolean not null default false,
    -- True if the job's retention time is over. We still keep the job until the times of all other jobs in its run are over too.
    outlived boolean not null default false,

    -- The job whose handler has enqueued or called this one. `producer` then names it too, but a client can claim any such name.
    parent_subsystem text,
    parent_key text,
    -- The parent's created_at. A key can be used again after its retention, so the key alone does not name the parent: see gaia.parent_of.
    parent_created_at timestamptz,
    -- True if the parent has enqueued this job, and not in an undo. A retry of the parent with another payload can then withdraw it.
    is_planned boolean not null default false,
    -- The steps of the parent in whose bodies it was enqueued. While a retry keeps one of them, it keeps this job too.
    planned_in text[],
    -- True if the parent has named another run for this job. It then stays in that run, whoever needs it: see gaia.can_inherit.
    has_own_run boolean not null default false,
    -- True if the parent has named this job's subject. Otherwise a parent with another subject can share it: see gaia.is_for_same_party.
    has_own_subject boolean not null default false,
    -- is_called: a step of another job has called this job. is_child: such a call also created it, so it is stopped with its callers.
    is_called boolean not null default false,
    is_child boolean not null default false,
    primary key (key, subsystem)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);
create index job_run on gaia.job_family (run text_pattern_ops, created_at, subsystem, key) where run is not null;
-- For listing recent runs. The condition differs from that of job_run, so that a statement about one run cannot use this index.
create index job_run_recent on gaia.job_family (created_at, run) where run <> '';
-- Only children are in the next two indexes. The first has an expression, so that no lookup by subsystem and key can use it.
create index job_parent on gaia.job_family ((parent_subsystem || '/' || parent_key)) where parent_key is not null;
create index job_called_in_run on gaia.job_family (run) where is_child and run is not null;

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
