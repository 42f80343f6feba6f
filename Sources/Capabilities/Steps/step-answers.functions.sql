-- What steps answer when the door asks about a job: see Door.swift.

-- Returns the error for a step that has begun, has no result and must not be repeated. Returns null if the job has no such step.
create or replace function gaia.interrupted_step(the_subsystem text, the_key text) returns jsonb
language plpgsql stable as $$
begin
    return (
        select gaia.new_error('unsafe', 'step.indeterminate', format(
            'the step ''%s'' has begun, has no result, and must not be repeated',
            (select min(name) from gaia.steps_of(the_subsystem, the_key) where state = 'started')))
        from gaia.job_steps where key = the_key and subsystem = the_subsystem and steps_started > 0);
end $$;

-- Returns the error for a step that keeps its job from running again, or null.
create or replace function gaia.step_refusal(the_subsystem text, the_key text) returns jsonb
language plpgsql stable as $$
begin
    return (
        select case when steps_started > 0 then gaia.interrupted_step(the_subsystem, the_key) else (
            select gaia.new_error('unsafe', 'step.undecodable', flaw)
            from (select gaia.unknown_step(the_subsystem, the_key) offset 0) checked (flaw) where flaw is not null) end
        from gaia.job_steps where key = the_key and subsystem = the_subsystem);
end $$;

-- Whether a job has stopped because its replay has skipped a recorded step or cannot decode its result, as after a deploy. It has done
-- nothing unsafe, so any retry or cancellation can take it, although it is indeterminate.
create or replace function gaia.has_skipped_step(job gaia.job) returns boolean
language sql stable as $$
    select job.state = 'indeterminate' and ((gaia.last_error(job.errors)).code in ('step.skipped', 'step.undecodable')) is true
        and gaia.has_only_settled_steps(job.subsystem, job.key)
$$;

