-- Durable steps, and the waits that end an attempt: sleeps, signals and calls. See docs/how-to/steps.md.
--
-- Whoever changes the steps of a job locks that job's row first, and an attempt also shows its token. So a new attempt sees every step
-- that an older one will ever record.
--
-- A job that waits is an ordinary 'scheduled' job. It is due when its first wait runs out, or else in a hundred years. Whatever can end
-- a wait earlier adds a row to gaia.wake in its own transaction, and the leader then makes the job due. So the sender of a signal and
-- the end of a child lock no other job, and no wake-up is lost.

-- The limits of one job. `StepLimit` in the program has the same figures.
create or replace function gaia.step_limits(
    out steps integer, out output_bytes integer, out total_bytes integer, out signals integer, out call_depth integer)
language sql immutable as $$ select 10000, 256 << 10, 4 << 20, 1000, 100 $$;

-- What is wrong with the name of a step or a signal, or null. Without slashes, SUBSYSTEM/KEY/NAME names one step in the whole fleet.
create or replace function gaia.flaw_in_step_name(the_name text) returns text
language sql immutable as $$
    select case when (octet_length(the_name) between 1 and 200 and the_name !~ '[\x01-\x1f\x7f/]') is not true then
        '''' || left(coalesce(the_name, ''), 60) || ''' cannot name a step or a signal; use 1 to 200 bytes of printable text without a slash' end
$$;

-- The programs refuse such JSON, as in `CanonicalJSON.depthMax`. A worker might be unable to read the claim that contains it.
create or replace function gaia.is_too_deep(value jsonb) returns boolean
language sql immutable as $$ select value @? 'strict $.**{100} ? (@.type() == "array" || @.type() == "object")' $$;

-- Has the leader look at a job after this transaction has committed.
create or replace function gaia.wake_later(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key) values (the_subsystem, the_key);
end $$;

-- Whether a child was cancelled only because of its caller, and can run again for another one.
create or replace function gaia.is_orphan(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.job c
        where subsystem = the_subsystem and key = the_key and is_child and state = 'cancelled'
          and (gaia.own_objection(c, false, '{}', null)).reason is null);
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

-- Whether a called child has not ended, although no job waits for it any more.
create or replace function gaia.is_abandoned(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.job where subsystem = the_subsystem and key = the_key and is_child and finished_at is null)
        and not exists (
            select from gaia.step
            where child_key = the_key and child_subsystem = the_subsystem and state || '' in ('waiting', 'again')
              and gaia.is_unfinished(subsystem, key))
        and not exists (
            select from gaia.open_dependency
            where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || the_key and not always and plan_token is null);
end $$;

-- Passes the cancellation or the deadline of a locked job on to its children, except those that another job needs too. Returns whether
-- the job must still wait for one of them to stop.
create or replace function gaia.stop_children(j gaia.job) returns boolean
language plpgsql as $$
declare
    -- The others follow in later rounds, so that they do not hold up the leader.
    room integer := 50;
    one record;
    must_wait boolean := false;
begin
    for one in
        select name, child_subsystem as subsystem, child_key as key, exists (
            select from gaia.cancellation c where c.subsystem = s.child_subsystem and c.key = s.child_key
              and (select state = 'running' or is_undoing from gaia.job where subsystem = c.subsystem and key = c.key) offset 0) as is_asked
        from gaia.step s where s.key = j.key and s.subsystem = j.subsystem and is_stopping
    loop
        continue when one.is_asked and must_wait;
        if not one.is_asked and gaia.is_abandoned(one.subsystem, one.key) then
            perform from gaia.job where subsystem = one.subsystem and key = one.key and room > 0 for no key update skip locked;
            room := room - found::integer;
            -- Another job can have called it just before the lock.
            if not found or not gaia.is_abandoned(one.subsystem, one.key) or not gaia.cancel_at_once(
                one.subsystem, one.key, format('its caller %s/%s %s', j.subsystem, j.key,
                    case j.state when 'discarded' then 'has passed its deadline' else 'was cancelled' end)) then
                perform gaia.wake_later(j.subsystem, j.key);
                must_wait := true;
                exit when room = 0;
                continue;
            end if;
        end if;
        if j.finished_at is null and gaia.is_abandoned(one.subsystem, one.key) then
            -- Its end wakes this job again.
            must_wait := true;
        else
            update gaia.step set is_stopping = false where key = j.key and subsystem = j.subsystem and name = one.name;
        end if;
    end loop;
    return must_wait;
