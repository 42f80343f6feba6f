-- Steps: named parts of a job whose results are recorded, and the waits between them.
--
-- For example, a handler charges a card in the step 'charge', and then waits for the signal 'approved'. The wait ends the attempt. When the
-- signal comes, the next attempt reads the result of 'charge' from gaia.step, and does not charge again.

-- The recorded steps of each job. We find a step by its name, never by its position, so a deploy can add, remove and reorder steps.
create table gaia.step (
    subsystem text not null,
    key text not null,
    name text not null,
    -- The step's position in its job. A step that runs again keeps it, unless a retry has deleted the step.
    number integer not null,
    kind text not null check (kind in ('step', 'sleep', 'signal', 'call')),
    -- 'started': the step has begun, has no result yet, and must not run twice.
    -- 'failed': its child has failed, or its body threw an error that the handler caught.
    -- 'timed-out': no signal came in time.
    -- 'cancelled': the job was cancelled in this wait.
    -- 'again': the job was retried, and this step must call its child again.
    -- 'erased': it had succeeded, and its output was erased with a person.
    -- 'too-large': the result of this wait would exceed the job's size limit for step results.
    -- 'removed': its child had succeeded long before the call, and retention had removed the output.
    state text not null check (state in (
        'started', 'waiting', 'succeeded', 'failed', 'timed-out', 'cancelled', 'again', 'erased', 'too-large', 'removed')),
    -- How many steps the job had when this one ended without success. If the job has more now, the handler has caught the failure.
    steps_before integer,
    -- For a call: its job was cancelled or has passed its deadline, and the leader must still stop the child.
    is_stopping boolean not null default false,
    -- Fencing tokens. `token`: the last attempt that wrote the step. `awaited_by`: the last attempt that we told to wait for it.
    token bigint not null,
    awaited_by bigint,
    -- True once the attempt in `awaited_by` has asked about this wait again, and we have answered that it is over.
    is_told boolean not null default false,
    -- Requests can arrive out of order, so an attempt numbers each 'start'. We keep the highest, and ignore a 'forget' with a lower one.
    use_number bigint not null default 1,
    -- JSON: the result, the payload of the signal, or the output or the error of the child.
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
    primary key (key, subsystem, signal_key)
);
create index signal_early on gaia.signal (sent_at) where is_early;
