-- How an attempt records its steps. See docs/how-to/steps.md.
--
-- Whoever changes the steps of a job locks that job's row first, and an attempt must also have the job's current token. So a new attempt
-- sees every step that an older one will ever record. gaia.write_step takes that lock, and passes the row to its parts as `locked`.

create or replace function gaia.steps_of(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where subsystem = the_subsystem and key = the_key offset 0 $$;

-- The steps that have called a job.
create or replace function gaia.calls_of(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where child_subsystem = the_subsystem and child_key = the_key offset 0 $$;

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

-- Whether JSON nests deeper than 100 levels (`CanonicalJSON.depthMax`). We must not store such JSON, because workers refuse to parse it.
create or replace function gaia.is_too_deep(value jsonb) returns boolean
language sql immutable as $$ select value @? 'strict $.**{100} ? (@.type() == "array" || @.type() == "object")' $$;

-- Resets a running job's attempt count and age. We call it when a step ends, because the job has made progress.
create or replace function gaia.start_afresh(locked gaia.job) returns void
language sql as $$ update gaia.job set attempt = 1, aged_from = now() where subsystem = locked.subsystem and key = locked.key $$;

-- Validates a request to write a step, and returns an error message or null. `stored` is the step's current row, if it has one.
-- `is_new` is true if the request would add a row or replace `stored`.
create or replace function gaia.flaw_in_step(
    locked gaia.job, stored gaia.step, is_new boolean, verb text, the_kind text, the_name text, value text, bytes integer, time_ms bigint)
returns text
language plpgsql stable as $$
declare
    limits constant pg_catalog.record := gaia.step_limits();
begin
    return coalesce(
        gaia.flaw_in_step_name(the_name),
        case when verb = 'signal' then gaia.flaw_in_step_name(value) end,
        'the step ''' || the_name || ''' ' || case
        when stored.kind <> the_kind then format('was recorded as a %s, and is a %s now; give it another name', stored.kind, the_kind)
        when not is_new and stored.finished_at is not null or verb = 'forget' then null
        when verb = 'signal' and locked.debounce is not null then
            'cannot wait for a signal, because the job is debounced and can be replaced; wait in a job that it enqueues'
        when the_kind <> 'step' and not locked.repeatable then
            'cannot wait, because the job is not repeatable and would start again; make the job repeatable, and mark single steps instead'
        when bytes > limits.output_bytes then format(
            'has a result of %s bytes, and the limit is %s; store it elsewhere, and return a reference', bytes, limits.output_bytes)
        when verb = 'sleep' and time_ms is null or time_ms < 0 or the_kind <> 'step' and time_ms > gaia.to_ms('3660 days')
            then 'needs a time from 0 to 10 years'
        -- A step that has begun must be able to finish, so we let it exceed the job's size limit. We refuse only beyond twice the limit.
        when not is_new and (bytes = 0 or locked.step_bytes + bytes <= 2 * limits.total_bytes) then null
        when stored.number is null and locked.steps >= limits.steps
            then format('is one more than the limit of %s steps for a job; go on in a new job', limits.steps)
        when locked.step_bytes + bytes > limits.total_bytes then format(
            'exceeds the limit of %s bytes for the results of a job; store them elsewhere, and return references', limits.total_bytes)
        end);
end $$;

-- Handles a request that must not change a step's outcome: the step has already ended, or 'fail' arrives for a 'started' step.
-- Returns the stored state, or 'repeated' if the attempt that wrote the step now tries to record a different output.
create or replace function gaia.replay_step(locked gaia.job, stored gaia.step, verb text, value text) returns text
language plpgsql as $$
begin
    if stored.awaited_by = locked.token then
        update gaia.step set is_told = true where key = locked.key and subsystem = locked.subsystem and name = stored.name;
    end if;
    if verb <> 'fail' then
        perform gaia.start_afresh(locked);
    end if;
    return case when verb = 'record' and stored.token = locked.token and not gaia.is_same_json(stored.output, value) then 'repeated'
        else stored.state end;
end $$;

-- Inserts a step's row for 'record', 'start' or 'fail', and returns the answer. `failed` is the old row if a failed step is tried again.
create or replace function gaia.add_step(
    locked gaia.job, failed gaia.step, verb text, the_name text, the_output text, bytes integer, time_ms bigint, the_use bigint)
returns text
language plpgsql as $$
declare
    new_state constant pg_catalog.text := case verb when 'record' then 'succeeded' when 'start' then 'started' else 'failed' end;
begin
    if failed.number is not null then
        delete from gaia.step where key = locked.key and subsystem = locked.subsystem and name = the_name;
    end if;
    insert into gaia.step (subsystem, key, name, number, kind, state, token, output, started_at, finished_at, use_number, steps_before)
    values (
        locked.subsystem, locked.key, the_name, coalesce(failed.number, locked.steps + 1), 'step', new_state, locked.token, the_output,
        -- 'record' arrives after the step has run, so it started `time_ms` ago, but not before the claim. 1e13 prevents an overflow.
        case verb when 'record' then now() - least(gaia.from_ms(least(coalesce(time_ms, 0), 1e13)), now() - locked.claimed_at)
            else now() end,
        case when the_output is not null then now() end, the_use, case verb when 'fail' then 0 end);
    update gaia.job
    set steps = steps + (failed.number is null)::integer, step_bytes = step_bytes + bytes - coalesce(octet_length(failed.output), 0),
        steps_started = steps_started + (verb = 'start')::integer,
        attempt = case verb when 'record' then 1 else attempt end, aged_from = case verb when 'record' then now() else aged_from end
    where subsystem = locked.subsystem and key = locked.key;
    if verb = 'start' and locked.steps_doubted then
        perform gaia.end_job(locked.subsystem, locked.key, 'indeterminate', gaia.new_error('unsafe', 'step.indeterminate', format(
            'the step ''%s'' may have run before a failover or a restore, and must not be repeated', the_name)));
        return 'stale';
    end if;
    return new_state;
end $$;

-- Applies 'record', 'start' or 'forget' to a step that has begun and has no result, and returns the answer. For 'forget', the step need
-- not exist.
create or replace function gaia.update_started_step(locked gaia.job, started gaia.step, verb text, the_output text, the_use bigint)
returns text
language plpgsql as $$
begin
    if verb = 'record' then
        update gaia.step set state = 'succeeded', output = the_output, finished_at = now()
        where key = locked.key and subsystem = locked.subsystem and name = started.name;
        update gaia.job
        set step_bytes = step_bytes + octet_length(the_output), steps_started = steps_started - 1, attempt = 1, aged_from = now()
        where subsystem = locked.subsystem and key = locked.key;
    elsif verb = 'start' and started.use_number < the_use then
        update gaia.step set use_number = the_use where key = locked.key and subsystem = locked.subsystem and name = started.name;
    elsif verb = 'forget' and started.use_number <= the_use then
        delete from gaia.step where key = locked.key and subsystem = locked.subsystem and name = started.name;
        -- If this was the job's last step, free its number. Otherwise a step that is throttled again and again would use up the step limit.
        update gaia.job set steps_started = steps_started - 1, steps = steps - (steps = started.number)::integer
        where subsystem = locked.subsystem and key = locked.key;
    end if;
    return case verb when 'record' then 'succeeded' when 'start' then 'started' else 'forgotten' end;
end $$;

-- Starts or continues a step that waits: a 'sleep', a 'signal' or a 'call'. If what it waits for has already happened, it ends at once.
create or replace function gaia.write_wait(
    locked gaia.job, stored gaia.step, is_new boolean, verb text, the_name text, value text, time_ms bigint,
    out answer text, out result text)
language plpgsql as $$
declare
    the_signal constant pg_catalog.text := case verb when 'signal' then value end;
    flaw pg_catalog.text;
begin
    -- A cancelled job that is undoing its steps must finish. So we let it wait for calls, but cancel any sleep or wait for a signal.
    answer := case when locked.is_undoing and verb <> 'call' then 'cancelled' else 'waiting' end;
    result := case answer when 'cancelled' then to_json(gaia.undo_reason(locked))::text end;
    if is_new and verb = 'call' then
        select * into stored.child_subsystem, stored.child_key, flaw
        from gaia.start_child(locked, the_name, value::jsonb, stored.state is not distinct from 'again');
        if flaw is not null or stored.child_key is null then
            answer := case when flaw is null then 'stale' else 'invalid' end;
            result := 'the step ''' || the_name || ''' cannot call its job: ' || flaw;
            return;
        end if;
        delete from gaia.step where stored.number is not null and key = locked.key and subsystem = locked.subsystem and name = the_name;
    end if;
    if is_new then
        insert into gaia.step (
            subsystem, key, name, number, kind, state, token, output, signal, child_subsystem, child_key, started_at, until, finished_at,
            steps_before)
        values (
            locked.subsystem, locked.key, the_name, coalesce(stored.number, locked.steps + 1), verb, answer, locked.token, result,
            the_signal, stored.child_subsystem, stored.child_key, now(), case when verb <> 'call' then now() + gaia.from_ms(time_ms) end,
            case answer when 'cancelled' then now() end, case answer when 'cancelled' then locked.steps + 1 end);
        update gaia.job
        set steps = steps + (stored.number is null)::integer, step_bytes = step_bytes - coalesce(octet_length(stored.output), 0)
        where subsystem = locked.subsystem and key = locked.key;
    elsif answer = 'waiting' then
        update gaia.step set token = locked.token, signal = the_signal
        where key = locked.key and subsystem = locked.subsystem and name = the_name;
    end if;
    if answer = 'waiting' then
        perform gaia.end_waits(locked, the_name);
        update gaia.step
        set awaited_by = case when state = 'waiting' or awaited_by = locked.token then locked.token end, is_told = state <> 'waiting'
        where key = locked.key and subsystem = locked.subsystem and name = the_name
        returning state, output into answer, result;
    end if;
    if answer <> 'waiting' then
        perform gaia.start_afresh(locked);
    end if;
end $$;

-- Applies one request of a running attempt to a step. A repeat of the request changes nothing. A request that has timed out in the worker
-- can still arrive after later ones. So an attempt never clears its own `awaited_by`, and 'forget' ignores a 'start' with a higher number.
--
--   verb       value                    time_ms
--   'record'   the output               how long the step took
--   'start'    a number                                              announces a step that must not run twice
--   'forget'   the same number                                       takes that 'start' back: the step has had no effect
--   'fail'     the error                                             the step or the wait has failed, and the handler goes on
--   'sleep'                             how long
--   'signal'   the name of the signal   the longest wait, or null
--   'call'     a job document
--
-- `answer` is the state of the step, with its `result`. Otherwise nothing was written, and `answer` is
-- - 'forgotten', after 'forget';
-- - 'repeated': this attempt has recorded another output, which is in `result`;
-- - 'stale': the token no longer owns the job. That is also the answer if 'start' has made the job indeterminate: see gaia.job_changed;
-- - 'busy': send the request again without `is_shared`. With `is_shared`, many jobs' requests share this transaction, so we never
--   wait for a locked job. A 'call' is then always busy, because it must lock its child;
-- - 'invalid': `result` says why.
create or replace function gaia.write_step(
    the_subsystem text, the_key text, the_token bigint, verb text, the_name text, value text, time_ms bigint, is_shared boolean,
    out answer text, out result text)
language plpgsql as $$
declare
    the_kind constant pg_catalog.text := case when verb in ('record', 'start', 'forget', 'fail') then 'step' else verb end;
    bytes constant integer := case when verb in ('record', 'fail') then octet_length(value) else 0 end;
    the_use constant bigint := case when verb in ('start', 'forget') then value::bigint else 1 end;
    locked gaia.job;
    stored gaia.step;
    is_new boolean;
begin
    if not is_shared then
        select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    elsif verb <> 'call' then
        select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
    end if;
    if locked.key is null or (locked.state, locked.token) is distinct from ('running'::text, the_token)
        or verb = 'start' and not gaia.epoch_lives(locked.worker, locked.epoch) then
        answer := case when is_shared and locked.key is null then 'busy' else 'stale' end;
        return;
    end if;
    if locked.steps > 0 then
        select * into stored from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    if verb = 'fail' and stored.kind <> 'step' then
        -- The handler has caught the failure of a wait. We mark it as caught (see gaia.is_caught), so that a retry does not wait again.
        update gaia.step set steps_before = 0
        where key = the_key and subsystem = the_subsystem and name = the_name and state in ('failed', 'timed-out');
        select stored.state, stored.output into answer, result;
        return;
    end if;
    -- We need a new row if the step has none, or if a call or a failed step runs again. The new row then takes the old row's number.
    is_new := stored.name is null or stored.state = 'again' and verb = 'call'
        or stored.state = 'failed' and stored.kind = 'step' and verb in ('record', 'start');
    result := gaia.flaw_in_step(locked, stored, is_new, verb, the_kind, the_name, value, bytes, time_ms);
    if result is not null then
        answer := 'invalid';
    elsif not is_new and (stored.finished_at is not null or verb = 'fail') then
        answer := gaia.replay_step(locked, stored, verb, value);
        result := stored.output;
    elsif the_kind <> 'step' then
        select * into answer, result from gaia.write_wait(locked, stored, is_new, verb, the_name, value, time_ms);
    else
        result := case when verb in ('record', 'fail') then value end;
        if is_new and verb <> 'forget' then
            answer := gaia.add_step(locked, stored, verb, the_name, result, bytes, time_ms, the_use);
        else
            answer := gaia.update_started_step(locked, stored, verb, result, the_use);
        end if;
    end if;
end $$;

-- Records a step in the caller's own transaction. Either the caller's writes and the step are both committed, or neither is. So the
-- writes happen once, however often the job runs.
--   select gaia.record_step('shop/order-17', 3, 'book', '{"entry": 4711}');
-- Errors: object_not_in_prerequisite_state (55000) if the token no longer owns the job; unique_violation (23505) if the step is
-- recorded already; invalid_parameter_value (22023); insufficient_privilege (42501).
-- The job's row stays locked until the transaction ends, so commit soon.
create or replace function gaia.record_step(job text, token bigint, name text, output jsonb default 'null') returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_variable
declare
    the_subsystem constant pg_catalog.text := split_part(job, '/', 1);
    the_key constant pg_catalog.text := substr(job, strpos(job, '/') + 1);
    written pg_catalog.record;
begin
    if (strpos(job, '/') > 0 and token is not null) is not true then
        raise exception 'the step ''%'' needs its job as SUBSYSTEM/KEY, and the token of the attempt', name
            using errcode = 'invalid_parameter_value';
    elsif gaia.is_too_deep(output) then
        raise exception 'the step ''%'' has a result that nests deeper than 100 levels; flatten it', name
            using errcode = 'invalid_parameter_value';
    end if;
    if gaia.needs_grants(gaia.caller()) then
        perform gaia.require_grant('work', the_subsystem);
    end if;
    perform from gaia.job running
    where running.subsystem = the_subsystem and running.key = the_key and running.token = token and running.state = 'running'
    for no key update;
    if found and exists (
        select from gaia.step
        where step.key = the_key and step.subsystem = the_subsystem and step.name = name and step.finished_at is not null) then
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

-- Recomputes the step counters in a locked job's row, after an operator or a cancellation has changed its steps.
create or replace function gaia.count_steps(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.job
    set (steps, steps_started, step_bytes) = (
        select coalesce(max(number), 0), count(*) filter (where state = 'started'), coalesce(sum(octet_length(output)), 0)
        from gaia.step where key = the_key and subsystem = the_subsystem)
    where subsystem = the_subsystem and key = the_key;
end $$;

-- Whether the handler has caught the failure of this step, and gone on to another step. A retry does not run such a step again.
-- `steps` is the number of steps that the job has now.
create or replace function gaia.is_caught(step gaia.step, steps integer) returns boolean
language sql immutable as $$ select coalesce(step.steps_before < steps, false) $$;

-- Removes the texts of an erased job from its log, its steps, its signals and the steps that have called it.
create or replace function gaia.erase_steps(job gaia.job) returns void
language plpgsql as $$
begin
    delete from gaia.job_log where key = job.key and subsystem = job.subsystem;
    update gaia.step set state = 'erased', output = null
    where key = job.key and subsystem = job.subsystem and state = 'succeeded' and output <> 'null';
    update gaia.step set output = gaia.erased_output(state, output)
    where key = job.key and subsystem = job.subsystem and output <> gaia.erased_output(state, output);
    update gaia.signal set payload = null where key = job.key and subsystem = job.subsystem and payload <> 'null';
    if job.is_called then
        update gaia.step set output = gaia.erased_output(state, output)
        where child_key = job.key and child_subsystem = job.subsystem and output <> gaia.erased_output(state, output);
    end if;
end $$;