end $$;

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
    if j.state <> 'scheduled' then
        return;
    end if;
    select min(case state when 'waiting' then until else now() end) into due
    from gaia.step where key = the_key and subsystem = the_subsystem and awaited_by = j.token and not is_told;
    -- A held job runs as soon as it is resumed. Its last attempt may have been interrupted beside a wait.
    if due < j.not_before and not exists (
        select from gaia.scheduled_job where subsystem = the_subsystem and key = the_key and reason || '' = 'held') then
        perform gaia.make_due(the_subsystem, the_key, due);
        -- It had waited for a child that needed an operator.
        perform gaia.wake_dependents(the_subsystem, the_key) where exists (
            select from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || the_key and progress || '' = 'stopped');
    end if;
end $$;

create or replace function gaia.make_due(the_subsystem text, the_key text, due timestamptz) returns void
language plpgsql as $$
begin
    update gaia.job set not_before = due, due_at = due where subsystem = the_subsystem and key = the_key;
    insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, due, 'retry')
    on conflict (subsystem, key) do update set due_at = due, reason = 'retry', worker = null, epoch = null;
    -- The leader finds later times by itself.
    if due > now() and due < now() + interval '1 minute' then
        perform pg_notify('gaia_scheduled_job', '');
    end if;
end $$;

-- Follows `SQL.complete` in its transaction, for an attempt that has ended to wait. That has scheduled the job a hundred years ahead.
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

-- A job has ended. Its callers go on. Its children stop if it was cancelled or has passed its deadline.
create or replace function gaia.wake_relatives() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.wake_later(subsystem, key) from gaia.step
    where new.is_called and child_key = new.key and child_subsystem = new.subsystem and (state || '' = 'waiting' or is_stopping);
    if new.state = 'cancelled' or new.state = 'discarded' and new.errors -> -1 ->> 'code' = 'deadline' then
        update gaia.step set is_stopping = true
        where key = new.key and subsystem = new.subsystem and kind = 'call' and state in ('waiting', 'again');
        perform gaia.wake_later(new.subsystem, new.key) where found;
    end if;
    return null;
end $$;
-- Not "update of state": an erasure cancels a job in another trigger.
create or replace trigger job_called after update on gaia.job
for each row when ((new.is_called or new.steps > 0 and new.state <> 'succeeded') and new.state <> old.state and new.finished_at is not null)
execute function gaia.wake_relatives();

-- An attempt from before a failover or a restore may have run at-most-once steps whose intents were lost. If its job runs again, an
-- operator decides about each such step that it reaches, until the answer is that one has not run.
create or replace function gaia.doubt_steps() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    new.steps_doubted := old.steps_doubted or gaia.may_have_ended(old.token);
    return new;
end $$;
create or replace trigger job_doubted before update of state on gaia.job
for each row when (old.state = 'running' and (new.token <> old.token or new.state not in ('running', 'succeeded')))
execute function gaia.doubt_steps();

-- Enqueues the child of a call, unless it exists. Returns its name, or why it is refused. `child` is a job document. Its key is optional.
-- With `is_again`, an operator has retried the caller, so a child that has failed runs again, with the payload of this call.
create or replace function gaia.start_child(
    j gaia.job, the_name text, child jsonb, is_again boolean, out child_subsystem text, out child_key text, out flaw text)
language plpgsql as $$
declare
    depth_max constant integer := (gaia.step_limits()).call_depth;
    callers record;
    child_group text;
    existing gaia.job;
    has_steps boolean;
    cycle_flaw text;
    hint text;
