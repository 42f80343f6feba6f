-- What the ledger knows about the steps of a job as a whole, and about a job that takes time to end.

-- stopping: the job waits until its children have stopped. undoing: it winds down, so its undos must run too. replayed: the handler's
-- replay that runs them has ended. See winding.functions.sql.
create type gaia.ending_phase as enum ('stopping', 'undoing', 'replayed');

-- Only a job that has begun a step has a row, or one that may have lost its steps. Lock the job before you change it.
create table gaia.job_steps (
    subsystem text not null,
    key text not null,
    -- From gaia.step. steps: the highest step number. steps_started: how many steps are 'started'. step_bytes: the size of all outputs.
    steps integer not null default 0,
    steps_started integer not null default 0,
    step_bytes bigint not null default 0,
    -- How often a step or a wait has begun, including those that ran again. It tells which steps have followed which.
    steps_begun integer not null default 0,
    -- The token of the last attempt that ended because a step had to wait. That releases the jobs that it has enqueued, so an attempt
    -- whose job is ending does not count.
    waited_token bigint,
    -- The token of the last attempt that has resumed a stopped group of branches. The next attempt follows it at once.
    resumed_token bigint,
    -- The token of the last attempt whose final outcome gaia.defer_ending has taken over.
    deferred_token bigint,
    -- True if a failover or a restore may have lost the record of steps that this job has run: see gaia.doubt_attempt.
    steps_doubted boolean not null default false,
    -- The same, as far as undos go. It stays false if we know that nothing was lost. It is cleared when a later attempt has come to a wait,
    -- because that attempt has recorded the lost steps again.
    undos_doubted boolean not null default false,

    -- Not null if the job's end is decided, and it waits only for its children and undos. It will end as `ends_as`, with `ending_error` or
    -- with its output. 'dropped' means discarded and dropped. An indeterminate job keeps these columns.
    ending gaia.ending_phase,
    ends_as text check (ends_as in ('succeeded', 'discarded', 'dropped', 'cancelled')),
    ending_error jsonb,
    -- When the end was decided, or when an operator last let the job go on ending. Only the alarm for slow endings reads it.
    ending_since timestamptz,
    primary key (key, subsystem),
    constraint job_steps_ending check ((ending is null) = (ends_as is null))
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02);
create index job_ending on gaia.job_steps (ending_since) where ending_since is not null;

-- Jobs with steps whose end the ledger has decided between two attempts, as in a wait. No worker reports that, so the leader counts them
-- in the metric gaia_jobs_total, and deletes the rows.
create table gaia.uncounted_end (
    id uuid primary key default gen_random_uuid(),
    type text not null,
    state text not null
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
