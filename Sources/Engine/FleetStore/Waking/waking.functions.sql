-- How a waiting job continues. A signal, the end of a child or of an upstream job adds a row to gaia.wake. The leader follows these rows,
-- and makes the jobs due. See waits.functions.sql and releasing.functions.sql.

-- Applies to a locked job what has happened since it last ran, such as a signal, a child's end or its run's cancellation. If the job is
-- waiting in steps, we make it due as soon as one of those waits is over.
create or replace function gaia.wake_job(the_subsystem text, the_key text) returns void
language plpgsql as $$
declare
    locked gaia.job;
    due timestamptz;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key;
    -- A signal sent while the erased job was being stored may still have its payload. So erase the job's steps and signals again.
    if locked.erased then
        perform gaia.erase_steps(locked);
    end if;
    -- A client may have asked for the result (gaia.add_waiter) just as the job ended, and so missed it. Publish the result again.
    if locked.finished_at is not null and exists (select from gaia.waiter where subsystem = the_subsystem and key = the_key) then
        perform gaia.publish_now(the_subsystem, the_key);
    end if;
    if locked.key is null or gaia.cancel_with_run(locked) or locked.steps = 0 and locked.ends_as is null then
        return;
    elsif locked.ends_as is not null then
        perform gaia.continue_ending(locked);
        return;
    end if;
    perform gaia.stop_children(locked);
    perform gaia.end_waits(locked);
    if locked.waits_for is distinct from 'step' then
        return;
    end if;
    select min(case state when 'waiting' then until else now() end) into due
    from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = locked.token and not is_told;
    if due < locked.not_before then
        perform gaia.make_due(the_subsystem, the_key, due);
        -- If its child needed an operator, the job's dependents saw this job as 'stopped'. It continues now, so they must check again.
        perform gaia.wake_dependents(the_subsystem, the_key)
        where exists (select from gaia.dependencies_on(the_subsystem || '/' || the_key) where progress = 'stopped');
    end if;
end $$;

-- Decides when to wake a job whose attempt ended to wait in a step. Call it in the transaction of `SQL.complete`, which sets no due time.
create or replace function gaia.suspend(the_subsystem text, the_key text, the_token bigint) returns void
language plpgsql as $$
declare
    the_reason text;
    has_resumed boolean;
begin
    -- Waiting is not a failure, so reset the job's attempts, age and crashes. Otherwise a job that runs for months would hit their limits.
    update gaia.job
    set attempt = 0, aged_from = null, crashes = 0, waited_token = case when ends_as is null then token else waited_token end,
        -- An attempt that began after the failover has come to a wait, so each step before that wait has its row again.
        undos_doubted = case when undos_doubted then ends_as is not null or gaia.may_have_ended(the_token) else false end
    where subsystem = the_subsystem and key = the_key and token = the_token and state = 'scheduled'
      and deferred_token is distinct from the_token
    returning resumed_token = token, case when ends_as is null then coalesce(
        (select reason from gaia.cancellation where subsystem = the_subsystem and key = the_key),
        gaia.run_cancel_reason(run, is_cleanup)) end into has_resumed, the_reason;
    if not found then
        return;
    elsif the_reason is not null then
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
    else
        perform gaia.wake_job(the_subsystem, the_key);
    end if;
end $$;

-- Locks the job that a row of gaia.wake names, if that job exists. Returns false if another transaction has locked it.
create or replace function gaia.can_wake(wake gaia.wake) returns boolean
language plpgsql as $$
begin
    return exists (select from gaia.job where subsystem = wake.subsystem and key = wake.key for no key update skip locked)
        or not exists (select from gaia.job where subsystem = wake.subsystem and key = wake.key);
end $$;

-- Processes a batch of gaia.wake for the leader. We skip locked jobs. If a row causes an error, we queue it again and report `failure`.
-- Half of the batch is the newest rows, so that a signal is not stuck behind the many rows of a cancelled or retried run.
create or replace function gaia.follow_wakes(rows_max integer, out followed integer, out has_more boolean, out failure text)
language plpgsql as $$
declare
    woken record;
begin
    followed := 0;
    -- Turn off notifications for the gaia.wake rows that we add here. Otherwise the leader would retry a failing row without a pause.
    -- It learns of the new rows from `has_more`.
    perform set_config('gaia.follows_wakes', 'on', true);
    for woken in
        with gone as (
            delete from gaia.wake
            where id = any (
                array(select id from gaia.wake where gaia.can_wake(wake) order by id limit rows_max - rows_max / 2 for update skip locked)
                || array(select id from gaia.wake where gaia.can_wake(wake) order by id desc limit rows_max / 2 for update skip locked))
            returning *
        )
        select subsystem, key, count(*) as rows, bool_or(upstream_key is null) as is_for_steps,
            array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys, count(upstream_key) > 0 as is_for_dependencies
        from gone group by subsystem, key order by min(id)
    loop
        begin
            -- gaia.can_wake could not lock a job that did not exist yet. That job may have been stored since, so we lock it here.
            perform from gaia.job where subsystem = woken.subsystem and key = woken.key for no key update skip locked;
            if not found and exists (select from gaia.job where subsystem = woken.subsystem and key = woken.key) then
                insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
                select distinct woken.subsystem, woken.key, * from unnest(woken.subsystems, woken.keys);
                continue;
            end if;
            perform set_config('gaia.is_held_up', 'off', true);
            if woken.is_for_steps then
                perform gaia.wake_job(woken.subsystem, woken.key);
            end if;
            if woken.is_for_dependencies then
                -- For a clean-up job we must search all that is upstream of it. We stop after 2,000 dependencies, so that other jobs
                -- are not held up. The leader's periodic review does the larger searches.
                perform gaia.settle_dependencies(woken.subsystem, woken.key, woken.subsystems, woken.keys, 2000);
            end if;
            -- A job whose children are locked has queued itself again: see gaia.wake_for_children.
            followed := followed + case current_setting('gaia.is_held_up') when 'on' then 0 else woken.rows end;
        exception when others then
            failure := format('%s/%s cannot continue: %s', woken.subsystem, woken.key, sqlerrm);
            insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
            select distinct woken.subsystem, woken.key, * from unnest(woken.subsystems, woken.keys);
        end;
    end loop;
    perform from gaia.wake order by id desc limit 1;
    has_more := found;
end $$;
