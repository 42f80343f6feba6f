-- Functions that resolve a job, or end its delay. Each takes effect when the caller's transaction commits.

-- Lets a locked job go on whose last indeterminate step an operator has resolved. `note` is the entry for its errors.
create or replace function gaia.go_on_after_decision(locked gaia.job, is_ending boolean, note jsonb) returns void
language plpgsql as $$
declare
    the_run constant text := (select run from gaia.job_family_of(locked.subsystem, locked.key));
    was_overdue constant boolean := (select deadline_at <= locked.finished_at from gaia.job_deadline_of(locked.subsystem, locked.key));
begin
    perform gaia.hold_schedules(array[the_run]);
    if not is_ending and gaia.overlapping_job(the_run) is not null then
        raise exception 'the job would go on beside %, and the ticks of its schedule must not overlap; resolve the step when that job '
            'has ended', gaia.overlapping_job(the_run) using errcode = 'invalid_parameter_value';
    end if;
    perform gaia.restart_jobs(array[locked.subsystem], array[locked.key], note);
    -- The operator decided about one step only. If somebody had asked to cancel the job, that request still applies.
    perform gaia.cancel(subsystem, key, reason, false) from gaia.cancellation_by_key(locked.subsystem, locked.key);
    -- So does its deadline, if that has interrupted the step.
    perform gaia.end_job(subsystem, key, 'discarded', gaia.error_of('deadline') || gaia.attempt_note(locked.attempt))
    from gaia.job_by_key(locked.subsystem, locked.key) job, gaia.step_summary(locked.subsystem, locked.key) steps
    where was_overdue and job.finished_at is null and steps.ends_as is null and gaia.needs_undo(job);
    perform gaia.rejoin_groups(array[locked.subsystem], array[locked.key]);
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
    steps record;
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
        perform gaia.replace_step_output(locked, step, the_output);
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
    select * into steps from gaia.step_summary(the_subsystem, the_key);
    if step is not null and steps.has_started_step then
        -- Another step is still indeterminate. The job's result shows its last error, so that error must name the next such step.
        update gaia.job
        set errors = gaia.with_error(gaia.with_error(errors, note), gaia.interrupted_step(subsystem, key) || gaia.attempt_note(attempt))
        where subsystem = the_subsystem and key = the_key;
    elsif step is null and steps.ends_as is not null then
        perform gaia.store_end(
            the_subsystem, the_key, decision, note, case decision when 'succeeded' then coalesce(the_output, 'null') end,
            drops => decision = 'discarded');
    elsif step is null then
        perform gaia.end_job(
            the_subsystem, the_key, decision, note, case decision when 'succeeded' then coalesce(the_output, 'null') end,
            drops => decision = 'discarded');
    else
        perform gaia.go_on_after_decision(locked, steps.ends_as is not null, note);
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
    waits_in_step boolean;
begin
    select waits_for is not null into waits_in_step from gaia.job
    where subsystem = the_subsystem and key = the_key and not_before > now() and (waits_for is null or waits_for = 'step')
    for no key update;
    if not found then
        return false;
    elsif waits_in_step then
        return gaia.end_sleep(the_subsystem, the_key);
    end if;
    perform gaia.make_due(the_subsystem, the_key, now());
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
    timing gaia.job_deadline;
    flaw text;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if not found then
        return null;
    end if;
    select * into timing from gaia.job_deadline_of(the_subsystem, the_key);
    flaw := case
        when locked.state = 'cancelled' then 'it is cancelled; send a job with a new key, or first retry it: '
            || gaia.shell_command('gaia job retry %s', the_job)
        when locked.finished_at is not null then format('it has ended as %s; to run it again, send a job with a new key', locked.state)
        when (select ends_as is not null from gaia.step_summary(the_subsystem, the_key))
            then 'it is ending; to run it again, send a job with a new key'
        when locked.state = 'running' then 'it is running'
        when locked.waits_for = 'step' then 'it waits in a step, and its handler decides how long; see: '
            || gaia.shell_command('gaia job explain %s', the_job)
        when locked.state = 'queued' or locked.not_before <= now()
            then 'it is due, so a worker can start it at any moment; cancel it, and send a job with a new key'
        when due >= timing.deadline_at then format('its deadline is at %s; choose an earlier time', gaia.time_text(timing.deadline_at))
        when due >= timing.expires_at and gaia.can_expire(locked.claimed_at, locked.started_at, timing.deadline_at)
            then format('it expires at %s; choose an earlier time', gaia.time_text(timing.expires_at)) end;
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
language sql stable as $$
    select (job.waits_for = 'step' and (select ends_as is null from gaia.step_summary(job.subsystem, job.key))) is true
$$;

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
