-- How an attempt records its steps. See docs/how-to/steps.md.
--
-- Whoever changes the steps of a job locks that job's row first, and an attempt also shows its token. So a new attempt sees every step
-- that an older one will ever record.

-- The limits of one job. `StepLimit` in the program has the same figures.
create or replace function gaia.step_limits(
    out steps integer, out output_bytes integer, out total_bytes integer, out signals integer, out call_depth integer)
language sql immutable as $$ select 10000, 256 << 10, 4 << 20, 1000, 100 $$;

-- What is wrong with the name of a step or a signal, or null. Without slashes, SUBSYSTEM/KEY/NAME names one step in the whole fleet.
create or replace function gaia.flaw_in_step_name(the_name text) returns text
language sql immutable as $$
    select case when (octet_length(the_name) between 1 and 200 and the_name !~ '[\x01-\x1f\x7f/]') is not true then
        '''' || left(coalesce(the_name, ''), 60) || ''' cannot name a step or a signal; use 1 to 200 bytes of printable text without a slash' end
$$;

-- The programs refuse such JSON, as in `CanonicalJSON.depthMax`. A worker might be unable to read the claim that contains it.
create or replace function gaia.is_too_deep(value jsonb) returns boolean
language sql immutable as $$ select value @? 'strict $.**{100} ? (@.type() == "array" || @.type() == "object")' $$;

-- A step of a running job has ended, so its attempts and its age start again.
create or replace function gaia.start_afresh(j gaia.job) returns void
language sql as $$ update gaia.job set attempt = 1, aged_from = now() where subsystem = j.subsystem and key = j.key $$;

-- Does one thing with a step for a running attempt. A repeat of the call changes nothing. A call that has timed out can still
-- run, after later ones. So `awaited_by` is never withdrawn, and 'forget' leaves an intent with a higher number alone.
--
--   verb       value                    time_ms
--   'record'   the output               how long the step took
--   'start'    a number                                              the intent of a step that must not be repeated
--   'forget'   the same number                                       withdraws that intent: the step has had no effect
--   'fail'     the error                                             the step or the wait has failed, and the handler goes on
--   'sleep'                             how long
--   'signal'   the name of the signal   the longest wait, or null
--   'call'     a job document
--
-- `answer` is the state of the step, with its `result`. Otherwise nothing was written, and `answer` is
-- - 'forgotten', after 'forget';
-- - 'repeated': this attempt has recorded another output, which is in `result`;
-- - 'stale': the token no longer owns the job. That is also the answer if 'start' has made the job indeterminate: see gaia.job_changed;
-- - 'busy': with `is_shared`, another transaction has locked the job. Calls cannot share a transaction, because they lock their child;
-- - 'invalid': `result` says why.
create or replace function gaia.write_step(
    the_subsystem text, the_key text, the_token bigint, verb text, the_name text, value text, time_ms bigint, is_shared boolean,
    out answer text, out result text)
language plpgsql as $$
declare
    limits constant record := gaia.step_limits();
    the_kind constant text := case when verb in ('record', 'start', 'forget', 'fail') then 'step' else verb end;
    bytes constant integer := case when verb in ('record', 'fail') then octet_length(value) else 0 end;
    span constant interval := case when time_ms not between 0 and 1e13 then '100 years' else time_ms * interval '1 millisecond' end;
    the_use constant bigint := case when verb in ('start', 'forget') then value::bigint else 1 end;
    j gaia.job;
    one gaia.step;
    child record;
    is_again boolean;
