-- How an attempt records its steps. See docs/how-to/steps.md.
--
-- Whoever changes the steps of a job locks that job's row first, and an attempt must also have the job's current token. So a new attempt
-- sees every step that an older one will ever record. gaia.write_step takes that lock, and passes the row to its parts as `locked`. Then
-- it reads the job's row in gaia.job_steps, and passes that as `summary`. Both stay as they were before the request.

-- Resets a running job's attempt count and age. We call it when a step ends, because the job has made progress.
create or replace function gaia.start_afresh(locked gaia.job) returns void
language sql as $$ update gaia.job set attempt = 1, aged_from = now() where subsystem = locked.subsystem and key = locked.key $$;

-- Handles a request that must not change a step's outcome: the step has already ended.
-- Returns the stored state, or 'repeated' if the attempt that wrote the step now tries to record a different output.
create or replace function gaia.replay_step(locked gaia.job, summary gaia.job_steps, stored gaia.step, verb text, value text, the_undo text)
returns text
language plpgsql as $$
begin
    -- gaia.record_step knows of no undo, and a call can have ended before the deploy that gave it one.
    if the_undo is not null and the_undo is distinct from stored.undo and summary.ending is null then
        update gaia.step set undo = the_undo where key = locked.key and subsystem = locked.subsystem and name = stored.name;
    end if;
    if stored.awaited_by = locked.token then
        update gaia.step set is_told = true where key = locked.key and subsystem = locked.subsystem and name = stored.name;
    end if;
    if verb <> 'fail' then
        perform gaia.start_afresh(locked);
    end if;
    return case when verb = 'record' and stored.state not in ('failed', 'unstorable') and stored.token = locked.token
        and not gaia.is_same_json(stored.output, value) then 'repeated' else stored.state end;
end $$;

-- Returns the row of a step that begins now, without storing it. `stored` is its old row, if it runs again. The caller sets its state.
create or replace function gaia.begun_step(
    locked gaia.job, summary gaia.job_steps, stored gaia.step, the_kind text, the_name text, options jsonb) returns gaia.step
language plpgsql stable as $$
declare
    step gaia.step;
begin
    step.subsystem := locked.subsystem;
    step.key := locked.key;
    step.name := the_name;
    step.kind := the_kind;
    step.number := coalesce(stored.number, summary.steps + 1);
    step.began := case when stored.state in ('running', 'retrying') then stored.began else summary.steps_begun + 1 end;
    step.token := locked.token;
    step.started_at := case when stored.state in ('running', 'retrying') then stored.started_at else now() end;
    step.within := options ->> 'within';
    step.is_in_doubt := gaia.is_uncertain(stored) is true;
    -- A deploy may have removed the undo. If an earlier try may have had its effect, somebody must still look at that.
    step.undo := coalesce(options ->> 'undo', case when step.is_in_doubt then stored.undo end);
    step.keeps_key := stored.keeps_key is true;
    step.failures := coalesce(stored.failures, 0);
    step.is_rerun := stored.name is not null;
    step.use_number := 1;
    step.is_repeatable := true;
    step.can_resume := false;
    step.is_stopping := false;
    step.is_skipped := false;
    step.is_waived := false;
    step.is_told := false;
    return step;
end $$;

-- Stores `step` in place of `stored`, which is all nulls if there is no row yet, and updates the counters of the job. If the step has
-- ended, the job has made progress, so we reset its attempt count and age.
create or replace function gaia.store_step(locked gaia.job, stored gaia.step, step gaia.step) returns void
language plpgsql as $$
begin
    -- An application can call gaia.record_step with an old snapshot. We write this row first, so that it gets a serialization failure.
    insert into gaia.job_steps as summary (subsystem, key, steps, steps_begun, steps_started, step_bytes)
    values (
        locked.subsystem, locked.key, step.number, step.began,
        (step.state = 'started')::integer - (stored.state is not distinct from 'started')::integer,
        coalesce(octet_length(step.output), 0) - coalesce(octet_length(stored.output), 0))
    on conflict (key, subsystem) do update
    set steps = greatest(summary.steps, excluded.steps), steps_begun = greatest(summary.steps_begun, excluded.steps_begun),
        steps_started = summary.steps_started + excluded.steps_started, step_bytes = summary.step_bytes + excluded.step_bytes;
    if stored.name is not null then
        delete from gaia.step old where old.key = locked.key and old.subsystem = locked.subsystem and old.name = stored.name;
    end if;
    insert into gaia.step select (store_step.step).*;
    if step.undo is not null and stored.undo is null then
        insert into gaia.type_with_undo (type)
        select locked.type where not exists (select from gaia.type_with_undo where type = locked.type);
    end if;
    -- A failure keeps the count, so that a job that fails with it says how often it was tried.
    if step.finished_at is not null and not (step.kind = 'step' and step.state = 'failed') then
        update gaia.job set attempt = 1, aged_from = now(), is_plain = false where subsystem = locked.subsystem and key = locked.key;
    elsif locked.is_plain then
        update gaia.job set is_plain = false where subsystem = locked.subsystem and key = locked.key;
    end if;
    -- An erased job still runs if it is for other people too, and its output can name the erased person.
    if locked.erased then
        perform gaia.erase_steps(locked);
    end if;
