-- When a job that waits in its steps goes on. See waits.functions.sql, and waking.functions.sql for the leader's part.

-- Ends the waits of a locked job that are over, and stops the children that it no longer waits for. If the job is waiting in steps, we make
-- it due as soon as one of those waits is over. Returns whether locked children hold it up: see gaia.stop_children.
create or replace function gaia.continue_steps(locked gaia.job) returns boolean
language plpgsql as $$
declare
    summary gaia.job_steps;
    is_held_up boolean;
    due timestamptz;
begin
    select * into summary from gaia.job_steps_of(locked.subsystem, locked.key);
    if summary.ending is not null then
        return gaia.continue_ending(locked, summary);
    elsif summary.steps = 0 then
        return false;
    end if;
    is_held_up := (gaia.stop_children(locked, summary)).is_held_up;
    perform gaia.end_waits(locked, summary);
    if locked.waits_for is distinct from 'step' then
        return is_held_up;
    end if;
    select min(case state when 'waiting' then until else now() end) into due
    from gaia.step where key = locked.key and subsystem = locked.subsystem and awaited_by = locked.token and not is_told;
    if due < locked.not_before then
        perform gaia.make_due(locked.subsystem, locked.key, due);
        -- If its child needed an operator, the job's dependents saw this job as 'stopped'. It continues now, so they must check again.
        perform gaia.wake_dependents(locked.subsystem, locked.key)
        where exists (select from gaia.dependencies_on(locked.subsystem || '/' || locked.key) where progress = 'stopped');
    end if;
    return is_held_up;
end $$;

-- Decides when to wake a job whose attempt ended to wait in a step. Call it in the transaction of `SQL.complete`, which sets no due time.
create or replace function gaia.suspend(the_subsystem text, the_key text, the_token bigint) returns void
language plpgsql as $$
declare
    locked gaia.job;
    the_reason pg_catalog.text;
    has_resumed boolean;
begin
    perform from gaia.job where subsystem = the_subsystem and key = the_key and token = the_token and state = 'scheduled' for no key update;
    if not found then
        return;
    end if;
    insert into gaia.job_steps as summary (subsystem, key, waited_token) values (the_subsystem, the_key, the_token)
    on conflict (key, subsystem) do update
    set waited_token = case when summary.ending is null then the_token else summary.waited_token end,
        -- An attempt that began after the failover has come to a wait, so each step before that wait has its row again.
        undos_doubted = case when summary.undos_doubted then summary.ending is not null or gaia.may_have_ended(the_token) else false end
    where summary.deferred_token is distinct from the_token
    returning resumed_token = the_token, case when ending is null then coalesce(
        (select reason from gaia.cancellation where subsystem = the_subsystem and key = the_key),
        (select gaia.run_cancel_reason(run, is_cleanup) from gaia.job_family where key = the_key and subsystem = the_subsystem)) end
    into has_resumed, the_reason;
    if not found then
        return;
    end if;
    -- Waiting is not a failure, so reset the job's attempts, age and crashes. Otherwise a job that runs for months would hit their limits.
    update gaia.job set attempt = 0, aged_from = null, crashes = 0, is_plain = false
    where subsystem = the_subsystem and key = the_key returning * into locked;
    if the_reason is not null then
        perform gaia.cancel(the_subsystem, the_key, the_reason, false);
    elsif has_resumed then
        perform gaia.make_due(the_subsystem, the_key, now());
    elsif exists (select from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = the_token and is_told) then
        -- We told this attempt that a wait is over, but it still ended to wait. It may have missed our answer, so we run the job now.
        perform gaia.make_due(the_subsystem, the_key, now());
    elsif not exists (select from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = the_token)
        or gaia.may_have_ended(the_token) then
        -- A failover may have lost the rows of gaia.step that say what this attempt waits for, so nothing might wake the job.
        -- We run the job again in a second, and that attempt writes the rows again.
        perform gaia.make_due(the_subsystem, the_key, now() + interval '1 second');
    elsif gaia.continue_steps(locked) then
        perform gaia.wake_later(the_subsystem, the_key);
    end if;
end $$;
