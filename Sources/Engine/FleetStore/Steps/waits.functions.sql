-- The waits that end an attempt: sleeps, signals and calls.
--
-- Such a job is 'scheduled' with waits_for = 'step'. It is due when the first time limit of its waits runs out. Whatever can end a wait
-- earlier adds a row to gaia.wake in its own transaction, and the leader then makes the job due. So the sender of a signal and the end
-- of a child lock no other job, and no wake-up is lost.

-- The steps that a job waits in, ordered by their time limits. None if the job is due.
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

-- 'sleeping', 'awaiting-signal' or 'awaiting-call' for a job that waits in a step, and null for any other. If the job has several
-- waits, a signal goes before a call, and a call before a sleep.
create or replace function gaia.step_wait_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (
        select case when bool_or(kind = 'signal') then 'awaiting-signal' when bool_or(kind = 'call') then 'awaiting-call'
            when count(*) > 0 then 'sleeping' end
        from gaia.awaited_steps(the_subsystem, the_key));
end $$;

-- Has the leader look at a job after this transaction has committed.
create or replace function gaia.wake_later(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key) values (the_subsystem, the_key);
end $$;

-- Ends the waits of a locked job that are over. With `only_name`, it looks only at that step. A signal goes only to a wait that the last
-- attempt has reached, because a deploy may have removed the others from the handler.
create or replace function gaia.end_waits(locked gaia.job, only_name text default null) returns void
language plpgsql as $$
declare
    wait gaia.step;
    bytes bigint := 0;
    is_erased boolean;
    -- The name of each unread signal. With it, thousands of waits do not each search all signals.
    unread text[];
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
            -- The child was cancelled together with another caller. This job still needs it, so it makes the call again.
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
            -- Retention can update a signal without locking its job, which moves the row. So this names the row by its key.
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
            -- If the attempt has other waits too, a later step can belong to a parallel branch, and does not show that the handler has
            -- caught this failure. Then this stays null, until the attempt sends 'fail'.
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

-- Cancels a locked job at its waits, and lets it run once more to undo its steps. Returns false if it waits in no step.
create or replace function gaia.begin_undo(locked gaia.job, the_reason text) returns boolean
language plpgsql as $$
begin
    if locked.erased or not exists (
        select from gaia.step where key = locked.key and subsystem = locked.subsystem and awaited_by = locked.token and not is_told) then
        return false;
    end if;
    -- A wait can be over without the handler knowing it yet. That wait is cancelled too, or the job would go on with its work. A call that
    -- a retry has reopened, and that the handler has not made again, stays open: it can be the call that undoes the steps.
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

-- Why a job that undoes its steps was cancelled. Null for any other job.
create or replace function gaia.undo_reason(job gaia.job) returns text
language sql stable as $$
    select case when job.is_undoing then coalesce(
        (select reason from gaia.cancellation where subsystem = job.subsystem and key = job.key), 'cancelled') end
$$;

-- Brings a locked job up to date with what has happened around it, and ends its waits that are over. If its last attempt has ended to
-- wait, the job becomes due as soon as one of the waits of that attempt is over.
create or replace function gaia.wake_job(the_subsystem text, the_key text) returns void
language plpgsql as $$
declare
    locked gaia.job;
    due timestamptz;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key;
    -- An erased job may have been stored while the transaction of a signal was open. That signal still has its payload.
    if locked.erased then
        perform gaia.erase_steps(locked);
    end if;
    -- The job may have ended while the transaction of gaia.add_waiter was open. That waiter still needs the result.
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
        -- If the job waited for a child that needed an operator, its dependents have noted it as stopped. Now it goes on.
        perform gaia.wake_dependents(the_subsystem, the_key)
        where exists (select from gaia.dependencies_on(the_subsystem || '/' || the_key) where progress = 'stopped');
    end if;
end $$;

-- When an attempt ends to wait, `SQL.complete` leaves the job without a due time. This follows in the same transaction, and sets one.
create or replace function gaia.suspend(the_subsystem text, the_key text, the_token bigint) returns void
language plpgsql as $$
declare
    the_reason text;
begin
    -- A wait is no failure. A job that runs for months must not add up its attempts, its age, or the crashes of its workers.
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
        -- A wait is marked as told, but that answer may have gone to a late copy of the request, and not to the handler.
        perform gaia.make_due(the_subsystem, the_key, now());
    elsif not exists (select from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = the_token)
        or gaia.may_have_ended(the_token) then
        -- A failover may have lost some of the attempt's waits. The next attempt writes them again.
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

-- The leader's work on gaia.wake. Rows of locked jobs stay. A row that causes an error goes to the end, and `failure` has the error.
-- Half of a round goes to the newest rows, so that a signal does not wait for the rows of a large run that was cancelled or retried.
create or replace function gaia.follow_wakes(rows_max integer, out followed integer, out has_more boolean, out failure text)
language plpgsql as $$
declare
    woken record;
begin
    followed := 0;
    -- The rows that this transaction adds send no notification, or a row that fails would be tried again without a pause. The leader
    -- learns of them from `has_more`.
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
            -- A job that was stored after the statement above began is not locked yet.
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
                -- A search through more than 2,000 dependencies would hold up other jobs. It is left to the pass over all dependencies.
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

revoke execute on function
    gaia.wake_later, gaia.end_waits, gaia.begin_undo, gaia.wake_job, gaia.suspend, gaia.can_wake, gaia.follow_wakes
from public;
