-- The waits that end an attempt: sleeps, signals and calls.
--
-- Such a job is 'scheduled' with waits_for = 'step'. It is due when the first time limit of its waits runs out. Whatever can end a wait
-- earlier adds a row to gaia.wake in its own transaction, and the leader then makes the job due. So the sender of a signal and the end
-- of a child lock no other job, and no wake-up is lost.

-- The steps that a job waits in, the one that runs out first at the top. None if the job is due or held.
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

-- 'sleeping', 'awaiting-signal' or 'awaiting-call' for a job that waits in a step, and null for any other. Of several waits, it names
-- one that needs somebody else.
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

-- Ends those waits of a locked job that are over, or only the named one. A signal goes only to a wait that the last attempt has
-- reached, because a deploy may have removed the others.
create or replace function gaia.end_waits(j gaia.job, only_name text default null) returns void
language plpgsql as $$
declare
    one gaia.step;
    bytes bigint := 0;
    is_erased boolean;
    -- The name of each unread signal. With it, thousands of waits do not each search all signals.
    unread text[];
    place integer;
begin
    for one in
        select * from gaia.step where key = j.key and subsystem = j.subsystem and name = only_name and state = 'waiting'
        union all
        select * from gaia.step where only_name is null and key = j.key and subsystem = j.subsystem and state = 'waiting'
        order by number
    loop
        if one.kind = 'call' then
            select case when c.state <> 'succeeded' then 'failed' when c.details_removed then 'removed' else c.state end,
                case c.state when 'succeeded' then c.output
                else (((c.errors -> -1) - array['at', 'lost']) || jsonb_build_object('state', c.state))::text end, gaia.is_erased(c)
            into one.state, one.output, is_erased
            from gaia.job c
            where c.subsystem = one.child_subsystem and c.key = one.child_key and c.state in ('succeeded', 'discarded', 'cancelled');
            continue when not found;
            -- It was cancelled with another caller. This one calls it again.
            if only_name is null and j.finished_at is null and gaia.is_orphan(one.child_subsystem, one.child_key) then
                update gaia.step set state = 'again' where key = j.key and subsystem = j.subsystem and name = one.name;
                continue;
            end if;
            if is_erased and one.state <> 'removed' then
                one.output := gaia.erased_output(one.state, one.output);
            end if;
        elsif one.kind = 'signal' then
            continue when one.token <> j.token;
            if unread is null then
                unread := array(select name from gaia.signal where key = j.key and subsystem = j.subsystem and read_by is null);
            end if;
            place := array_position(unread, one.signal);
            continue when place is null and coalesce(one.until > now(), true);
            -- Not by ctid, because retention can update the row without locking the job.
            update gaia.signal set read_by = one.name
            where (key, subsystem, signal_key) = (
                select s.key, s.subsystem, s.signal_key from gaia.signal s
                where s.key = j.key and s.subsystem = j.subsystem and s.name = one.signal and s.read_by is null
                  and coalesce(s.sent_at <= one.until, true)
                order by s.number
                limit 1)
            returning payload into one.output;
            one.state := case when found and one.output is null then 'erased' when found then 'succeeded'
                when one.until <= now() then 'timed-out' end;
            continue when one.state is null;
            if found and place is not null then
                unread[place] := null;
            end if;
        else
            continue when one.until > now();
            one.state := 'succeeded';
        end if;
        if j.step_bytes + bytes + octet_length(one.output) > (gaia.step_limits()).total_bytes then
            one.state := 'too-large';
            one.output := null;
        end if;
        update gaia.step
        set state = one.state, output = one.output, finished_at = now(),
            -- Beside other waits, a later step can belong to another branch. Then the attempt must say that it has caught the error.
            steps_before = case when one.state in ('failed', 'timed-out') then (
                select greatest(j.steps, one.number) where not exists (
                    select from gaia.step o
                    where o.key = j.key and o.subsystem = j.subsystem and o.name <> one.name and o.awaited_by = one.token)) end
        where key = j.key and subsystem = j.subsystem and name = one.name;
        bytes := bytes + coalesce(octet_length(one.output), 0);
    end loop;
    if bytes > 0 then
        update gaia.job set step_bytes = step_bytes + bytes where subsystem = j.subsystem and key = j.key;
    end if;
end $$;

-- Cancels a locked job at its waits, and lets it run once more to undo its steps. Returns false if it waits in no step.
create or replace function gaia.begin_undo(j gaia.job, the_reason text) returns boolean
language plpgsql as $$
begin
    if j.erased or not exists (select from gaia.step where key = j.key and subsystem = j.subsystem and awaited_by = j.token and not is_told) then
        return false;
    end if;
    -- Also a wait that is over, if the handler has not seen that yet. Otherwise the job would go on with its work. A call that a retry
    -- has reopened, and that the handler has not made again, stays open: it can be the call that undoes the steps.
    with cancelled as (
        update gaia.step
        set state = 'cancelled', output = to_json(the_reason)::text, finished_at = now(), steps_before = j.steps, is_stopping = kind = 'call'
        where key = j.key and subsystem = j.subsystem and (awaited_by = j.token and not is_told or state = 'waiting')
        returning name
    )
    update gaia.signal set read_by = null where key = j.key and subsystem = j.subsystem and read_by = any (array(select name from cancelled));
    -- The undoing gets the time of a whole deadline.
    update gaia.job set is_undoing = true, deadline_at = null where subsystem = j.subsystem and key = j.key;
    perform gaia.count_steps(j.subsystem, j.key), gaia.wake_later(j.subsystem, j.key);
    return true;
