-- Functions that resolve a job, or end its delay. Each takes effect when the caller's transaction commits.

-- Applies an operator's decision to an indeterminate step of a locked job: a step that has begun and has no result.
-- If `the_step` is null, the decision is about the whole job. We then change nothing, but refuse 'succeeded' if a step is indeterminate.
create or replace function gaia.resolve_step(job gaia.job, the_step text, decision text, the_output text) returns void
language plpgsql as $$
declare
    bytes_max constant integer := (gaia.step_limits()).output_bytes;
    started constant text[] := array(
        select name from gaia.step where key = job.key and subsystem = job.subsystem and state = 'started' order by number);
    job_name constant text := job.subsystem || '/' || job.key;
    flaw constant text := case
        when the_step is null then case when started <> '{}' and decision <> 'discarded' then format(
            'the step ''%s'' of %s has begun and has no result; decide about it: %s',
            started[1], job_name, gaia.shell_command('gaia job resolve %s --step %s --as %s', job_name, started[1], decision)) end
        when decision = 'discarded' then format(
            'the step ''%s'' cannot be discarded; to discard the whole job, name no step', left(the_step, 200))
        when the_step <> all (started) then format('%s has no indeterminate step ''%s''; %s', job_name, left(the_step, 200),
            case started when '{}' then 'decide about the whole job, without a step'
                else 'name ''' || array_to_string(started[:10], ''' or ''') || '''' end)
        when octet_length(the_output) > bytes_max then format(
            'the result of the step ''%s'' has %s bytes, and the limit is %s; give a reference instead',
            the_step, octet_length(the_output), bytes_max) end;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    elsif the_step is null then
        return;
    end if;
    update gaia.step set state = 'succeeded', output = coalesce(the_output, 'null'), finished_at = now()
    where key = job.key and subsystem = job.subsystem and name = the_step;
    perform gaia.count_steps(job.subsystem, job.key);
end $$;

-- Resolves an indeterminate job: its worker died, and the job must not be repeated blindly. The operator decides that it
-- succeeded (with this output) or that it failed. With `step`, the decision is about that step, and the job goes on when no other step is
-- indeterminate. To run the job or the step again, use gaia.retry. If the handler then cannot decode the step's output, resolve it again.
--   select gaia.resolve('shop', 'order-17', 'succeeded', '{"payment": 4711}', step => 'charge');
-- Returns 'resolved', the job's state, or 'unknown'. A decision that does not fit the steps is an error: invalid_parameter_value (22023).
create or replace function gaia.resolve(
    the_subsystem text, the_key text, decision text, the_output text default null, the_reason text default '', step text default null
) returns text
language plpgsql as $$
declare
    locked gaia.job;
    note jsonb;
begin
    if decision is null or decision not in ('succeeded', 'discarded') then
        raise exception 'the decision must be succeeded or discarded, not %; to run the job again, retry it', coalesce(decision, 'null')
            using errcode = 'invalid_parameter_value';
    elsif the_output is not null and decision <> 'succeeded' then
        raise exception 'an output needs the decision succeeded; leave it out' using errcode = 'invalid_parameter_value';
    end if;
    -- This cast raises an error unless the output is valid JSON. We need that, because the output becomes part of the job's result.
    perform the_output::json;
    locked := gaia.job_to_decide(the_subsystem, the_key);
    if gaia.why_ended(locked.state, locked.errors) = 'undecodable-step' and step is not null and the_output is not null then
        -- The handler could not decode the step's output. Make the step indeterminate again, so that gaia.resolve_step can replace it.
        update gaia.step set state = 'started', output = null, finished_at = null
        where key = the_key and subsystem = the_subsystem and name = resolve.step and kind = 'step' and state = 'succeeded';
        perform gaia.resolve_step(locked, step, decision, the_output);
        if gaia.retry(the_subsystem, the_key) <> 'retried' then
            raise exception '%/% cannot run again; see: %', the_subsystem, the_key,
                gaia.shell_command('gaia job explain %s', the_subsystem || '/' || the_key) using errcode = 'invalid_parameter_value';
        end if;
        return 'resolved';
    elsif locked.state is distinct from 'indeterminate' then
        return coalesce(locked.state, 'unknown');
    end if;
    perform gaia.resolve_step(locked, step, decision, the_output);
    note := jsonb_strip_nulls(jsonb_build_object('attempt', locked.attempt, 'step', step)) || gaia.new_error('resolved', 'resolved', left(
        coalesce('the step ''' || step || ''' was ', '') || 'resolved by an operator: ' || decision
            || coalesce(', ' || nullif(the_reason, ''), ''), 500));
    if step is not null and locked.steps_started > 1 then
        -- Another step is still indeterminate. The job's result shows its last error, so that error must name the next such step.
        update gaia.job set errors = gaia.with_error(gaia.with_error(errors, note), gaia.error_of(subsystem, key, 'step', attempt, null))
        where subsystem = the_subsystem and key = the_key;
    elsif step is null then
        perform gaia.end_job(
            the_subsystem, the_key, decision, note, case decision when 'succeeded' then coalesce(the_output, 'null') end,
            drops => decision = 'discarded');
    else
        perform gaia.restart_jobs(array[the_subsystem], array[the_key], note);
        -- The operator decided about one step only. If somebody had asked to cancel the job, that request still applies.
        perform gaia.cancel(the_subsystem, the_key, reason, false) from gaia.cancellation where subsystem = the_subsystem and key = the_key;
        perform gaia.rejoin_groups(array[the_subsystem], array[the_key]);
    end if;
    return 'resolved';
end $$;

-- Whether a job waits only for a time, so that gaia.run_now can end its wait: it is delayed, waits for a retry, or sleeps.
create or replace function gaia.can_run_now(job gaia.job) returns boolean
language sql stable as $$
    select (job.state in ('scheduled', 'retrying') and job.not_before > now()
        and (job.waits_for is null or gaia.wait_of(job.subsystem, job.key, job.waits_for) = 'sleeping')) is true
$$;

-- Makes a job due now if it is delayed, waits for its next attempt, or sleeps in a step. Returns false if it does not wait for a time.
-- Raises invalid_parameter_value (22023) if the job waits only for signals or calls, because it would wait again at once.
create or replace function gaia.run_now(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
declare
    awaited gaia.step;
begin
    perform from gaia.job
    where subsystem = the_subsystem and key = the_key and not_before > now() and (waits_for is null or waits_for = 'step')
    for no key update;
    if not found then
        return false;
    end if;
    select * into awaited from gaia.awaited_steps(the_subsystem, the_key) order by kind = 'sleep' desc, number limit 1;
    if not found and (select waited_token = token from gaia.job where subsystem = the_subsystem and key = the_key and is_undoing) then
        -- The job was cancelled, and waits for its children to stop before it undoes its steps.
        return false;
    elsif not found then
        perform gaia.make_due(the_subsystem, the_key, now());
    elsif awaited.kind = 'sleep' then
        update gaia.step set until = now()
        where key = the_key and subsystem = the_subsystem and awaited_by = awaited.awaited_by and kind = 'sleep' and state = 'waiting';
        perform gaia.wake_job(the_subsystem, the_key);
    else
        raise exception '%/% cannot run now: its step ''%'' waits for %', the_subsystem, the_key, awaited.name, case awaited.kind
            when 'signal' then 'a signal; add --payload if the handler reads one, and send it with: '
                || gaia.shell_command('gaia job signal %s %s', the_subsystem || '/' || the_key, awaited.signal)
            else 'another job; see: ' || gaia.shell_command('gaia job explain %s', awaited.child_subsystem || '/' || awaited.child_key) end
            using errcode = 'invalid_parameter_value';
    end if;
    return true;
end $$;
