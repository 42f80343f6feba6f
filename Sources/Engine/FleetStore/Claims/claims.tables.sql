-- A claim is stored in the job's row, so this folder has only a type.

-- What a claim tells a worker: see gaia.claim_locked. `error` is set if the job has ended instead of starting.
create type gaia.claimed_job as (
    subsystem text, key text, state text, attempt integer, attempts_max integer, token bigint, crashes smallint, finished_at timestamptz,
    error jsonb, deadline_at timestamptz, aged_from timestamptz, wait_us bigint, headers jsonb, has_steps boolean, run text,
    revisions jsonb, undo_reason text, place tid
);