end $$;

-- Why a job that undoes its steps was cancelled. Null for any other job.
create or replace function gaia.undo_reason(j gaia.job) returns text
language sql stable as $$
    select case when j.is_undoing then coalesce(
        (select reason from gaia.cancellation c where c.subsystem = j.subsystem and c.key = j.key), 'cancelled') end
$$;

-- Does what has become necessary for a locked job. It ends the waits that are over. If the last attempt has ended to wait, the job becomes
-- due as soon as one of the waits of that attempt is over.
create or replace function gaia.wake_job(the_subsystem text, the_key text) returns void
language plpgsql as $$
declare
    j gaia.job;
    due timestamptz;
begin
    select * into j from gaia.job where subsystem = the_subsystem and key = the_key;
    -- The job may have arrived while the transaction of a signal was open.
    if j.erased then
        perform gaia.erase_steps(j);
    end if;
    -- Or it may have ended during that of gaia.add_waiter.
    if j.finished_at is not null and exists (select from gaia.waiter where subsystem = the_subsystem and key = the_key) then
        perform gaia.publish_now(the_subsystem, the_key);
    end if;
    if j.key is null or gaia.cancel_with_run(j) or j.steps = 0 then
        return;
    elsif j.is_undoing or j.finished_at is not null then
        if gaia.stop_children(j) then
            return;
        end if;
    end if;
    perform gaia.end_waits(j);
    if j.waits_for is distinct from 'step' then
        return;
    end if;
    select min(case state when 'waiting' then until else now() end) into due
    from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = j.token and not is_told;
    if due < j.not_before then
        perform gaia.make_due(the_subsystem, the_key, due);
        -- It had waited for a child that needed an operator.
        perform gaia.wake_dependents(the_subsystem, the_key) where exists (
            select from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || the_key and progress || '' = 'stopped');
    end if;
end $$;

-- Follows `SQL.complete` in its transaction, for an attempt that has ended to wait. That has left the job without a due time.
create or replace function gaia.suspend(the_subsystem text, the_key text, the_token bigint) returns void
language plpgsql as $$
declare
    the_reason text;
begin
    -- Waiting is free. A job that runs for months must not add up its attempts, its age, or the crashes of its workers.
    update gaia.job set attempt = 0, aged_from = null, crashes = 0, waited_token = token
    where subsystem = the_subsystem and key = the_key and token = the_token and state = 'scheduled'
    returning case when not is_undoing then coalesce(
        (select reason from gaia.cancellation where subsystem = the_subsystem and key = the_key), gaia.run_cancel_reason(run, is_cleanup)) end
    into the_reason;
    if not found then
        return;
    elsif the_reason is not null then
        perform gaia.cancel(the_subsystem, the_key, the_reason, false);
    elsif exists (select from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = the_token and is_told) then
        -- This wait is over, but the answer may have gone only to a late copy of the request.
        perform gaia.make_due(the_subsystem, the_key, now());
    elsif not exists (select from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = the_token)
        or gaia.may_have_ended(the_token) then
        -- A failover may have lost some of its waits.
        perform gaia.make_due(the_subsystem, the_key, now() + interval '1 second');
    else
        perform gaia.wake_job(the_subsystem, the_key);
    end if;
end $$;

-- Locks the job of a row. Returns false if another transaction has locked it.
create or replace function gaia.can_wake(w gaia.wake) returns boolean
language plpgsql as $$
begin
    return exists (select from gaia.job j where j.subsystem = w.subsystem and j.key = w.key for no key update skip locked)
        or not exists (select from gaia.job j where j.subsystem = w.subsystem and j.key = w.key offset 0);
end $$;

-- The leader's work on gaia.wake. Rows of locked jobs stay. A row that causes an error goes to the end, and `failure` has the error.
-- Half of a round goes to the newest rows, so that a signal does not wait for the rows of a large run that was cancelled or retried.
create or replace function gaia.follow_wakes(rows_max integer, out followed integer, out has_more boolean, out failure text)
language plpgsql as $$
declare
    woken record;
begin
    followed := 0;
    -- `has_more` tells of new rows. With a notification, a row that fails would be tried again without a pause.
    perform set_config('gaia.follows_wakes', 'on', true);
    for woken in
        with gone as (
            delete from gaia.wake
            where ctid = any (array(
                select ctid from gaia.wake w where gaia.can_wake(w) order by id limit rows_max - rows_max / 2 for update skip locked
            ) || array(select ctid from gaia.wake w where gaia.can_wake(w) order by id desc limit rows_max / 2 for update skip locked))
            returning *
        )
        select subsystem, key, count(*) as rows, bool_or(upstream_key is null) as is_for_steps,
            array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys, count(upstream_key) > 0 as is_for_dependencies
        from gone group by subsystem, key order by min(id)
    loop
        begin
            -- The job may have been stored since the statement above began.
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
                -- A longer search would hold up other jobs, so the pass does it.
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