end $$;

-- Returns a step after its body has failed with `error`, without storing it. `options` has the step's retry policy.
create or replace function gaia.failed_step(locked gaia.job, step gaia.step, error text, options jsonb) returns gaia.step
language plpgsql stable as $$
declare
    error_kind constant pg_catalog.text := gaia.readable_json(error) ->> 'kind';
    had_no_effect constant boolean := (options -> 'had_no_effect' = 'true' and error_kind <> 'unsafe') is true;
begin
    step.failures := step.failures + 1;
    step.failed_token := locked.token;
    step.attempts_max := coalesce((options ->> 'attempts')::integer, locked.attempts_max);
    step.backoff := options ->> 'backoff';
    -- A service that knows the key answers a repeat as it answered the first request. So its refusal also settles the earlier tries.
    step.is_in_doubt := not had_no_effect or step.is_in_doubt and (error_kind is distinct from 'permanent' or step.keeps_key);
    step.state := case
        when error_kind = 'unsafe' or not had_no_effect and not (step.is_repeatable and locked.repeatable) then 'started'
        when error_kind = 'permanent' or step.failures >= step.attempts_max then 'failed'
        else 'retrying' end;
    step.output := case when step.state <> 'started' then error end;
    return step;
end $$;

-- Applies 'forget' to a step that has not ended. The step need not exist.
create or replace function gaia.forget_step(locked gaia.job, stored gaia.step, the_use bigint) returns void
language plpgsql as $$
declare
    step gaia.step := stored;
begin
    if (stored.state in ('running', 'started') and stored.token = locked.token and stored.use_number <= the_use) is not true then
        return;
    elsif stored.is_rerun then
        step.state := 'again';
        step.use_number := the_use;
        perform gaia.store_step(locked, stored, step);
        return;
    end if;
    delete from gaia.step old where old.key = locked.key and old.subsystem = locked.subsystem and old.name = stored.name;
    -- If this was the job's last step, free its number. Otherwise a step that is throttled again and again would use up the step limit.
    update gaia.job_steps
    set steps_started = steps_started - (stored.state = 'started')::integer, steps = steps - (steps = stored.number)::integer
    where subsystem = locked.subsystem and key = locked.key;
end $$;

-- Applies 'record', 'start' or 'fail' to a step that has not ended.
create or replace function gaia.write_body(
    locked gaia.job, summary gaia.job_steps, stored gaia.step, verb text, the_name text, value text, time_ms bigint, options jsonb,
    out answer text, out result text)
language plpgsql as $$
declare
    -- This attempt has announced the step, and the request is about that try.
    has_begun constant boolean := (stored.state = 'started' or stored.state = 'running' and stored.token = locked.token) is true;
    step gaia.step := stored;
begin
    if stored.failed_token = locked.token and verb <> 'record' then
        -- The request is a repeat, or a late copy. A step fails at most once in an attempt.
        null;
    elsif verb = 'start' and stored.state = 'again' and stored.token = locked.token and stored.use_number >= value::bigint then
        step.state := 'forgotten';
    else
        if not has_begun then
            step := gaia.begun_step(locked, summary, stored, 'step', the_name, options);
        end if;
        step.undo := coalesce(options ->> 'undo', step.undo);
        if verb = 'start' then
            step.use_number := case when has_begun then greatest(step.use_number, value::bigint) else value::bigint end;
            if not has_begun then
                step.is_repeatable := (options -> 'repeatable' = 'true' and locked.repeatable) is true;
                step.state := case when step.is_repeatable then 'running' else 'started' end;
            end if;
        elsif verb = 'fail' then
            step := gaia.failed_step(locked, step, value, options);
        else
            step.state := case when options ->> 'output_error' is null then 'succeeded' else 'unstorable' end;
            step.output := case step.state when 'succeeded' then value else gaia.unstorable_result(options ->> 'output_error') end;
            step.is_in_doubt := false;
            -- 'record' arrives after the step has run, so it started `time_ms` ago, but not before the claim. 1e13 prevents an overflow.
            step.started_at := case when has_begun then step.started_at else least(
                step.started_at, now() - least(gaia.from_ms(least(coalesce(time_ms, 0), 1e13)), now() - locked.claimed_at)) end;
        end if;
        if step.state in ('succeeded', 'unstorable', 'failed') then
            step.finished_at := now();
            step.steps_before := greatest(summary.steps_begun, step.began);
        end if;
        perform gaia.store_step(locked, stored, step);
    end if;
    answer := step.state;
    result := case answer
        when 'retrying' then (gaia.readable_json(step.output)::jsonb || jsonb_build_object('failures', step.failures))::text
        when 'withdrawn' then null else step.output end;
    if verb = 'start' and answer = 'started' and not has_begun and summary.steps_doubted then
        perform gaia.store_end(locked.subsystem, locked.key, 'indeterminate', gaia.new_error('unsafe', 'step.indeterminate', format(
            'the step ''%s'' may have run before a failover or a restore, and must not be repeated', the_name)));
        answer := 'stale';
    end if;