begin
    if not is_shared then
        select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    elsif verb <> 'call' then
        select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
    end if;
    if j.key is null or (j.state, j.token) is distinct from ('running'::text, the_token)
        or verb = 'start' and not gaia.epoch_lives(j.worker, j.epoch) then
        answer := case when is_shared and j.key is null then 'busy' else 'stale' end;
        return;
    end if;
    if j.steps > 0 then
        select * into one from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    if verb = 'fail' and one.kind <> 'step' then
        update gaia.step set steps_before = 0
        where key = the_key and subsystem = the_subsystem and name = the_name and state in ('failed', 'timed-out');
        select one.state, one.output into answer, result;
        return;
    end if;
    is_again := one.state = 'again' and verb = 'call';
    -- The handler tries a step again that has failed, or makes a call again. The new row gets the number of the old one.
    if is_again or one.state = 'failed' and one.kind = 'step' and verb in ('record', 'start') then
        one.finished_at := null;
        one.name := null;
    end if;

    result := case
        when one.kind <> the_kind then format('was recorded as a %s, and is a %s now; give it another name', one.kind, the_kind)
        when one.finished_at is not null or verb = 'forget' then null
        when verb = 'signal' and j.debounce is not null then
            'cannot wait for a signal, because the job is debounced and can be replaced; wait in a job that it enqueues'
        when the_kind <> 'step' and not j.repeatable then
            'cannot wait, because the job is not repeatable and would start again; make the job repeatable, and mark single steps instead'
        when bytes > limits.output_bytes then format(
            'has a result of %s bytes, and the limit is %s; store it elsewhere, and return a reference', bytes, limits.output_bytes)
        when verb = 'sleep' and time_ms is null or time_ms < 0 or the_kind <> 'step' and span > interval '3660 days'
            then 'needs a time from 0 to 10 years'
        -- A step that has begun must be able to end, so it can exceed the limit. But thousands of them must not add up.
        when one.name is not null and (bytes = 0 or j.step_bytes <= 2 * limits.total_bytes) then null
        when one.number is null and j.steps >= limits.steps
            then format('is one more than the limit of %s steps for a job; go on in a new job', limits.steps)
        when j.step_bytes + bytes > limits.total_bytes then format(
            'exceeds the limit of %s bytes for the results of a job; store them elsewhere, and return references', limits.total_bytes)
        end;
    result := coalesce(
        gaia.flaw_in_step_name(the_name), case when verb = 'signal' then gaia.flaw_in_step_name(value) end,
        'the step ''' || the_name || ''' ' || result);
    if result is not null then
        answer := 'invalid';
        return;
    elsif one.finished_at is not null or verb = 'fail' and one.name is not null then
        if one.awaited_by = the_token then
            update gaia.step set is_told = true where key = the_key and subsystem = the_subsystem and name = the_name;
        end if;
        if verb <> 'fail' then
            perform gaia.start_afresh(j);
        end if;
        answer := case when verb = 'record' and one.token = the_token and not gaia.is_same_json(one.output, value) then 'repeated'
            else one.state end;
        result := one.output;
        return;
    elsif verb = 'forget' then
        if one.use_number <= the_use then
            delete from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
            -- A step that is throttled again and again must not use up the job's steps.
            update gaia.job set steps_started = steps_started - 1, steps = steps - (steps = one.number)::integer
            where subsystem = the_subsystem and key = the_key;
        end if;
        answer := 'forgotten';
        return;
    end if;

    answer := case
        when verb = 'record' then 'succeeded' when verb = 'start' then 'started' when verb = 'fail' then 'failed'
        -- A job that undoes its steps must come to an end.
        when j.is_undoing and verb <> 'call' then 'cancelled' else 'waiting' end;
    result := case when verb in ('record', 'fail') then value when answer = 'cancelled' then to_json(gaia.undo_reason(j))::text end;
    if one.name is null then
        if verb = 'call' then
            child := gaia.start_child(j, the_name, value::jsonb, is_again is true);
            if child.flaw is not null or child.child_key is null then
                answer := case when child.flaw is null then 'stale' else 'invalid' end;
                result := 'the step ''' || the_name || ''' cannot call its job: ' || child.flaw;
                return;
            end if;
            one.child_subsystem := child.child_subsystem;
            one.child_key := child.child_key;
        end if;
        delete from gaia.step where one.number is not null and key = the_key and subsystem = the_subsystem and name = the_name;
        insert into gaia.step (
            subsystem, key, name, number, kind, state, token, output, signal, child_subsystem, child_key, started_at, until, finished_at,
            use_number, steps_before)
        values (
            the_subsystem, the_key, the_name, coalesce(one.number, j.steps + 1), the_kind, answer, the_token, result,
            case verb when 'signal' then value end, one.child_subsystem, one.child_key,
            case verb when 'record' then now() - least(coalesce(span, '0'), now() - j.claimed_at) else now() end,
            case when verb in ('sleep', 'signal') then now() + span end, case when result is not null then now() end, the_use,
            case answer when 'failed' then 0 when 'cancelled' then j.steps + 1 end);
        update gaia.job
        set steps = steps + (one.number is null)::integer, step_bytes = step_bytes + bytes - coalesce(octet_length(one.output), 0),
            steps_started = steps_started + (verb = 'start')::integer,
            attempt = case verb when 'record' then 1 else attempt end, aged_from = case verb when 'record' then now() else aged_from end
        where subsystem = the_subsystem and key = the_key;
        if verb = 'start' and j.steps_doubted then
            perform gaia.end_job(the_subsystem, the_key, 'indeterminate', gaia.new_error('unsafe', 'step.indeterminate', format(
                'the step ''%s'' may have run before a failover or a restore, and must not be repeated', the_name)));
            answer := 'stale';
        end if;
    elsif verb = 'record' then
        update gaia.step set state = answer, output = value, finished_at = now()
        where key = the_key and subsystem = the_subsystem and name = the_name;
        update gaia.job set step_bytes = step_bytes + bytes, steps_started = steps_started - 1, attempt = 1, aged_from = now()
        where subsystem = the_subsystem and key = the_key;
    elsif one.use_number < the_use then
        update gaia.step set use_number = the_use where key = the_key and subsystem = the_subsystem and name = the_name;
    elsif answer = 'waiting' then
        update gaia.step set token = the_token, signal = case verb when 'signal' then value end
        where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    if answer = 'waiting' then
        perform gaia.end_waits(j, the_name);
        update gaia.step
        set awaited_by = case when state = 'waiting' or awaited_by = the_token then the_token end, is_told = state <> 'waiting'
        where key = the_key and subsystem = the_subsystem and name = the_name
        returning state, output into answer, result;
    end if;
    if the_kind <> 'step' and answer <> 'waiting' then
        perform gaia.start_afresh(j);
    end if;
end $$;

-- Records a step in the caller's own transaction. Either the caller's writes and the step are both committed, or neither is. So the
-- writes happen once, however often the job runs.
--   select gaia.record_step('shop/order-17', 3, 'book', '{"entry": 4711}');
-- Errors: object_not_in_prerequisite_state (55000) if the token no longer owns the job; unique_violation (23505) if the step is
-- recorded already; invalid_parameter_value (22023). The job's row stays locked until the transaction ends, so commit soon.
create or replace function gaia.record_step(job text, token bigint, name text, output jsonb default 'null') returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_variable
declare
    the_subsystem constant text := split_part(job, '/', 1);
    the_key constant text := substr(job, strpos(job, '/') + 1);
    written record;
begin
    if (strpos(job, '/') > 0 and token is not null) is not true then
        raise exception 'the step ''%'' needs its job as SUBSYSTEM/KEY, and the token of the attempt', name
            using errcode = 'invalid_parameter_value';
    elsif gaia.is_too_deep(output) then
        raise exception 'the step ''%'' has a result that nests deeper than 100 levels; flatten it', name
            using errcode = 'invalid_parameter_value';
    end if;
    perform from gaia.job j where j.subsystem = the_subsystem and j.key = the_key and j.token = token and j.state = 'running'
    for no key update;
    if found and exists (
        select from gaia.step s where s.key = the_key and s.subsystem = the_subsystem and s.name = name and s.finished_at is not null) then
        raise exception 'the step ''%'' of % is recorded already', name, job
            using errcode = 'unique_violation', hint = 'roll back, and go on with the recorded result';
    end if;
    written := gaia.write_step(the_subsystem, the_key, token, 'record', name, coalesce(output, 'null')::text, null, false);
    if written.answer = 'stale' then
        raise exception 'the step ''%'' was not recorded: the token % no longer owns %', name, token, job
            using errcode = 'object_not_in_prerequisite_state', hint = 'roll back, and stop working on this job';
    elsif written.answer <> 'succeeded' then
        raise exception '%', written.result using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Brings the figures in a locked job's row up to date, after an operator has changed its steps.
create or replace function gaia.count_steps(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.job
    set (steps, steps_started, step_bytes) = (
        select coalesce(max(number), 0), count(*) filter (where state = 'started'), coalesce(sum(octet_length(output)), 0)
        from gaia.step where key = the_key and subsystem = the_subsystem)
    where subsystem = the_subsystem and key = the_key;
end $$;

revoke execute on function gaia.start_afresh, gaia.write_step, gaia.record_step, gaia.count_steps from public;
