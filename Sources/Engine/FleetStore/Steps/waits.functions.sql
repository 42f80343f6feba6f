-- Waits: a job that sleeps, waits for a signal or calls a child ends its attempt, and continues in a later one.
--
-- Such a job is 'scheduled' with waits_for = 'step'. It is due when the first time limit of its waits runs out. Whatever can end a wait
-- earlier adds a row to gaia.wake in its own transaction, and the leader then makes the job due. So sending a signal or ending a child
-- never locks the waiting job, and no wake-up is lost.

-- Lists a job's waiting steps, the earliest timeout first. Returns no rows if the job is already due.
create or replace function gaia.awaited_steps(the_subsystem text, the_key text) returns setof gaia.step
language plpgsql stable as $$
declare
    the_token constant bigint := (
        select token from gaia.job
        where subsystem = the_subsystem and key = the_key and waits_for = 'step' and not_before > now());
begin
    if the_token is not null then
        return query select * from gaia.step
        where key = the_key and subsystem = the_subsystem and awaited_by = the_token and state = 'waiting'
        order by until, number;
    end if;
end $$;

-- Returns what a job's steps wait for: 'awaiting-signal', 'awaiting-call' or 'sleeping'. If several apply, we return the first in this
-- list. Returns null if the job does not wait in a step.
create or replace function gaia.step_wait_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (
        select case when bool_or(kind = 'signal') then 'awaiting-signal' when bool_or(kind = 'call') then 'awaiting-call'
            when count(*) > 0 then 'sleeping' end
        from gaia.awaited_steps(the_subsystem, the_key));
end $$;

-- Asks the leader to check, after this transaction commits, whether a job can continue.
create or replace function gaia.wake_later(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key) values (the_subsystem, the_key);
end $$;

-- Finishes each waiting step of a locked job whose sleep is over, whose signal came or timed out, or whose child ended. `only_name` limits
-- this to one step. Only steps that the last attempt reached get signals, because a deploy may have removed the others from the handler.
create or replace function gaia.end_waits(locked gaia.job, only_name text default null) returns void
language plpgsql as $$
declare
    wait gaia.step;
    bytes bigint := 0;
    is_erased boolean;
    -- The names of the job's unread signals. We load them once, so that thousands of waits do not each search gaia.signal.
    unread pg_catalog.text[];
    place integer;
begin
    for wait in
        select * from gaia.step where key = locked.key and subsystem = locked.subsystem and name = only_name and state = 'waiting'
        union all
        select * from gaia.step where only_name is null and key = locked.key and subsystem = locked.subsystem and state = 'waiting'
        order by number
    loop
        if wait.kind = 'call' then
            select case when child.state <> 'succeeded' then 'failed' when child.details_removed then 'removed' else child.state end,
                case child.state when 'succeeded' then child.output
                    else (gaia.result_error(child.errors) || jsonb_build_object('state', child.state))::text end,
                gaia.is_erased(child)
            into wait.state, wait.output, is_erased
            from gaia.job child
            where subsystem = wait.child_subsystem and key = wait.child_key and state in ('succeeded', 'discarded', 'cancelled');
            continue when not found;
            -- The child was cancelled only because another of its callers stopped. This job still needs it, so it must call it again.
            if only_name is null and locked.finished_at is null and gaia.is_orphan(wait.child_subsystem, wait.child_key) then
                update gaia.step set state = 'again' where key = locked.key and subsystem = locked.subsystem and name = wait.name;
                continue;
            end if;
            if is_erased and wait.state <> 'removed' then
                wait.output := gaia.erased_output(wait.state, wait.output);
            end if;
        elsif wait.kind = 'signal' then
            continue when wait.token <> locked.token;
            if unread is null then
                unread := array(select name from gaia.signal where key = locked.key and subsystem = locked.subsystem and read_by is null);
            end if;
            place := array_position(unread, wait.signal);
            continue when place is null and coalesce(wait.until > now(), true);
            -- Find the signal's row by its key, not by ctid. Retention can update the row without locking the job, which changes its ctid.
            update gaia.signal set read_by = wait.name
            where (key, subsystem, signal_key) = (
                select key, subsystem, signal_key from gaia.signal
                where key = locked.key and subsystem = locked.subsystem and name = wait.signal and read_by is null
                  and coalesce(sent_at <= wait.until, true)
                order by number
                limit 1)
            returning payload into wait.output;
            wait.state := case when found and wait.output is null then 'erased' when found then 'succeeded'
                when wait.until <= now() then 'timed-out' end;
            continue when wait.state is null;
            if found and place is not null then
                unread[place] := null;
            end if;
        else
            continue when wait.until > now();
            wait.state := 'succeeded';
        end if;
        if locked.step_bytes + bytes + octet_length(wait.output) > (gaia.step_limits()).total_bytes then
            wait.state := 'too-large';
            wait.output := null;
        end if;
        update gaia.step
        set state = wait.state, output = wait.output, finished_at = now(),
            -- We store the job's step count: if a step is added later, the handler has caught this failure (see gaia.is_caught). With
            -- parallel waits, other branches add steps too. Then we store null, and the attempt reports a caught failure with 'fail'.
            steps_before = case when wait.state in ('failed', 'timed-out') then (
                select greatest(locked.steps, wait.number) where not exists (
                    select from gaia.step
                    where key = locked.key and subsystem = locked.subsystem and name <> wait.name and awaited_by = wait.token)) end
        where key = locked.key and subsystem = locked.subsystem and name = wait.name;
        bytes := bytes + coalesce(octet_length(wait.output), 0);
    end loop;
    if bytes > 0 then
        update gaia.job set step_bytes = step_bytes + bytes where subsystem = locked.subsystem and key = locked.key;
    end if;