end $$;

-- Lets a locked job go on without one of its steps. A replay need not reach the step. If it has no result and the handler reaches it all
-- the same, it begins again. Only a job that winds down gives up the step's undo. In any other job the handler may still declare that undo,
-- and if it does not, the operator decides when the job winds down.
create or replace function gaia.skip_step(locked gaia.job, the_name text) returns void
language plpgsql as $$
declare
    -- If a deploy has stopped the job, the operator says that the step is gone, and not that it has had no effect.
    keeps_doubt constant boolean := gaia.has_skipped_step(locked);
    is_undoing constant boolean := (select gaia.is_undoing(ending) from gaia.job_steps_of(locked.subsystem, locked.key));
begin
    perform gaia.withdraw_waits(locked, array[the_name]);
    update gaia.step
    set is_skipped = finished_at is not null and (is_undoing or undo is null), is_waived = not is_undoing,
        is_in_doubt = keeps_doubt and undo is not null and gaia.is_uncertain(step), keeps_key = keeps_doubt and keeps_key, failures = 0,
        state = case when finished_at is null then 'skipped' else state end, output = case when finished_at is not null then output end
    where key = locked.key and subsystem = locked.subsystem and name = the_name;
    perform gaia.count_steps(locked.subsystem, locked.key);
end $$;

-- Applies 'declare' or 'skip', with which a handler tells us what a deploy has changed.
create or replace function gaia.write_change(
    locked gaia.job, stored gaia.step, verb text, the_name text, the_undo text, out answer text, out result text)