begin
    child_subsystem := split_part(child ->> 'type', '.', 1);
    -- No client can take a key that begins with 'call/': see ReservedNames.swift.
    child_key := 'call/' || j.subsystem || '/' || j.key || '/' || the_name || gaia.revision_suffix(j.revisions, the_name);
    child_key := coalesce(child ->> 'key', case when octet_length(child_key) <= 200 then child_key
        else 'call/' || left(the_name, 30) || '~' || encode(sha256(convert_to(child_key, 'UTF8')), 'hex') end);
    -- The lock waits for the leader, if that is just cancelling the child with another caller.
    select * into existing from gaia.job where subsystem = child_subsystem and key = child_key for no key update;
    -- A job that exists keeps its own group.
    child_group := case when not found then child ->> 'group'
                        when existing.state <> 'succeeded' then existing.group_name end;
    with recursive caller (subsystem, key, depth) as (
        select j.subsystem, j.key, 1
        union
        select s.subsystem, s.key, c.depth + 1
        from caller c, lateral (
            select subsystem, key from gaia.step s
            where s.child_key = c.key and s.child_subsystem = c.subsystem and state || '' = 'waiting' offset 0) s
        where c.depth <= depth_max
    )
    select max(c.depth) as depth,
        bool_or((c.subsystem, c.key) = (start_child.child_subsystem, start_child.child_key)
            or gaia.waits_for(array[start_child.child_subsystem], array[start_child.child_key], c.subsystem, c.key)) as is_cycle,
        bool_or(c.subsystem = start_child.child_subsystem and child_group = (
            select group_name from gaia.job where subsystem = c.subsystem and key = c.key)) as shares_group
    into callers
    from (select * from caller limit 10000) c;
    cycle_flaw := format('%s/%s is this job or waits for it; call a job with another key', child_subsystem, child_key);
    flaw := case
        when callers.is_cycle then cycle_flaw
        when child ->> 'type' = j.type and child -> 'payload' = gaia.readable_json(j.payload)::jsonb
            then 'the job calls itself, with the same type and payload, so it would never end; call another job, or use a loop of steps'
        when child ? 'debounce_ms' then 'a called job cannot be debounced, because it belongs to its caller; enqueue it instead'
        when callers.shares_group then 'the child is in the group of a job that waits for it, so it could never start; use another group'
        when callers.depth > depth_max then format('calls are nested more than %s deep; enqueue the next job instead', depth_max) end;
    if flaw is not null then
        return;
    end if;
    if is_again and existing.key is not null or gaia.is_orphan(child_subsystem, child_key) then
        if (gaia.own_objection(existing, false, '{}', null)).reason is null then
            perform gaia.run_again(
                array[child_subsystem], array[child_key], true, '{}', format('run again with its caller %s/%s', j.subsystem, j.key),
                array[case when is_again and existing.is_child then child ->> 'payload' end]);
        end if;
    end if;
    if j.priority <> 0 and gaia.is_fair(child_subsystem) then
        child := jsonb_build_object('priority', j.priority) || child;
    end if;
    -- The job's own child stays its child, also if the payload differs now.
    if (is_again and existing.is_child) is not true then
        if gaia.fan_out(
            j.subsystem, j.key, j.token, j.traceparent, jsonb_build_array(child || jsonb_build_object('key', child_key)), '[]', null, null,
            false, is_call => true) = 'fenced' then
            child_key := null;
            return;
        end if;
    end if;
    -- This waits for a completion of the child that is in progress. A later one sees the step.
    update gaia.job set is_called = true where subsystem = child_subsystem and key = child_key returning steps > 0 into has_steps;
    if not found then
        -- Retention has just deleted an old job with this key.
        select * into child_subsystem, child_key, flaw from gaia.start_child(j, the_name, child, is_again);
        return;
    elsif has_steps then
        -- The child may have made calls itself. Such calls are checked one at a time, or two of them could close a cycle together.
        perform pg_advisory_xact_lock(1195460935, 0);
        if gaia.waits_for(array[child_subsystem], array[child_key], j.subsystem, j.key) then
            flaw := cycle_flaw;
            return;
        end if;
    end if;
    -- So that a clean-up job after the caller also waits for the child.
    insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, is_call, state, progress, acyclic)
    values (j.subsystem, j.key, child_subsystem, child_key, false, true, 'closed', 'ignored', true)
    on conflict do nothing;
