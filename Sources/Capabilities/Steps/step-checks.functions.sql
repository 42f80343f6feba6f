-- The limits on steps, and why the ledger refuses a step or its result.

-- Returns the limits on one job's steps, signals and calls. `StepLimit` in Swift has the same numbers. We use plpgsql, because PostgreSQL
-- would plan a `language sql` function again for every step.
create or replace function gaia.step_limits(
    out steps integer, out output_bytes integer, out total_bytes integer, out signal_bytes integer, out signals integer,
    out call_depth integer)
language plpgsql immutable as $$
begin
    steps := 10000;
    -- The ledger does not know the setting limits.output_bytes, so `StepStore` checks it. This is its highest value.
    output_bytes := 16 << 20;
    total_bytes := 32 << 20;
    signal_bytes := 256 << 10;
    signals := 1000;
    call_depth := 100;
end $$;

-- Returns an error message if a step or signal name is invalid, or null. We forbid slashes, so that SUBSYSTEM/KEY/NAME is unambiguous.
create or replace function gaia.flaw_in_step_name(the_name text) returns text
language sql immutable as $$
    select case when (octet_length(the_name) between 1 and 200 and the_name !~ '[\x01-\x1f\x7f/]') is not true then
        '''' || left(coalesce(the_name, ''), 60)
        || ''' cannot name a step or a signal; use 1 to 200 bytes of printable text without a slash' end
$$;

-- Returns what an 'unstorable' step has in place of its result. The reason completes the sentence "the result was not stored: …".
create or replace function gaia.unstorable_result(reason text) returns text
language sql immutable as $$ select '{"message":' || to_json(left(reason, 1000))::text || '}' $$;

create or replace function gaia.total_size_reason() returns text
language sql immutable as $$
    select 'it exceeds the limit of ' || (gaia.step_limits()).total_bytes::text
        || ' bytes for the results of a job; store them elsewhere, and return references'
$$;

-- Returns why the result of a step is too large for its job, or null. Its body has run, so we record the step all the same.
-- A step that has begun must be able to finish, and so must an undo. So they have `is_favoured`, which doubles the job's size limit.
create or replace function gaia.flaw_in_result(summary gaia.job_steps, value text, is_favoured boolean) returns text
language plpgsql stable as $$
declare
    limits constant pg_catalog.record := gaia.step_limits();
begin
    return case
        when octet_length(value) > limits.output_bytes then format(
            'it has %s bytes, and the limit is %s; store it elsewhere, and return a reference', octet_length(value), limits.output_bytes)
        when value <> 'null' and summary.step_bytes + octet_length(value) > limits.total_bytes * (1 + is_favoured::integer)
            then gaia.total_size_reason() end;
end $$;

-- Validates a request to write a step, and returns an error message or null. `stored` is the step's current row, if it has one.
-- `is_new` is true if the step begins with this request. `bytes` is the size of its error. For results, see gaia.flaw_in_result.
create or replace function gaia.flaw_in_step(
    locked gaia.job, summary gaia.job_steps, stored gaia.step, is_new boolean, verb text, the_kind text, the_name text, value text,
    bytes integer, time_ms bigint, options jsonb)
returns text
language plpgsql stable as $$
declare
    limits constant pg_catalog.record := gaia.step_limits();
    is_undo constant boolean := starts_with(the_name, 'undo:');
begin
    return coalesce(
        gaia.flaw_in_step_name(case when is_undo then substr(the_name, 6) else the_name end),
        case when verb = 'signal' then gaia.flaw_in_step_name(value) end,
        'the step ''' || the_name || ''' ' || case
        when is_undo and (not gaia.is_undoing(summary.ending) or the_kind not in ('step', 'call') or verb in ('declare', 'skip')) then
            'has a name that begins with ''undo:'', which is for the undos of a job that winds down; give it another name'
        when stored.kind <> the_kind and not is_new
            then format('was recorded as a %s, and is a %s now; give it another name', stored.kind, the_kind)
        when options ->> 'undo' not in ('on-cancel', 'on-failure') or verb = 'declare' and options ->> 'undo' is null
            then 'needs ''on-cancel'' or ''on-failure'' as its undo'
        when options ->> 'undo' is not null and (is_undo or the_kind not in ('step', 'call'))
            then 'cannot have an undo; only a step or a call can, and not another undo'
        when options ->> 'undo' is not null and not locked.repeatable then
            'cannot have an undo, because the job is not repeatable; make the job repeatable, and mark single steps instead'
        when options ->> 'undo' is not null and coalesce(options ->> 'within', stored.within) is not null then
            'cannot have an undo, because it runs inside another step, which a replay does not run; declare the undo on the outer step'
        when options ->> 'attempts' !~ '^[1-9]\d{0,8}$' then 'needs at least 1 attempt'
        when summary.ending is not null and not is_undo and (stored.finished_at is null or verb in ('declare', 'skip', 'stop', 'resume'))
            then 'cannot be written, because the job winds down; run only its undos, and then end the attempt'
        when not is_new and stored.finished_at is not null or verb in ('forget', 'declare', 'skip', 'resume') then null
        when verb = 'signal' and gaia.is_debounced(locked) then
            'cannot wait for a signal, because the job is debounced and can be replaced; wait in a job that it enqueues'
        when the_kind not in ('step', 'all') and not locked.repeatable then
            'cannot wait, because the job is not repeatable and would start again; make the job repeatable, and mark single steps instead'
        when (case when verb = 'sleep' then value::bigint end) > gaia.to_ms(now() + '3660 days' - to_timestamp(0))
            then 'needs a time that is at most 10 years from now'
        when verb = 'sleep' and time_ms is null and value is null or time_ms < 0
            or the_kind <> 'step' and time_ms > gaia.to_ms('3660 days') then 'needs a time from 0 to 10 years'
        -- A step that has begun must be able to finish, and so must an undo. So we refuse them only beyond twice the job's size limit.
        when (not is_new or is_undo) and (bytes = 0 or summary.step_bytes + bytes <= 2 * limits.total_bytes) then null
        when stored.number is null and summary.steps >= limits.steps
            then format('is one more than the limit of %s steps for a job; go on in a new job', limits.steps)
        when verb <> 'record' and summary.step_bytes + bytes > limits.total_bytes then format(
            'exceeds the limit of %s bytes for the results of a job; store them elsewhere, and return references', limits.total_bytes)
        end);
end $$;
