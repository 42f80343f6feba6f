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
