-- Steps: named parts of a job whose results are recorded, and the waits between them.
--
-- For example, a handler charges a card in the step 'charge', and then waits for the signal 'approved'. The wait ends the attempt. When the
-- signal comes, the next attempt reads the result of 'charge' from gaia.step, and does not charge again.

-- The recorded steps of each job. We find a step by its name, never by its position, so a deploy can add, remove and reorder steps.
create table gaia.step (
    subsystem text not null,
    key text not null,
    name text not null,
    -- The step's position in its job. A step that runs again keeps it. The undo of the step NAME is a step with the name undo:NAME.
    number integer not null,
    -- 'all' and 'first' are groups of branches: see branches.functions.sql.
    kind text not null check (kind in ('step', 'sleep', 'signal', 'call', 'all', 'first')),
    -- 'running': a repeatable step with an undo has begun, and has no result yet.
    -- 'started': the step has begun, has no result yet, and must not run twice.
    -- 'retrying': its body has failed, and it has attempts left.
    -- 'failed': its body has failed for good, or its child has failed.
    -- 'timed-out': no signal came in time.
    -- 'withdrawn': the job no longer waits for it, because the job has ended or another branch was chosen.
    -- 'again': the step must run again, for example after a retry. It is not a new step: see gaia.is_guarded.
    -- 'skipped': it had no result, and the job goes on without it. If the handler still reaches it, it runs again.
    -- 'erased': it had succeeded, and its output was erased with a person.
    -- 'unstorable': it has had its effect, but its result could not be stored. `output` has the reason: see gaia.unstorable_result.
    -- 'removed': its child had succeeded long before the call, and retention had removed the output.
    state text not null check (state in (
        'running', 'started', 'retrying', 'waiting', 'succeeded', 'failed', 'timed-out', 'withdrawn', 'again', 'skipped', 'erased',
        'unstorable', 'removed')),
    -- The job's `steps_begun` when this step last began, and when it ended: see gaia.followers. `began` is 0 for a group, and for a step
    -- that was undone and has not run again.
    began integer not null default 0,
    steps_before integer,
    -- The step in whose body this one has run.
    within text,
    -- The group that has withdrawn this step, or the `first` that it has won.
    member_of text,
    -- For a stopped `all`: an operator has repeated a step since, so the group can go on although other steps have followed it.
    can_resume boolean not null default false,
    -- For a call: the job no longer waits for the result, and the leader must still stop the child.
    is_stopping boolean not null default false,

    -- Not null if the step has an undo. With 'on-failure', the undo also runs if the job fails for good.
    undo text check (undo in ('on-cancel', 'on-failure')),
    is_repeatable boolean not null default true,
    -- Some try of the step may have had its effect: it was interrupted, or it failed without a definite refusal. For a call, see
    -- gaia.leaves_doubt.
    is_in_doubt boolean not null default false,
    -- The step was tried with an earlier payload of the job, and not refused. So no correction gives it a new idempotency key.
    keeps_key boolean not null default false,
    -- The step has ended, but it needs no undo, and a replay need not reach it.
    is_skipped boolean not null default false,
    -- The step was skipped while its job did not wind down. A replay need not reach it, but what it has done must still be undone.
    is_waived boolean not null default false,
    -- How often its body has failed, and the token of the last attempt that reported a failure. Then the policy that came with it.
    failures integer not null default 0,
    failed_token bigint,
    attempts_max integer,
    backoff text,
    -- The step had this row before its current try, so 'forget' must not delete it.
    is_rerun boolean not null default false,

    -- Fencing tokens. `token`: the last attempt that wrote the step. `awaited_by`: the last attempt that we told to wait for it.
    token bigint not null,
    awaited_by bigint,
    -- True once the attempt in `awaited_by` has asked about this wait again, and we have answered that it is over.
    is_told boolean not null default false,
    -- Requests can arrive out of order, so an attempt numbers each 'start'. We keep the highest, and ignore a 'forget' with a lower one.
    use_number bigint not null default 1,
    -- JSON: the result or the error of the body or of the child, the payload of the signal, or the chosen branch of a group.
    output text,
    signal text,
    child_subsystem text,
    child_key text,
    started_at timestamptz not null,
    until timestamptz,
    finished_at timestamptz,
    primary key (key, subsystem, name)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);
create index step_child on gaia.step (child_key) where child_key is not null;

-- Signals sent to jobs. We keep a signal after it was read, to recognise a repeat. A signal can arrive before its job exists.
create table gaia.signal (
    subsystem text not null,
    key text not null,
    signal_key text not null,
    number bigserial,
    name text not null,
    -- Null if it was erased, or removed by retention.
    payload text,
    -- The signal was sent before its job was stored, and retention has not checked yet whether the job has come.
    is_early boolean not null default false,
    sent_at timestamptz not null default clock_timestamp(),
    -- The name of the step that has received the signal.
    read_by text,
    -- The token or role that has sent it, or '' for a trusted sender. Null if release 0.1.0 has stored it.
    sender text,
    primary key (key, subsystem, signal_key)
);
create index signal_early on gaia.signal (sent_at) where is_early;

-- The types whose jobs have declared an undo. If a failover loses the steps of a job, this tells us whether they can have needed one.
-- A type can have several rows, so that two transactions never wait for each other to add it.
create table gaia.type_with_undo (
    type text not null,
    id uuid not null default gen_random_uuid(),
    primary key (type, id)
);
