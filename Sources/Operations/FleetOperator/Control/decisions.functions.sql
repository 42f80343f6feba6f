-- Functions that resolve a job, or end its delay. Each takes effect when the caller's transaction commits.

-- Returns why an operator's decision does not fit the steps of a job, or null. If `the_step` is null, it is about the whole job.
create or replace function gaia.flaw_in_decision(job gaia.job, the_step text, decision text, the_output text) returns text
language plpgsql stable as $$
declare
    bytes_max constant integer := (gaia.step_limits()).output_bytes;
    job_name constant text := job.subsystem || '/' || job.key;
    started constant text[] := array(select name from gaia.steps_of(job.subsystem, job.key) where state = 'started' order by number);
    -- The steps that an operator can give a result. The handler has seen a recorded failure, so that must stay unless the job winds down.
    undecided constant text[] := started || array(
        select name from gaia.steps_of(job.subsystem, job.key) step
        where state <> 'started' and gaia.is_uncertain(step) and (job.is_undoing or state <> 'failed') and not starts_with(name, 'undo:')
        order by number
    ) || array(select 'undo:' || name from gaia.outstanding_undos(job.subsystem, job.key) where job.is_undoing);
    named gaia.step;
begin
    select * into named from gaia.step_by_name(job.subsystem, job.key, the_step);
    return case
        when the_step is null then case
            when decision = 'skipped' then 'only a step can be skipped; name it with --step'
            when decision = 'discarded' then null
            when started <> '{}' then format('the step ''%s'' of %s has begun and has no result; decide about it: %s',
                started[1], job_name, gaia.shell_command('gaia job resolve %s --step %s --as %s', job_name, started[1], decision))
            when job.is_undoing then format('%s winds down, so it cannot succeed; decide about one of its steps; see: %s',
                job_name, gaia.shell_command('gaia job explain %s', job_name)) end
        when decision = 'discarded' then format(
            'the step ''%s'' cannot be discarded; to discard the whole job, name no step', left(the_step, 200))
        when decision = 'skipped' then case
            when starts_with(the_step, 'undo:') and named.state is distinct from 'started' then format(
                'an undo cannot be skipped; to go on without it, skip its step: %s',
                gaia.shell_command('gaia job resolve %s --step %s --as skipped', job_name, left(substr(the_step, 6), 200)))
            when named.name is null then format('%s has no step ''%s''; see: %s',
                job_name, left(the_step, 200), gaia.shell_command('gaia job steps %s', job_name))
            when named.kind in ('all', 'first') then format('''%s'' is a group of branches; skip one of its steps instead', the_step) end
        when named.kind = 'signal' then format(
            'the step ''%s'' waits for a signal, so it cannot be given a result; see: %s',
            the_step, gaia.shell_command('gaia job explain %s', job_name))
        -- An undo needs the result of its step, so an operator can correct that. But we never replace a result by nothing.
        when job.is_undoing and gaia.is_outstanding(named) and the_output is null then format(
            'the step ''%s'' has a result already; to replace it, add --output, and if you have undone it by hand, name ''undo:%s''',
            the_step, the_step)
        when the_step <> all (undecided) and (job.is_undoing and gaia.is_outstanding(named)) is not true then format(
            '%s has no indeterminate step ''%s''; %s', job_name, left(the_step, 200),
            case undecided when '{}' then 'decide about the whole job, without a step'
                else 'name ''' || array_to_string(undecided[:10], ''' or ''') || '''' end)
        when octet_length(the_output) > bytes_max then format(
            'the result of the step ''%s'' has %s bytes, and the limit is %s; give a reference instead',
            the_step, octet_length(the_output), bytes_max) end;
end $$;

-- Applies an operator's decision to a step of a locked job, or raises an error if it does not fit. If `the_step` is null, we only check it.
create or replace function gaia.resolve_step(job gaia.job, the_step text, decision text, the_output text) returns void
language plpgsql as $$
declare
    flaw constant text := gaia.flaw_in_decision(job, the_step, decision, the_output);
    its_undo gaia.step;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    elsif the_step is null then
        return;
    elsif decision = 'skipped' then
        perform gaia.skip_step(job, the_step);
        return;
    end if;
    -- An undo that was done by hand may have no row yet.
    insert into gaia.step (subsystem, key, name, number, kind, state, token, output, started_at, finished_at)
    values (job.subsystem, job.key, the_step, job.steps + 1, 'step', 'succeeded', job.token, coalesce(the_output, 'null'), now(), now())
    on conflict (key, subsystem, name) do update
    set state = 'succeeded', output = excluded.output, finished_at = now(), is_in_doubt = false, member_of = null;
    -- If the step's undo has failed with the old result, it runs again with the new one. That is a correction, so rule 1 decides its key.
    select * into its_undo from gaia.step_by_name(job.subsystem, job.key, 'undo:' || the_step) where state = 'failed';
    if found then
        update gaia.job stored set revisions = gaia.with_revision(revisions, array[its_undo.name])
        where stored.subsystem = job.subsystem and stored.key = job.key and gaia.gets_new_key(its_undo, false, true);
        perform gaia.reopen_rows(job, array[its_undo.name]);
    end if;
    perform gaia.count_steps(job.subsystem, job.key);
end $$;

-- Resolves an indeterminate job: its worker died, and the job must not be repeated blindly. The operator decides that it
-- succeeded (with this output) or that it failed. With `step`, the decision is about that step, and the job goes on when no other step is
-- indeterminate. To run the job or the step again, use gaia.retry. If the handler then cannot decode the step's output, resolve it again.
-- That also works while the job is stuck in winding down, and the step's undo has not run.
-- A step can also be 'skipped': see gaia.skip_step. A job that is discarded winds down first, unless it has got stuck in doing that.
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
    if decision is null or decision not in ('succeeded', 'discarded', 'skipped') then
        raise exception 'the decision must be succeeded, discarded or skipped, not %; to run the job again, retry it',
            coalesce(decision, 'null') using errcode = 'invalid_parameter_value';
    elsif the_output is not null and decision <> 'succeeded' then
        raise exception 'an output needs the decision succeeded; leave it out' using errcode = 'invalid_parameter_value';
    end if;
    -- This cast raises an error unless the output is valid JSON. We need that, because the output becomes part of the job's result.
    perform the_output::json;
    locked := gaia.job_to_decide(the_subsystem, the_key);
    if gaia.why_ended(locked.state, locked.errors) = 'undecodable-step' and step is not null and the_output is not null then
        -- The step's output does not decode, or was not stored. Make the step indeterminate, so that gaia.resolve_step can replace it.
        update gaia.step set state = 'started', output = null, finished_at = null
        where key = the_key and subsystem = the_subsystem and name = resolve.step and kind in ('step', 'call')
          and state in ('succeeded', 'unstorable');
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
    if step is not null and exists (select from gaia.job_by_key(the_subsystem, the_key) where steps_started > 0) then
        -- Another step is still indeterminate. The job's result shows its last error, so that error must name the next such step.
        update gaia.job set errors = gaia.with_error(gaia.with_error(errors, note), gaia.error_of(subsystem, key, 'step', attempt, null))
        where subsystem = the_subsystem and key = the_key;
    elsif step is null and locked.ends_as is not null then
        perform gaia.store_end(
            the_subsystem, the_key, decision, note, case decision when 'succeeded' then coalesce(the_output, 'null') end,
            drops => decision = 'discarded');
    elsif step is null then
        perform gaia.end_job(
            the_subsystem, the_key, decision, note, case decision when 'succeeded' then coalesce(the_output, 'null') end,
            drops => decision = 'discarded');
    else
        perform gaia.hold_schedules(array[locked.run]);
        if locked.ends_as is null and gaia.overlapping_job(locked.run) is not null then
            raise exception 'the job would go on beside %, and the ticks of its schedule must not overlap; resolve the step when that job '
                'has ended', gaia.overlapping_job(locked.run) using errcode = 'invalid_parameter_value';
        end if;
        perform gaia.restart_jobs(array[the_subsystem], array[the_key], note);
        -- The operator decided about one step only. If somebody had asked to cancel the job, that request still applies.
        perform gaia.cancel(the_subsystem, the_key, reason, false) from gaia.cancellation where subsystem = the_subsystem and key = the_key;
        -- So does its deadline, if that has interrupted the step.
        perform gaia.end_job(subsystem, key, 'discarded', gaia.error_of(subsystem, key, 'deadline', locked.attempt, null))
        from gaia.job_by_key(the_subsystem, the_key) job
        where locked.deadline_at <= locked.finished_at and job.finished_at is null and job.ends_as is null and gaia.needs_undo(job);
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
    if awaited.kind in ('all', 'first') or not found and exists (
        select from gaia.job where subsystem = the_subsystem and key = the_key and ends_as is not null and waits_for = 'step') then
        -- The job waits for children that are being stopped.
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

-- Moves a job that is delayed, or waits for its next attempt, to another time. A time in the past means now. A job that waits for other
-- jobs still waits for them, and does not start before this time either. Returns the time, or null if there is no such job.
--   select gaia.reschedule('shop', 'reminder-17', now() + interval '2 days');
-- Raises invalid_parameter_value (22023) if the job cannot move, and says why.
create or replace function gaia.reschedule(the_subsystem text, the_key text, wanted timestamptz) returns timestamptz
language plpgsql as $$
declare
    the_job constant text := the_subsystem || '/' || the_key;
    due constant timestamptz := greatest(wanted, now());
    locked gaia.job;
    flaw text;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if not found then
        return null;
    end if;
    flaw := case
        when locked.state = 'cancelled' then 'it is cancelled; send a job with a new key, or first retry it: '
            || gaia.shell_command('gaia job retry %s', the_job)
        when locked.finished_at is not null then format('it has ended as %s; to run it again, send a job with a new key', locked.state)
        when locked.ends_as is not null then 'it is ending; to run it again, send a job with a new key'
        when locked.state = 'running' then 'it is running'
        when locked.waits_for = 'step' then 'it waits in a step, and its handler decides how long; see: '
            || gaia.shell_command('gaia job explain %s', the_job)
        when locked.state = 'queued' or locked.not_before <= now()
            then 'it is due, so a worker can start it at any moment; cancel it, and send a job with a new key'
        when due >= locked.deadline_at then format('its deadline is at %s; choose an earlier time', gaia.time_text(locked.deadline_at))
        when due >= locked.expires_at and gaia.can_expire(locked)
            then format('it expires at %s; choose an earlier time', gaia.time_text(locked.expires_at)) end;
    if flaw is not null then
        raise exception '% cannot be moved: %', the_job, flaw using errcode = 'invalid_parameter_value';
    elsif locked.waits_for = 'jobs' then
        update gaia.job set due_at = due where subsystem = the_subsystem and key = the_key;
    else
        perform gaia.make_due(the_subsystem, the_key, due);
    end if;
    return due;
end $$;

-- Whether a job waits in a step, so that gaia.wake_now can replay it. A job whose end is decided runs no more of its handler.
create or replace function gaia.can_wake_now(job gaia.job) returns boolean
language sql stable as $$ select (job.waits_for = 'step' and job.ends_as is null) is true $$;

-- Makes a job that waits in steps due now, and leaves its waits open. So its handler is replayed, and the job meets the code of a deploy.
--   select gaia.wake_now('shop', 'order-17');
-- Returns false if the job does not wait in a step.
create or replace function gaia.wake_now(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
declare
    locked gaia.job;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if locked.not_before > now() and gaia.can_wake_now(locked) then
        perform gaia.make_due(the_subsystem, the_key, now());
    end if;
    return gaia.can_wake_now(locked);
end $$;