exception when data_exception or unique_violation then
    get stacked diagnostics flaw = message_text, hint = pg_exception_hint;
    flaw := concat_ws('; ', flaw, nullif(hint, ''));
end $$;

-- A step of a running job has ended, so its attempts and its age start again.
create or replace function gaia.start_afresh(j gaia.job) returns void
language sql as $$ update gaia.job set attempt = 1, aged_from = now() where subsystem = j.subsystem and key = j.key $$;

-- Does one thing with a step for a running attempt. A repeat of the call changes nothing. A call that has timed out can still
-- run, after later ones. So `awaited_by` is never withdrawn, and 'forget' leaves an intent with a higher number alone.
--
--   verb       value                    time_ms
--   'record'   the output               how long the step took
--   'start'    a number                                              the intent of a step that must not be repeated
--   'forget'   the same number                                       withdraws that intent: the step has had no effect
--   'fail'     the error                                             the step or the wait has failed, and the handler goes on
--   'sleep'                             how long
--   'signal'   the name of the signal   the longest wait, or null
--   'call'     a job document
--
-- `answer` is the state of the step, with its `result`. Otherwise nothing was written, and `answer` is
-- - 'forgotten', after 'forget';
-- - 'repeated': this attempt has recorded another output, which is in `result`;
-- - 'stale': the token no longer owns the job. That is also the answer if 'start' has made the job indeterminate: see gaia.doubt_steps;
-- - 'busy': with `is_shared`, another transaction has locked the job. Calls cannot share a transaction, because they lock their child;
-- - 'invalid': `result` says why.
create or replace function gaia.write_step(
    the_subsystem text, the_key text, the_token bigint, verb text, the_name text, value text, time_ms bigint, is_shared boolean,
    out answer text, out result text)
language plpgsql as $$
declare
    limits constant record := gaia.step_limits();
    the_kind constant text := case when verb in ('record', 'start', 'forget', 'fail') then 'step' else verb end;
    bytes constant integer := case when verb in ('record', 'fail') then octet_length(value) else 0 end;
    span constant interval := case when time_ms not between 0 and 1e13 then '100 years' else time_ms * interval '1 millisecond' end;
    the_use constant bigint := case when verb in ('start', 'forget') then value::bigint else 1 end;
    j gaia.job;
    one gaia.step;
    child record;
    is_again boolean;