language plpgsql as $$
begin
    result := 'the step ''' || the_name || ''' ' || case
        when verb = 'declare' then case when stored.name is null then 'has no record, so there is nothing to declare an undo for' end
        when gaia.is_outstanding(stored) or stored.undo is not null and gaia.is_uncertain(stored) or stored.state = 'started' then
            'cannot be removed, because it may still have to be undone; keep it in the handler, or let an operator skip it' end;
    if result is not null then
        answer := 'invalid';
        return;
    elsif verb = 'declare' then
        update gaia.step set undo = the_undo where key = locked.key and subsystem = locked.subsystem and name = the_name;
    elsif stored.kind not in ('all', 'first') then
        perform gaia.skip_step(locked, the_name);
    end if;
    select state, output into answer, result from gaia.step_by_name(locked.subsystem, locked.key, the_name);
    if answer = 'retrying' then
        result := (gaia.readable_json(result)::jsonb || jsonb_build_object('failures', stored.failures))::text;
    end if;
    answer := coalesce(answer, 'skipped');
end $$;

-- Applies one request of a running attempt to a step. A repeat of the request changes nothing. A request that has timed out in the worker
-- can still arrive after later ones. So an attempt never clears its own `awaited_by`, and 'forget' ignores a 'start' with a higher number.
--
--   verb       value                          time_ms
--   'record'   the output                     how long the step took
--   'start'    a number                                                   announces a step that must not run twice, or that has an undo
--   'forget'   the same number                                            takes that 'start' back: the step has had no effect
--   'fail'     the error                                                  the body has thrown: see gaia.failed_step
--   'sleep'    its end in ms since 1970, or   how long
--   'signal'   the name of the signal         the longest wait, or null
--   'call'     a job document
--   'declare'                                                             a deploy has given a recorded step an undo
--   'skip'                                                                a deploy has removed the step
--   'stop'     {"branch": 0, "steps": [...]}                              a branch of `all` has thrown
--   'resume'                                                              that branch has returned in a replay
--   'first'    the names of the waits                                     picks the wait that was over first
--
-- `options` is null, or JSON with any of the members undo, repeatable (for 'start'), within, output_error (for 'record': why the
-- step has no result), and for 'fail' attempts, backoff and had_no_effect.
-- `answer` is the state of the step, with its `result`. Otherwise nothing was written, and `answer` is
-- - 'forgotten', after 'forget';
-- - 'repeated': this attempt has recorded another output, which is in `result`;
-- - 'stale': the token no longer owns the job. That is also the answer if 'start' has made the job indeterminate: see gaia.doubt_steps;
-- - 'busy': send the request again without `is_shared`. With `is_shared`, many jobs' requests share this transaction, so we never
--   wait for a locked job. A 'call' is then always busy, because it must lock its child;
-- - 'invalid': `result` says why.
create or replace function gaia.write_step(
    the_subsystem text, the_key text, the_token bigint, verb text, the_name text, value text, time_ms bigint, is_shared boolean,
    options text default null, out answer text, out result text)
language plpgsql as $$
declare
    bytes constant integer := case when verb = 'fail' then octet_length(value) else 0 end;
    given pg_catalog.jsonb := options::jsonb;
    the_kind pg_catalog.text;
    locked gaia.job;
    summary gaia.job_steps;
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
    select * into summary from gaia.job_steps_of(the_subsystem, the_key);
    if summary.steps > 0 then
        select * into stored from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    the_kind := case when verb in ('record', 'start', 'forget', 'fail') then 'step' when verb in ('stop', 'resume') then 'all'
        when verb in ('declare', 'skip') then coalesce(stored.kind, 'step') else verb end;
    is_new := stored.name is null or stored.state in ('again', 'skipped') and the_kind not in ('all', 'first');
    result := gaia.flaw_in_step(locked, summary, stored, is_new, verb, the_kind, the_name, value, bytes, time_ms, given);
    if result is null and is_new and starts_with(the_name, 'undo:') then
        select format('the step ''%s'' needs no undo, so ''%s'' must not run', substr(the_name, 6), the_name) into result
        where not exists (select from gaia.step_by_name(the_subsystem, the_key, substr(the_name, 6)) step where gaia.is_outstanding(step));
    end if;
    if result is not null then
        answer := 'invalid';
    elsif verb in ('declare', 'skip') then
        select * into answer, result from gaia.write_change(locked, stored, verb, the_name, given ->> 'undo');
    elsif the_kind in ('all', 'first') then
        select * into answer, result from gaia.write_group(locked, summary, stored, verb, the_name, value::jsonb);
    elsif stored.state = 'withdrawn' then
        answer := stored.state;
    elsif stored.finished_at is not null then
        answer := gaia.replay_step(locked, summary, stored, verb, value, given ->> 'undo');
        result := stored.output;
    elsif verb = 'forget' then
        perform gaia.forget_step(locked, stored, value::bigint);
        answer := 'forgotten';
    elsif the_kind = 'step' then
        if verb = 'record' then
            result := gaia.flaw_in_result(summary, value, not is_new or starts_with(the_name, 'undo:'));
        end if;
        if result is not null then
            given := coalesce(given, '{}') || jsonb_build_object('output_error', result);
        end if;
        select * into answer, result from gaia.write_body(locked, summary, stored, verb, the_name, value, time_ms, given);
    else
        select * into answer, result from gaia.write_wait(locked, summary, stored, is_new, verb, the_name, value, time_ms, given);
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
    elsif written.answer = 'unstorable' then
        -- The error takes the caller's writes back, so no work is done that would be repeated.
        raise exception 'the result of the step ''%'' cannot be stored: %', name, written.result::json ->> 'message'
            using errcode = 'invalid_parameter_value';
    elsif written.answer <> 'succeeded' then
        raise exception '%', written.result using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Lets these steps of a locked job run again. They keep their rows, so that they are not new to a replay. A sleep keeps its end. A group
-- loses its row, because a replay that finds the row follows only the chosen branch.
create or replace function gaia.reopen_rows(locked gaia.job, names text[]) returns void
language plpgsql as $$
begin
    delete from gaia.step
    where key = locked.key and subsystem = locked.subsystem and name = any (names) and kind in ('all', 'first');
    update gaia.step
    set state = 'again', output = null, finished_at = null, steps_before = null, awaited_by = null, is_told = false, member_of = null,
        is_stopping = false, is_skipped = false, is_waived = false, failures = 0, failed_token = null, use_number = 0,
        -- An operator repeats an at-most-once step only if it has had no effect, or if its effect does not matter.
        is_in_doubt = state <> 'started' and gaia.is_uncertain(step)
    where key = locked.key and subsystem = locked.subsystem and name = any (names);
    perform gaia.count_steps(locked.subsystem, locked.key);
end $$;