end $$;

-- Cancels the waiting steps of a locked job, and lets the job run once more to undo its work. Returns false if it waits in no step.
create or replace function gaia.begin_undo(locked gaia.job, the_reason text) returns boolean
language plpgsql as $$
begin
    if locked.erased or not exists (
        select from gaia.step where key = locked.key and subsystem = locked.subsystem and awaited_by = locked.token and not is_told) then
        return false;
    end if;
    -- A wait can be over although the handler has not been told yet. We cancel it too, because the handler would otherwise go on with its
    -- work. We do not cancel calls in the state 'again' (reopened by a retry), because the handler may need them to undo its steps.
    with cancelled as (
        update gaia.step
        set state = 'cancelled', output = to_json(the_reason)::text, finished_at = now(), steps_before = locked.steps,
            is_stopping = kind = 'call'
        where key = locked.key and subsystem = locked.subsystem and (awaited_by = locked.token and not is_told or state = 'waiting')
        returning name
    )
    update gaia.signal set read_by = null
    where key = locked.key and subsystem = locked.subsystem and read_by = any (array(select name from cancelled));
    -- The job's deadline starts again, so that it has time to undo its steps.
    update gaia.job set is_undoing = true, deadline_at = null where subsystem = locked.subsystem and key = locked.key;
    perform gaia.count_steps(locked.subsystem, locked.key), gaia.wake_later(locked.subsystem, locked.key);
    return true;
end $$;

-- Returns the reason for the cancellation of a job that is now undoing its steps. Returns null for any other job.
create or replace function gaia.undo_reason(job gaia.job) returns text
language sql stable as $$
    select case when job.is_undoing then coalesce(
        (select reason from gaia.cancellation where subsystem = job.subsystem and key = job.key), 'cancelled') end
$$;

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
    if locked.key is null or gaia.cancel_with_run(locked) or locked.steps = 0 then
        return;
    elsif locked.is_undoing or locked.finished_at is not null then
        if gaia.stop_children(locked) then
            return;
        end if;
    end if;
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
begin
    -- Waiting is not a failure, so reset the job's attempts, age and crashes. Otherwise a job that runs for months would hit their limits.
    update gaia.job set attempt = 0, aged_from = null, crashes = 0, waited_token = token
    where subsystem = the_subsystem and key = the_key and token = the_token and state = 'scheduled'
    returning case when not is_undoing then coalesce(
        (select reason from gaia.cancellation where subsystem = the_subsystem and key = the_key),
        gaia.run_cancel_reason(run, is_cleanup)) end into the_reason;
    if not found then
        return;
    elsif the_reason is not null then
        perform gaia.cancel(the_subsystem, the_key, the_reason, false);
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
            if woken.is_for_steps then
                perform gaia.wake_job(woken.subsystem, woken.key);
            end if;
            if woken.is_for_dependencies then
                -- For a clean-up job we must search all that is upstream of it. We stop after 2,000 dependencies, so that other jobs
                -- are not held up. The leader's periodic review does the larger searches.
                perform gaia.settle_dependencies(woken.subsystem, woken.key, woken.subsystems, woken.keys, 2000);
            end if;
            followed := followed + woken.rows;
        exception when others then
            failure := format('%s/%s cannot continue: %s', woken.subsystem, woken.key, sqlerrm);
            insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
            select distinct woken.subsystem, woken.key, * from unnest(woken.subsystems, woken.keys);
        end;
    end loop;
    perform from gaia.wake order by id desc limit 1;
    has_more := found;
end $$;