begin
    if not is_shared then
        select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    elsif verb <> 'call' then
        select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
    end if;
    if j.key is null or (j.state, j.token) is distinct from ('running'::text, the_token)
        or verb = 'start' and not gaia.epoch_lives(j.worker, j.epoch) then
        answer := case when is_shared and j.key is null then 'busy' else 'stale' end;
        return;
    end if;
    if j.steps > 0 then
        select * into one from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    if verb = 'fail' and one.kind <> 'step' then
        update gaia.step set steps_before = 0
        where key = the_key and subsystem = the_subsystem and name = the_name and state in ('failed', 'timed-out');
        select one.state, one.output into answer, result;
        return;
    end if;
    is_again := one.state = 'again' and verb = 'call';
    -- The handler tries a step again that has failed, or makes a call again. The new row gets the number of the old one.
    if is_again or one.state = 'failed' and one.kind = 'step' and verb in ('record', 'start') then
        one.finished_at := null;
        one.name := null;
    end if;

    result := case
        when one.kind <> the_kind then format('was recorded as a %s, and is a %s now; give it another name', one.kind, the_kind)
        when one.finished_at is not null or verb = 'forget' then null
        when verb = 'signal' and j.debounce is not null then
            'cannot wait for a signal, because the job is debounced and can be replaced; wait in a job that it enqueues'
        when the_kind <> 'step' and not j.repeatable then
            'cannot wait, because the job is not repeatable and would start again; make the job repeatable, and mark single steps instead'
        when bytes > limits.output_bytes then format(
            'has a result of %s bytes, and the limit is %s; store it elsewhere, and return a reference', bytes, limits.output_bytes)
        when verb = 'sleep' and time_ms is null or time_ms < 0 or the_kind <> 'step' and span > interval '3660 days'
            then 'needs a time from 0 to 10 years'
        -- A step that has begun must be able to end, so it can exceed the limit. But thousands of them must not add up.
        when one.name is not null and (bytes = 0 or j.step_bytes <= 2 * limits.total_bytes) then null
        when one.number is null and j.steps >= limits.steps
            then format('is one more than the limit of %s steps for a job; go on in a new job', limits.steps)
        when j.step_bytes + bytes > limits.total_bytes then format(
            'exceeds the limit of %s bytes for the results of a job; store them elsewhere, and return references', limits.total_bytes)
        end;
    result := coalesce(
        gaia.flaw_in_step_name(the_name), case when verb = 'signal' then gaia.flaw_in_step_name(value) end,
        'the step ''' || the_name || ''' ' || result);
    if result is not null then
        answer := 'invalid';
        return;
    elsif one.finished_at is not null or verb = 'fail' and one.name is not null then
        if one.awaited_by = the_token then
            update gaia.step set is_told = true where key = the_key and subsystem = the_subsystem and name = the_name;
        end if;
        if verb <> 'fail' then
            perform gaia.start_afresh(j);
        end if;
        answer := case when verb = 'record' and one.token = the_token and not gaia.is_same_json(one.output, value) then 'repeated'
            else one.state end;
        result := one.output;
        return;
    elsif verb = 'forget' then
        if one.use_number <= the_use then
            delete from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
            -- A step that is throttled again and again must not use up the job's steps.
            update gaia.job set steps_started = steps_started - 1, steps = steps - (steps = one.number)::integer
            where subsystem = the_subsystem and key = the_key;
        end if;
        answer := 'forgotten';
        return;
    end if;

    answer := case
        when verb = 'record' then 'succeeded' when verb = 'start' then 'started' when verb = 'fail' then 'failed'
        -- A job that undoes its steps must come to an end.
        when j.is_undoing and verb <> 'call' then 'cancelled' else 'waiting' end;
    result := case when verb in ('record', 'fail') then value when answer = 'cancelled' then to_json(gaia.undo_reason(j))::text end;
    if one.name is null then
        if verb = 'call' then
            child := gaia.start_child(j, the_name, value::jsonb, is_again is true);
            if child.flaw is not null or child.child_key is null then
                answer := case when child.flaw is null then 'stale' else 'invalid' end;
                result := 'the step ''' || the_name || ''' cannot call its job: ' || child.flaw;
                return;
            end if;
            one.child_subsystem := child.child_subsystem;
            one.child_key := child.child_key;
        end if;
        delete from gaia.step where one.number is not null and key = the_key and subsystem = the_subsystem and name = the_name;
        insert into gaia.step (
            subsystem, key, name, number, kind, state, token, output, signal, child_subsystem, child_key, started_at, until, finished_at,
            use_number, steps_before)
        values (
            the_subsystem, the_key, the_name, coalesce(one.number, j.steps + 1), the_kind, answer, the_token, result,
            case verb when 'signal' then value end, one.child_subsystem, one.child_key,
            case verb when 'record' then now() - least(coalesce(span, '0'), now() - j.claimed_at) else now() end,
            case when verb in ('sleep', 'signal') then now() + span end, case when result is not null then now() end, the_use,
            case answer when 'failed' then 0 when 'cancelled' then j.steps + 1 end);
        update gaia.job
        set steps = steps + (one.number is null)::integer, step_bytes = step_bytes + bytes - coalesce(octet_length(one.output), 0),
            steps_started = steps_started + (verb = 'start')::integer,
            attempt = case verb when 'record' then 1 else attempt end, aged_from = case verb when 'record' then now() else aged_from end
        where subsystem = the_subsystem and key = the_key;
        if verb = 'start' and j.steps_doubted then
            update gaia.job
            set state = 'indeterminate', token = token + 1, finished_at = now(), errors = gaia.with_error(
                errors, gaia.error_of(subsystem, key, 'step', attempt, null) || jsonb_build_object('message', format(
                    'the step ''%s'' may have run before a failover or a restore, and must not be repeated', the_name)))
            where subsystem = the_subsystem and key = the_key;
            perform gaia.publish_now(the_subsystem, the_key);
            answer := 'stale';
        end if;
    elsif verb = 'record' then
        update gaia.step set state = answer, output = value, finished_at = now()
        where key = the_key and subsystem = the_subsystem and name = the_name;
        update gaia.job set step_bytes = step_bytes + bytes, steps_started = steps_started - 1, attempt = 1, aged_from = now()
        where subsystem = the_subsystem and key = the_key;
    elsif one.use_number < the_use then
        update gaia.step set use_number = the_use where key = the_key and subsystem = the_subsystem and name = the_name;
    elsif answer = 'waiting' then
        update gaia.step set token = the_token, signal = case verb when 'signal' then value end
        where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    if answer = 'waiting' then
        perform gaia.end_waits(j, the_name);
        update gaia.step
        set awaited_by = case when state = 'waiting' or awaited_by = the_token then the_token end, is_told = state <> 'waiting'
        where key = the_key and subsystem = the_subsystem and name = the_name
        returning state, output into answer, result;
    end if;
    if the_kind <> 'step' and answer <> 'waiting' then
        perform gaia.start_afresh(j);
    end if;
end $$;

-- Records a step in the caller's own transaction. Either the caller's writes and the step are both committed, or neither is. So the
-- writes happen once, however often the job runs.
--   select gaia.record_step('shop/order-17', 3, 'book', '{"entry": 4711}');
-- Errors: object_not_in_prerequisite_state (55000) if the token no longer owns the job; unique_violation (23505) if the step is
-- recorded already; invalid_parameter_value (22023). The job's row stays locked until the transaction ends, so commit soon.
create or replace function gaia.record_step(job text, token bigint, name text, output jsonb default 'null') returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_variable
declare
    the_subsystem constant text := split_part(job, '/', 1);
    the_key constant text := substr(job, strpos(job, '/') + 1);
    written record;
begin
    if (strpos(job, '/') > 0 and token is not null) is not true then
        raise exception 'the step ''%'' needs its job as SUBSYSTEM/KEY, and the token of the attempt', name
            using errcode = 'invalid_parameter_value';
    elsif gaia.is_too_deep(output) then
        raise exception 'the step ''%'' has a result that nests deeper than 100 levels; flatten it', name
            using errcode = 'invalid_parameter_value';
    end if;
    perform from gaia.job j where j.subsystem = the_subsystem and j.key = the_key and j.token = token and j.state = 'running'
    for no key update;
    if found and exists (
        select from gaia.step s where s.key = the_key and s.subsystem = the_subsystem and s.name = name and s.finished_at is not null) then
        raise exception 'the step ''%'' of % is recorded already', name, job
            using errcode = 'unique_violation', hint = 'roll back, and go on with the recorded result';
    end if;
    written := gaia.write_step(the_subsystem, the_key, token, 'record', name, coalesce(output, 'null')::text, null, false);
    if written.answer = 'stale' then
        raise exception 'the step ''%'' was not recorded: the token % no longer owns %', name, token, job
            using errcode = 'object_not_in_prerequisite_state', hint = 'roll back, and stop working on this job';
    elsif written.answer <> 'succeeded' then
        raise exception '%', written.result using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Brings the figures in a locked job's row up to date, after an operator has changed its steps.
create or replace function gaia.count_steps(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.job
    set (steps, steps_started, step_bytes) = (
        select coalesce(max(number), 0), count(*) filter (where state = 'started'), coalesce(sum(octet_length(output)), 0)
        from gaia.step where key = the_key and subsystem = the_subsystem)
    where subsystem = the_subsystem and key = the_key;
end $$;

create or replace function gaia.delete_steps() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    delete from gaia.step where key = old.key and subsystem = old.subsystem;
    return null;
end $$;
create or replace trigger job_steps after delete on gaia.job
for each row when (old.steps > 0) execute function gaia.delete_steps();

revoke execute on function gaia.wake_later, gaia.end_waits, gaia.wake_job, gaia.make_due, gaia.suspend, gaia.can_wake, gaia.follow_wakes,
    gaia.begin_undo, gaia.stop_children, gaia.start_afresh,
    gaia.wake_relatives, gaia.doubt_steps, gaia.start_child, gaia.write_step, gaia.record_step,
    gaia.count_steps, gaia.delete_steps
from public;