create or replace function gaia.has_only_settled_steps(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return (select ending is null and steps > 0 and steps_started = 0 from gaia.job_steps_of(the_subsystem, the_key));
end $$;

create or replace function gaia.has_steps(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return (select steps > 0 from gaia.job_steps_of(the_subsystem, the_key));
end $$;

-- Whether a job has failed or was interrupted in a step, and must run undos if an operator cancels it.
create or replace function gaia.has_failed_with_undos(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    return not job.is_dropped and (
        select coalesce(gaia.state_of_end(ends_as), job.state) = 'discarded' or job.state = 'indeterminate' and steps_started > 0
        from gaia.job_steps_of(job.subsystem, job.key)) and gaia.needs_undo(job);
end $$;

-- Call this before the ledger ends a locked job. Returns true if the job cannot end yet: see gaia.postpone_end.
create or replace function gaia.wind_down(locked gaia.job, new_state text, error jsonb, the_output text, drops boolean) returns boolean
language plpgsql as $$
declare
    summary gaia.job_steps;
begin
    select * into summary from gaia.job_steps_of(locked.subsystem, locked.key);
    -- If its end was decided before, the job was counted then.
    if summary.steps > 0 and locked.state <> 'running' and locked.finished_at is null and summary.ending is null then
        insert into gaia.uncounted_end (type, state) values (locked.type, new_state);
    end if;
    -- A job without steps may have had some that a failover has lost.
    if new_state = 'indeterminate' or not (summary.steps > 0 or summary.steps_doubted or locked.state = 'running') then
        return false;
    end if;
    return gaia.postpone_end(locked, summary, new_state, error, the_output, drops);
end $$;

-- A locked job is about to end in `new_state`. If that is 'indeterminate', it goes on ending after the operator's decision.
create or replace function gaia.close_ending(the_subsystem text, the_key text, new_state text) returns void
language plpgsql as $$
begin
    update gaia.job_steps
    set ending = case new_state when 'indeterminate' then ending end, ends_as = case new_state when 'indeterminate' then ends_as end,
        ending_error = case new_state when 'indeterminate' then ending_error end, ending_since = null
    where key = the_key and subsystem = the_subsystem and ending is not null;
end $$;

-- The attempt of a locked job began before a failover or a restore, so the database may have forgotten some of its steps. If the job runs
-- again, it stops before each step that must not be repeated, until an operator confirms that the step did not run.
create or replace function gaia.doubt_steps(running gaia.job) returns void
language plpgsql as $$
begin
    insert into gaia.job_steps as summary (subsystem, key, steps_doubted, undos_doubted)
    values (running.subsystem, running.key, true, gaia.may_have_lost_steps(running.token) is true)
    on conflict (key, subsystem) do update set steps_doubted = true, undos_doubted = summary.undos_doubted or excluded.undos_doubted;
    perform gaia.attach(array[running.subsystem], array[running.key]);
end $$;

-- Lists the steps that must hear of a job's end: they wait for its result, or for it to stop.
create or replace function gaia.calls_to_wake(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$
    select * from gaia.calls_of(the_subsystem, the_key) step
    where (step.state in ('waiting', 'again') or step.is_stopping) and (select is_called from gaia.job_family_of(the_subsystem, the_key))
$$;

-- Whether a step of another job has called this one. PostgreSQL inlines it.
create or replace function gaia.has_callers(the_subsystem text, the_key text) returns table (has_callers boolean)
language sql stable as $$ select exists (select from gaia.calls_of(the_subsystem, the_key)) $$;

-- Wakes the callers of those of the given jobs that have succeeded.
create or replace function gaia.wake_callers_of(subsystems text[], keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan as $$
begin
    perform gaia.wake_later(step.subsystem, step.key)
    from unnest(subsystems, keys) as given (subsystem, key), lateral (
        select * from gaia.calls_to_wake(given.subsystem, given.key) offset 0) step
    where (select job.state = 'succeeded' from gaia.job_by_key(step.child_subsystem, step.child_key) job);
end $$;

-- Wakes the callers of a job that has ended. A caller may also be waiting to stop a job that was indeterminate and goes on. If the job has
-- failed or was cancelled, we withdraw its waits.
create or replace function gaia.wake_relatives(old gaia.job, new gaia.job) returns void
language plpgsql as $$
begin
    if new.finished_at is null and old.state <> 'indeterminate' then
        return;
    end if;
    perform gaia.wake_later(subsystem, key) from gaia.calls_to_wake(new.subsystem, new.key);
    if new.state in ('discarded', 'cancelled') then
        perform gaia.withdraw_waits(new) from gaia.job_steps where key = new.key and subsystem = new.subsystem and steps > 0;
    end if;
end $$;

-- These locked jobs are about to run again. One whose end was decided goes on ending instead, with a new replay if it winds down.
create or replace function gaia.resume_endings(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    with resumed as (
        update gaia.job_steps set ending = case ending when 'replayed' then 'undoing' else ending end, ending_since = now()
        where ctid = any (array(
            select (select ctid from gaia.job_steps where key = given.key and subsystem = given.subsystem and ending is not null)
            from unnest(subsystems, keys) as given (subsystem, key)))
        returning subsystem, key
    )
    insert into gaia.wake (subsystem, key) select subsystem, key from resumed;
end $$;

-- Removes the texts of an erased job from its steps, its signals, and the steps that have called it.
create or replace function gaia.erase_steps(job gaia.job) returns void
language plpgsql as $$
begin
    update gaia.step set state = 'erased', output = null
    where key = job.key and subsystem = job.subsystem and state = 'succeeded' and output <> 'null' and kind not in ('all', 'first');
    update gaia.step set output = gaia.erased_output(state, output)
    where key = job.key and subsystem = job.subsystem and output <> gaia.erased_output(state, output) and kind not in ('all', 'first');
    update gaia.signal set payload = null where key = job.key and subsystem = job.subsystem and payload <> 'null';
    if (select is_called from gaia.job_family_of(job.subsystem, job.key)) then
        update gaia.step set output = gaia.erased_output(state, output)
        where child_key = job.key and child_subsystem = job.subsystem and output <> gaia.erased_output(state, output);
    end if;
end $$;

-- A person is erased from a locked job. With `is_complete`, the job is cancelled at once, whatever end was decided before.
create or replace function gaia.erase_ending(job gaia.job, is_complete boolean) returns void
language plpgsql as $$
begin
    if is_complete then
        perform gaia.close_ending(job.subsystem, job.key, 'cancelled');
    else
        update gaia.job_steps set ending_error = gaia.without_message(ending_error)
        where key = job.key and subsystem = job.subsystem and ending_error is not null;
    end if;
end $$;

-- Deletes the steps of deleted jobs.
create or replace function gaia.delete_steps(the_subsystem text, keys text[]) returns void
language plpgsql as $$
declare
    with_steps pg_catalog.text[];
begin
    with deleted as (delete from gaia.job_steps where key = any (keys) and subsystem = the_subsystem returning key, steps)
    select array_agg(key) into with_steps from deleted where steps > 0;
    if with_steps is not null then
        delete from gaia.step where key = any (with_steps) and subsystem = the_subsystem;
    end if;
end $$;

create or replace function gaia.step_progress(the_subsystem text, the_key text) returns table (steps integer, waited_token bigint)
language sql stable as $$ select steps, waited_token from gaia.job_steps_of(the_subsystem, the_key) $$;
